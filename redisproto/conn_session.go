package redisproto

import (
	"strings"
	"time"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// A session may be bound to a connection, and then ends a grace period after that connection closes. A library that
// reconnects and resends a request could so get a lock in a session that is about to end. To prevent that, a connection
// adopts the session that a call names: if the session's own connection has closed, it is bound to this one instead.
//
// A session is settled if it is bound to this connection or to none, and then needs no further check. One that is bound
// to another open connection stays unsettled, and is checked before and after each call.

// maxSettled bounds the sessions that a connection remembers as settled.
const maxSettled = 128

// SettleSession records that a session does not depend on another connection: see [Config.AdoptSession].
func (c *Client) SettleSession(id string) {
	if c.settled == nil || len(c.settled) >= maxSettled {
		c.settled = map[string]bool{}
	}
	c.settled[id] = true
}

// unsettledSession returns the session that a call names, or "" if it names none or a settled one.
func (c *Client) unsettledSession(call command.Call) string {
	if !call.Spec.Has(command.SessionAware) || c.srv.cfg.AdoptSession == nil {
		return ""
	}
	if id := c.srv.cfg.SessionOf(call); !c.settled[id] {
		return id
	}
	return ""
}

// adoptSession makes sure that the session of a call does not end with a connection that has closed, or returns an
// error reply. spent is how much of its timeout the call has used.
func (c *Client) adoptSession(call command.Call, spent time.Duration) (errReply resp.Value) {
	id := c.unsettledSession(call)
	if id == "" {
		return errReply
	}
	c.inLoop.needsGoroutine = true
	settled, errReply := c.srv.cfg.AdoptSession(command.WithSpent(c.ctx, spent), c, id)
	if settled {
		c.SettleSession(id)
	}
	return errReply
}

// prepareSessions adopts the sessions of calls before they run, or returns an error reply. A session that has ended is
// no error here: the call itself reports that. spent counts against the calls' timeout. It is the longest check
// and not the sum, which would fail a long transaction from a distant region at every attempt.
func (c *Client) prepareSessions(calls ...command.Call) (spent time.Duration, errReply resp.Value) {
	for _, call := range calls {
		if c.unsettledSession(call) == "" {
			continue
		}
		began := time.Now()
		v := c.adoptSession(call, 0)
		spent = max(spent, time.Since(began))
		if v.IsError() && !strings.HasPrefix(v.Str, "NOSESSION ") {
			return spent, v
		}
	}
	return spent, errReply
}

// confirmGrant returns the reply to a call, or an error if the call's session cannot be confirmed, since a grant in it
// may be about to end. spent is how much of its timeout the call has used.
//
// It repeats the check of [Client.prepareSessions], to which the session's old connection may still have looked open: a
// connection that waits for a reply does not notice that its client has left.
func (c *Client) confirmGrant(call command.Call, reply resp.Value, spent time.Duration) resp.Value {
	if reply.IsError() {
		return reply
	}
	if errReply := c.adoptSession(call, spent); errReply.IsError() {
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
