package redisproto

import (
	"context"
	"sync"
	"time"

	"phonond/redisproto/acl"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// A session may be bound to a connection, and then ends a grace period after that connection closes. A library that
// reconnects and resends a request could so get a lock in a session that is about to end. To prevent that, a connection
// adopts the session that a call names: if the session's own connection has closed, it is bound to this one instead.
//
// A session is settled if the client's user may always use it, and it is bound to this connection or to none. It then
// needs no further check on this node: if another user reuses its id, the state machine rejects the call, whose
// signature names the user. Any other session is checked before and after each call.
//
// This node may learn late, or never, that a settled session was bound elsewhere, and then does not adopt it. A resend
// after a reconnect is safe even so, because a new connection has settled nothing.

// sessionState is what a connection knows of the sessions that it uses.
type sessionState struct {
	settled    map[string]context.Context // by id; see [Client.SettleSession]
	settledFor *acl.User                  // the permissions under which they were settled
	channels   sync.Map                   // a [channelGrant] by channel name; other goroutines read it
	early      earlyRenewals
}

// maxSettled bounds the sessions that a connection remembers as settled.
const maxSettled = 128

// SettleSession records that the client's calls in a session need no [Config.AdoptSession] until ctx is done, or the
// client's permissions change.
func (c *Client) SettleSession(ctx context.Context, id string) {
	s := &c.sessions
	if u := c.account.perms.Load(); s.settled == nil || len(s.settled) >= maxSettled || s.settledFor != u {
		s.settled, s.settledFor = map[string]context.Context{}, u
	}
	s.settled[id] = ctx
}

// DenySession records in ACL LOG that the client may not use a session.
func (c *Client) DenySession(id string) { c.noteDenial(acl.DeniedKey, id) }

// Disconnected reports whether the client has closed its connection. The client's context does not notice that until
// its command returns.
func (c *Client) Disconnected() bool { return c.ctx.Err() != nil || c.wire.PeerClosed() }

// unsettledSession returns the session that a call names, or "" if it names none or a settled one.
func (c *Client) unsettledSession(call command.Call) string {
	if !call.Spec.Has(command.SessionAware) || c.srv.cfg.AdoptSession == nil {
		return ""
	}
	id := c.srv.cfg.SessionOf(call)
	if c.sessions.independent(id) && c.sessions.settledFor == c.account.perms.Load() {
		return ""
	}
	return id
}

// independent reports whether a session is known to be bound to no other connection.
func (s *sessionState) independent(id string) bool {
	until := s.settled[id]
	return until != nil && until.Err() == nil
}

// adoptSession makes sure that the client may use the session of a call, and that it does not end with a connection
// that has closed, or returns an error reply. spent is how much of its timeout the call has used.
func (c *Client) adoptSession(call *command.Call, id string, spent time.Duration) (errReply resp.Value) {
	c.inLoop.needsGoroutine = true
	delete(c.sessions.settled, id)
	owner, errReply := c.srv.cfg.AdoptSession(command.WithSpent(c.ctx, spent), c, id, call.User())
	if call.User() != "" && owner != "" { // the client may use this user's session, even if that is not its own
		call.Client = new(command.Signature(c.addr, c.attrs.name, owner, call.TrackingID()))
	}
	return errReply
}

// prepareSession adopts the session of a call before it runs, or returns an error reply. A session that has ended is
// no error here: the call itself reports that. spent counts against the call's timeout.
func (c *Client) prepareSession(call *command.Call) (spent time.Duration, errReply resp.Value) {
	id := c.unsettledSession(*call)
	if id == "" {
		return 0, errReply
	}
	began := time.Now()
	if v := c.adoptSession(call, id, 0); !v.HasPrefix("NOSESSION") {
		errReply = v
	}
	return time.Since(began), errReply
}

// prepareSessions is [Client.prepareSession] for a transaction. spent is the longest check and not the sum, which would
// fail a long transaction from a distant region at every attempt.
func (c *Client) prepareSessions(calls []command.Call) (spent time.Duration, errReply resp.Value) {
	for i := 0; i < len(calls) && !errReply.IsError(); i++ {
		var took time.Duration
		took, errReply = c.prepareSession(&calls[i])
		spent = max(spent, took)
	}
	return spent, errReply
}

// noteReply makes the client check its sessions again if another user has reused the id of a settled one.
func (s *sessionState) noteReply(reply resp.Value) {
	if isDenial(reply) {
		clear(s.settled)
	}
}

func isDenial(reply resp.Value) bool {
	return reply.HasPrefix("NOPERM")
}

// confirmGrant returns the reply to a call, or an error if the call's session cannot be confirmed, since a grant in it
// may be about to end. spent is how much of its timeout the call has used.
//
// It repeats the check of [Client.prepareSession], to which the session's old connection may still have looked open: a
// connection that waits for a reply does not notice that its client has left. A change of permissions during the call
// is no reason to repeat it, because the call has already run.
func (c *Client) confirmGrant(call command.Call, reply resp.Value, spent time.Duration) resp.Value {
	id := c.unsettledSession(call)
	if id == "" || reply.IsError() || c.sessions.independent(id) {
		return reply
	}
	errReply := c.adoptSession(&call, id, spent)
	// Even nil tells the client that its session has moved, unless none is left to move.
	nothingAtRisk := reply.Kind == resp.NilArray && errReply.HasPrefix("NOSESSION")
	if errReply.IsError() && !nothingAtRisk {
		return resp.Outage("TIMEOUT the call may be applied, but its session could not be confirmed (" + errReply.Str + ")")
	}
	return reply
}

// confirmTransaction is [Client.confirmGrant] for the outcome of EXEC.
func (c *Client) confirmTransaction(calls []command.Call, outcome resp.Value, spent time.Duration) resp.Value {
	for i, reply := range outcome.Elems[:min(len(calls), len(outcome.Elems))] {
		if v := c.confirmGrant(calls[i], reply, spent); v.IsError() && !reply.IsError() {
			return v
		}
	}
	return outcome
}
