package sessionlease

import (
	"context"
	"encoding/json"
	"errors"
	"slices"

	"phonond/cluster/internal/peer/rpc"
	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// methodConnState asks a node for the [connState] of the connection that keeps a session alive.
const methodConnState = "session.conn"

type connQuery struct {
	Session string
	Conn    string // the name of a [binding]
}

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
		return s.bindings.state(q), nil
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
// Adopt first checks that c may use the session, unless that belongs to the user permitted. It returns the session's
// user.
func (s *Sessions) Adopt(ctx context.Context, c Conn, id, permitted string) (owner string, errReply resp.Value) {
	ctx, cancel := context.WithTimeout(ctx, command.Remaining(ctx, s.cfg.Timeout))
	defer cancel()
	for {
		h, errReply := s.authorizeUse(ctx, c, id, permitted)
		if errReply.IsError() {
			return "", errReply
		}
		if until := s.independentUntil(c, h); until != nil {
			if h.user == "" || mayAlwaysUse(c, h) {
				c.SettleSession(until, id)
			}
			return h.user, errReply
		}
		switch s.findConnState(ctx, h) {
		case connOpen:
			return h.user, errReply
		case connUnknown: // if it is open, adopting would end its locks when c closes
			return h.user, errConnUnknown
		}

		_, alive := s.keepAlive(ctx, h)
		if alive.IsError() {
			return h.user, alive
		}
		h.ttl = alive.Elems[0].Int
		// Whether this or another connection gets the session, the next round finds out.
		if _, errReply := s.rebind(ctx, c, h, adopted); errReply.IsError() {
			return h.user, unprepared(errReply, fsm.SessionGroup(id))
		}
	}
}

// independentUntil returns nil if a session depends on another connection than c. Otherwise it returns a context that
// is done when this node learns that it does.
func (s *Sessions) independentUntil(c Conn, h head) context.Context {
	if h.bound == "" {
		return s.cfg.Detached
	}
	if b := s.ownBinding(c, h); b != nil {
		return b.ctx
	}
	return nil
}

// findConnState asks about a session's connection: its node, or all if that is unknown. It has closed if each of them
// denies it, or is not running.
func (s *Sessions) findConnState(ctx context.Context, h head) connState {
	q := connQuery{Session: h.id, Conn: h.bound}
	if state := s.bindings.state(q); state != connElsewhere {
		return state
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	nodes := s.cfg.Peers.Nodes()
	if own := nodeOf(h.bound); own != "" {
		nodes = slices.DeleteFunc(slices.Clone(nodes), func(node string) bool { return node != own })
	}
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
	out, err := s.cfg.Peers.Ask(ctx, node, methodConnState, in, rpc.Timeout)
	switch {
	case errors.Is(err, rpc.ErrStopped):
		return connElsewhere
	case err != nil || json.Unmarshal(out, &state) != nil:
		return connUnknown
	}
	return state
}
