// Package sessionlease implements the SESSION commands for a node's clients. A session lives in its home group, and
// has a sub-session in every other group where it holds a grant. This package opens the sub-sessions, which
// package route requests before it sends a call, checks who may use a session, and keeps connection-bound sessions
// alive. It never decides when a session expires or what that releases; the groups do.
package sessionlease

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"phonond/cluster/internal/peer/rpc"
	"phonond/fsm"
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
	// MayOmit reports whether a group owns no keys, and lacks a quorum.
	MayOmit(group string) bool
}

// Metadata is this node's copy of the cluster metadata.
type Metadata interface {
	// Regions returns the names of the region groups.
	Regions() []string
}

// Conn is a client connection.
type Conn interface {
	ID() int64
	Addr() string
	Name() string
	// Context is canceled when the connection closes, but not while one of its commands runs.
	Context() context.Context
	// Disconnected reports whether the connection has closed, also during a command.
	Disconnected() bool
	// SetPeerTimeout makes the connection close once the client's host has been unresponsive for the given time.
	SetPeerTimeout(time.Duration)
	// SettleSession spares the connection's calls in a session [Sessions.Adopt], until ctx is done.
	SettleSession(ctx context.Context, id string)

	User() string
	// MayUse and MayUseAllKeys report whether the user may read and write a key, or all keys.
	MayUse(key string) bool
	MayUseAllKeys() bool
	// DenySession logs that the user may not use a session.
	DenySession(id string)
}

// Describe returns a client's address, and its name if it has one.
func Describe(c Conn) string { return strings.TrimSpace(c.Addr() + " " + c.Name()) }

// Sessions manages the sessions of one node's clients.
type Sessions struct {
	cfg      Config
	bindings *bindings
	tasks    sync.WaitGroup
}

// New returns the session manager of a node. The caller must register its [Sessions.Handlers].
func New(cfg Config) *Sessions {
	return &Sessions{cfg: cfg, bindings: newBindings(cfg.Detached, cfg.Peers.Self)}
}

// Close waits for the background goroutines. Config.Detached must have been canceled.
func (s *Sessions) Close() { s.tasks.Wait() }

// Lost reports whether v is a NOSESSION error.
func Lost(v resp.Value) bool { return v.HasPrefix("NOSESSION") }

// isUnknown reports whether v is the reply to a write that may or may not have been applied.
func isUnknown(v resp.Value) bool { return v.HasPrefix("TIMEOUT") }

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
