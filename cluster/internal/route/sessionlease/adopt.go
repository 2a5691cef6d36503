package sessionlease

import (
	"context"
	"encoding/json"
	"errors"
	"strings"

	"phonond/cluster/internal/peer/rpc"
	"phonond/fsm"
	"phonond/fsm/errtext"
	"phonond/redisproto/command"
	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
)

// methodConnState asks a node for the [connState] of the connection that keeps a session alive.
const methodConnState = "session.conn"

type connQuery struct{ Session, Conn string }

// connState is what is known of a session's connection.
type connState string

const (
	connOpen      connState = "open"
	connClosed    connState = "closed"
	connElsewhere connState = "elsewhere" // it belongs to another node, or to an earlier run of this one
	connUnknown   connState = ""
)

var errConnUnknown = resp.Err("TRYAGAIN the session's own connection is on a node that does not answer; to take the session over, send SESSION.KEEPALIVE with CONN")

// Handlers returns the RPC handlers that [Sessions.Adopt] calls on other nodes.
func (s *Sessions) Handlers() map[string]rpc.Handler {
	return map[string]rpc.Handler{methodConnState: rpc.JSON(func(q connQuery) (connState, error) {
		return s.localConnState(q), nil
	})}
}

// Adopt is called when connection c uses a session that may be bound to another connection. A bound session ends a
// grace period after its connection closes. If a client library reconnects and resends a request, it would thus get a
// lock that is about to be released. So Adopt binds the session to c if its connection has closed, or that connection's
// node has stopped.
//
// A connection that is still open keeps its session: the program may acquire locks through a pool, and rely on closing
// that one connection to release them all.
//
// settled reports that the session does not depend on another connection, so that c need not call Adopt again.
func (s *Sessions) Adopt(ctx context.Context, c Conn, id string) (settled bool, errReply resp.Value) {
	ctx, cancel := context.WithTimeout(ctx, command.Remaining(ctx, s.cfg.Timeout))
	defer cancel()
	bound := s.boundTo(ctx, id)
	switch {
	case bound.IsError():
		s.forgetSubsessions(id) // if the session has ended, its calls must not reach a sub-session that is still open
		return false, bound
	case bound.Str == "", bound.Str == s.connName(c):
		return true, errReply
	}
	switch s.findConnState(ctx, connQuery{Session: id, Conn: bound.Str}) {
	case connOpen:
		return false, errReply
	case connUnknown: // if it is open, adopting would end its locks when c closes
		return false, errConnUnknown
	}
	if reply := s.rebind(ctx, c, id); reply.IsError() {
		return false, reply
	}
	return true, errReply
}

// boundTo returns the name of a session's connection, "" if it has none, or an error reply. Until all nodes can answer
// [methodConnState], it knows only the connections of this node.
func (s *Sessions) boundTo(ctx context.Context, id string) resp.Value {
	home, ok := s.groupOf(id)
	switch {
	case !ok:
		return errtext.NoSession
	case s.canAdopt():
		return s.do(ctx, home, fsm.SessionBound, id)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if b := s.bindings[id]; b != nil {
		return resp.Str(b.to)
	}
	return resp.Str("")
}

// findConnState asks all nodes about a connection. It has closed if each of them denies it, or is not running.
func (s *Sessions) findConnState(ctx context.Context, q connQuery) connState {
	if state := s.localConnState(q); state != connElsewhere {
		return state
	}
	ctx, cancel := context.WithTimeout(ctx, rpc.Timeout)
	defer cancel()
	nodes := s.cfg.Peers.Nodes()
	answers := make(chan connState, len(nodes))
	for _, node := range nodes {
		go func() { answers <- s.askConnState(ctx, node, q) }()
	}
	result := connClosed
	for range nodes {
		switch state := <-answers; state {
		case connOpen, connClosed:
			return state
		case connUnknown:
			result = connUnknown
		}
	}
	return result
}

func (s *Sessions) askConnState(ctx context.Context, node string, q connQuery) (state connState) {
	in, _ := json.Marshal(q) // strings always encode
	out, err := s.cfg.Peers.Ask(ctx, node, methodConnState, in)
	switch {
	case errors.Is(err, rpc.ErrStopped):
		return connElsewhere
	case err != nil || json.Unmarshal(out, &state) != nil:
		return connUnknown
	}
	return state
}

func (s *Sessions) localConnState(q connQuery) connState {
	// A connection's name starts with the id of the process that accepted it: see [Sessions.connName].
	if !strings.HasPrefix(q.Conn, s.run) {
		return connElsewhere
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if b := s.bindings[q.Session]; b != nil && b.to == q.Conn && b.conn.Err() == nil {
		return connOpen
	}
	return connClosed
}

// canAdopt reports whether all nodes can tell [Sessions.Adopt] about their connections.
func (s *Sessions) canAdopt() bool { return s.cfg.Metadata.Supports(feature.Attempts) }
