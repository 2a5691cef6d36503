// Package sessionlease implements the SESSION commands for a node's clients. A session lives in its home group, and
// has a sub-session in every other group where it holds a grant. This package opens the sub-sessions, which
// package route requests before it sends a call, and keeps connection-bound sessions alive. It never decides
// when a session expires or what that releases; the groups do.
package sessionlease

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/tasks"
	"phonond/fsm"
	"phonond/fsm/errtext"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// Config configures [Sessions].
type Config struct {
	Home     string // the group that stores the sessions opened on this node
	Metadata Metadata
	Router   Router
	Commands fsm.Table
	// ErrorReply converts an error of Router.Run into an error reply.
	ErrorReply func(error) resp.Value
	// Timeout bounds a client command as a whole, however many groups it involves.
	Timeout time.Duration
	// Detached is the context for work that outlives its client.
	Detached context.Context
	Log      *slog.Logger
	Peers    *rpc.Peers
}

// Router takes calls to the groups.
type Router interface {
	// Run executes calls in one group.
	Run(ctx context.Context, group string, calls []command.Call) ([]resp.Value, error)
	// Owner returns the group that owns all keys of a call. ok is false if they span groups.
	Owner(c command.Call) (group string, ok bool)
}

// Metadata is this node's copy of the cluster metadata.
type Metadata interface {
	// Regions returns the names of the region groups.
	Regions() []string
	// Supports reports whether the cluster has reached a feature level.
	Supports(level int) bool
}

// Sessions manages the sessions of one node's clients.
type Sessions struct {
	cfg Config
	run string // a random id of this process, used in connection names

	mu          sync.Mutex
	subsessions map[subsessionKey]struct{} // cache of the other groups in which sessions are known to be open
	bindings    map[string]*binding        // the connection that keeps each session alive, by session id
	bound       map[string]int             // number of bound sessions by connection name
	tasks       sync.WaitGroup
}

// New returns the session manager of a node. The caller must register its [Sessions.Handlers].
func New(cfg Config) *Sessions {
	return &Sessions{
		cfg:         cfg,
		run:         randomName(),
		subsessions: map[subsessionKey]struct{}{},
		bindings:    map[string]*binding{},
		bound:       map[string]int{},
	}
}

// Close waits for the background goroutines. Config.Detached must have been canceled.
func (s *Sessions) Close() { s.tasks.Wait() }

// Lost reports whether v is a NOSESSION error.
func Lost(v resp.Value) bool { return v.IsError() && strings.HasPrefix(v.Str, "NOSESSION ") }

// do executes one call in a group.
func (s *Sessions) do(ctx context.Context, group string, args ...string) resp.Value {
	replies, err := s.cfg.Router.Run(ctx, group, []command.Call{s.cfg.Commands.Call(args...)})
	switch {
	case err != nil:
		return s.cfg.ErrorReply(err)
	case len(replies) != 1:
		return resp.ErrInternal
	}
	return replies[0]
}

// withTimeout returns the context for one client command.
func (s *Sessions) withTimeout(c Conn) (context.Context, context.CancelFunc) {
	return context.WithTimeout(c.Context(), s.cfg.Timeout)
}

// groupOf returns the home group of a session: the one in which it was opened.
func (s *Sessions) groupOf(id string) (group string, ok bool) {
	group = fsm.SessionGroup(id)
	return group, slices.Contains(s.cfg.Metadata.Regions(), group)
}

// randomName returns 16 hex digits.
func randomName() string {
	var b [8]byte
	rand.Read(b[:]) // crypto/rand.Read never fails
	return hex.EncodeToString(b[:])
}

// Limits on a session's name and metadata (bytes) and on its grace period (ms).
const (
	maxName  = 256
	maxMeta  = 4096
	maxGrace = fsm.MaxSessionTTL
)

// openArgs holds the parsed arguments of SESSION.OPEN.
type openArgs struct {
	ttl, grace     int64
	id, name, meta string
	conn           bool
}

var errTTL = resp.Err("ERR session TTL must be from " + strconv.Itoa(fsm.MinSessionTTL) +
	" to " + strconv.Itoa(fsm.MaxSessionTTL) + " ms")

func parseOpenArgs(args [][]byte) (o openArgs, errReply resp.Value) {
	var err error
	o.ttl, err = strconv.ParseInt(string(args[1]), 10, 64)
	if err != nil || o.ttl < fsm.MinSessionTTL || o.ttl > fsm.MaxSessionTTL {
		return o, errTTL
	}

	for i := 2; i < len(args); i++ {
		name := strings.ToUpper(string(args[i]))
		if name == "CONN" {
			o.conn = true
			continue
		}
		i++
		if i == len(args) {
			return o, resp.ErrSyntax
		}
		arg := string(args[i])
		switch name {
		case "ID":
			o.id = arg
			if !fsm.ValidSessionName(arg) {
				return o, resp.Err("ERR invalid session ID: must be 1 to 64 letters, digits, hyphens or underscores")
			}
		case "NAME":
			o.name = arg
			if len(arg) > maxName {
				return o, resp.Err("ERR NAME is too long (limit " + strconv.Itoa(maxName) + " bytes)")
			}
		case "META":
			o.meta = arg
			if len(arg) > maxMeta {
				return o, resp.Err("ERR META is too long (limit " + strconv.Itoa(maxMeta) + " bytes)")
			}
		case "GRACE":
			o.grace, err = strconv.ParseInt(arg, 10, 64)
			if err != nil || o.grace < 0 || o.grace > maxGrace {
				return o, resp.Err("ERR GRACE must be an integer from 0 to " + strconv.Itoa(maxGrace) + ", in milliseconds")
			}
		default:
			return o, resp.ErrSyntax
		}
	}

	if o.grace > 0 && !o.conn {
		return o, resp.Err("ERR GRACE requires CONN: it is how long the session outlives its connection")
	}
	if o.id == "" {
		o.id = randomName()
	}
	return o, errReply
}

// Open executes SESSION.OPEN.
func (s *Sessions) Open(c Conn, args [][]byte) resp.Value {
	o, errReply := parseOpenArgs(args)
	if errReply.IsError() {
		return errReply
	}
	id, bound := o.id+"@"+s.cfg.Home, ""
	if o.conn {
		bound = s.connName(c)
		if s.full(bound, id) {
			return errBound
		}
	}
	ctx, cancel := s.withTimeout(c)
	defer cancel()
	// The arguments of SESSION.PUT are: id ttl name meta client connection grace. It replies OK if it has created the
	// session, and 0 if the session was already open.
	put := []string{id, strconv.FormatInt(o.ttl, 10), o.name, o.meta, Describe(c), bound, strconv.FormatInt(o.grace, 10)}
	reply := s.put(ctx, s.cfg.Home, put...)
	for reply.Kind == resp.Integer { // the session exists: keep it alive, or reopen it if it has just expired
		reply = s.keepAlive(ctx, id)
		if !Lost(reply) {
			break
		}
		reply = s.put(ctx, s.cfg.Home, put...)
	}
	if reply.IsError() {
		return reply
	}

	s.forgetSubsessions(id)
	if o.conn {
		s.bind(c, id, bound, o.ttl, o.grace)
	}
	return resp.Str(id)
}

// KeepAlive executes SESSION.KEEPALIVE in the session's own group and in every other group where it is open.
func (s *Sessions) KeepAlive(c Conn, args [][]byte) resp.Value {
	id := string(args[1])
	withConn := len(args) == 3 && strings.EqualFold(string(args[2]), "CONN")
	if len(args) > 2 && !withConn {
		return resp.ErrSyntax
	}
	ctx, cancel := s.withTimeout(c)
	defer cancel()
	if !withConn {
		return s.keepAlive(ctx, id)
	}
	return s.rebind(ctx, c, id)
}

// rebind keeps a session alive, and binds it to c.
func (s *Sessions) rebind(ctx context.Context, c Conn, id string) resp.Value {
	reply := s.keepAlive(ctx, id)
	if reply.IsError() {
		return reply
	}
	group, _ := s.groupOf(id)
	bound := s.connName(c)
	if s.full(bound, id) {
		return errBound
	}
	grace := s.do(ctx, group, "session.bind", id, bound)
	if grace.IsError() {
		return grace
	}
	s.bind(c, id, bound, reply.Elems[0].Int, grace.Int) // the first element is the TTL
	return reply
}

// keepAlive renews a session in its home group, and then its sub-sessions. It returns the list [ttl, losses]: the TTL
// in ms, and the number of grants that the session has lost in all groups.
func (s *Sessions) keepAlive(ctx context.Context, id string) resp.Value {
	group, ok := s.groupOf(id)
	if !ok {
		return errtext.NoSession
	}
	reply := s.do(ctx, group, "session.alive", id)
	if reply.IsError() || len(reply.Elems) < 2 {
		return reply
	}

	// The reply is [ttl, losses, [group, opened], ...], with one pair for each sub-session. opened is 0 until the home
	// group has recorded that the sub-session exists.
	ttl := reply.Elems[0]
	losses := reply.Elems[1].Int
	subsessions := reply.Elems[2:]
	replies := tasks.Map(subsessions, func(p resp.Value) resp.Value {
		return s.do(ctx, p.Elems[0].Str, "session.alive", id)
	})
	for i, v := range replies {
		if Lost(v) && subsessions[i].Elems[1].Int == 0 {
			continue // the session is still being opened in this group
		}
		if Lost(v) { // a session that has expired in one group is lost in all
			s.closeEverywhere(ctx, id, "a sub-session has expired")
			return errtext.NoSession
		}
		if v.IsError() || len(v.Elems) < 2 {
			return v
		}
		losses += v.Elems[1].Int
	}
	return resp.List(ttl, resp.Int64(losses))
}

// Info executes SESSION.INFO.
func (s *Sessions) Info(c Conn, args [][]byte) resp.Value {
	id := string(args[1])
	group, ok := s.groupOf(id)
	if !ok {
		return errtext.NoSession
	}
	ctx, cancel := s.withTimeout(c)
	defer cancel()
	reply := s.do(ctx, group, "session.show", id)
	if reply.IsError() {
		return reply
	}

	owns := []resp.Value{}
	for _, g := range reply.Field("groups").Elems {
		v := s.do(ctx, g.Str, "session.owns", id)
		if v.IsError() {
			return v
		}
		owns = append(owns, v.Elems...)
		if g.Str != group {
			addLosses(reply, s.do(ctx, g.Str, "session.show", id))
		}
	}
	reply.Elems = append(reply.Elems, resp.Str("owns"), resp.List(owns...))
	return reply
}

// addLosses adds the number of locks that a session has lost in another group to its SESSION.INFO reply.
func addLosses(shown, sub resp.Value) {
	for i := 0; i+1 < len(shown.Elems); i += 2 {
		if shown.Elems[i].Str == "losses" {
			shown.Elems[i+1].Int += sub.Field("losses").Int
		}
	}
}
