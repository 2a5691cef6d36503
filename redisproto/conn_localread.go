package redisproto

import (
	"context"
	"net"
	"time"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// LocalReader serves one client's reads from a local replica with bounded staleness. Reads are monotonic and
// see the client's own writes.
type LocalReader interface {
	// Read serves calls, all from the same state if together is set. Replies may be stale only if the argument
	// old is true. If ok is false, the [Backend] must serve the calls instead.
	Read(ctx context.Context, calls []command.Call, together, old bool) (replies []resp.Value, ok bool)
	// SawLatest is called after a data command that Read did not serve. Later reads must be at least that
	// recent.
	SawLatest()
}

// ReadOnlyListener wraps ln so that its connections start in READONLY mode.
func ReadOnlyListener(ln net.Listener) net.Listener { return readOnlyListener{ln} }

type readOnlyListener struct{ net.Listener }

// localReads is a client's READONLY state.
type localReads struct {
	reader     LocalReader // nil until the client sends READONLY
	allowStale bool        // reads may be stale: set by READONLY, cleared by READWRITE
	always     bool        // the client was accepted by a [ReadOnlyListener]
}

func localReadCommands() []Command {
	list := []Command{
		newCommand("readonly", 1, anyState|command.Fast, readOnly, "3.0.0", "O(1)", "",
			"Lets the nearest replica serve this connection's reads, which may be a few seconds stale."),
		newCommand("readwrite", 1, anyState|command.Fast, readWrite, "3.0.0", "O(1)", "", "Turns READONLY off."),
	}
	for i := range list {
		list[i].Group = "cluster"
		list[i] = categories(list[i], "connection")
	}
	return list
}

// READONLY
func readOnly(c *Client, _ [][]byte) resp.Value {
	c.localReads.enable(c.srv.cfg.NewLocalReader)
	return resp.OK
}

// READWRITE
func readWrite(c *Client, _ [][]byte) resp.Value {
	c.localReads.allowStale = false
	return resp.OK
}

// enable allows stale reads, unless newReader is nil.
func (r *localReads) enable(newReader func() LocalReader) {
	if newReader == nil {
		return
	}
	r.allowStale = true
	if r.reader == nil {
		r.reader = newReader()
	}
}

// do executes calls as local reads if possible, and otherwise in the backend.
func (c *Client) do(calls []command.Call) []resp.Value {
	spent := c.batch.spent
	c.batch.spent = 0
	if replies, ok := c.tryLocalRead(calls, false); ok {
		return replies
	}
	defer c.localReads.sawLatest()

	began := time.Now()
	replies := c.srv.do(command.WithSpent(c.ctx, spent), calls)
	if len(calls) == 1 { // in a pipeline, one slow call must not make the grants of the others uncertain
		spent += time.Since(began)
	}
	for i := range min(len(calls), len(replies)) {
		if calls[i].Spec.Has(command.SessionAware) {
			replies[i] = c.confirmGrant(calls[i], replies[i], spent)
		}
	}
	return replies
}

// exec is like [Client.do], but executes calls as one transaction.
func (c *Client) exec(calls []command.Call) resp.Value {
	if len(c.tx.watched.versions) == 0 {
		if replies, ok := c.tryLocalRead(calls, true); ok {
			return resp.List(replies...)
		}
	}
	defer c.localReads.sawLatest()
	spent, errReply := c.prepareSessions(calls...)
	if errReply.IsError() {
		return errReply
	}
	began := time.Now()
	outcome := c.srv.backend.Exec(command.WithSpent(c.ctx, spent), c.tx.watched.versions, calls)
	return c.confirmTransaction(calls, outcome, spent+time.Since(began))
}

// sawLatest records that the client may have seen the latest state, so that local reads do not go back in time.
func (r *localReads) sawLatest() {
	if r.reader != nil {
		r.reader.SawLatest()
	}
}

// tryLocalRead serves calls from a local replica if it can. Tracking clients always read from the leader: they
// may already have received the invalidation for a change that the replica has not applied yet, and would then
// cache the old value.
func (c *Client) tryLocalRead(calls []command.Call, together bool) (replies []resp.Value, ok bool) {
	switch {
	case c.tracked != nil:
		return nil, false
	case c.localReads.reader != nil:
		return c.localReads.reader.Read(c.ctx, calls, together, c.localReads.allowStale)
	case c.srv.cfg.ReadLatest != nil:
		return c.srv.cfg.ReadLatest(c.ctx, calls, together)
	}
	return nil, false
}
