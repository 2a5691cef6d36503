package redisproto

import (
	"context"
	"net"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// LocalReader serves one client's reads from a local replica with bounded staleness. Reads are monotonic and
// see the client's own writes.
type LocalReader interface {
	// Read serves calls, all from the same state if together is set. Replies may be stale only if the argument
	// old is true. If ok is false, the [Backend] must serve the calls instead. Unless together is set,
	// Read may leave calls unexecuted, like [Backend.Do].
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
	toReplica  func() bool // the result of [Config.ReplicaRole]; nil unless the client has sent READONLY in cluster mode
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
	if c.srv.cfg.Mode == "cluster" {
		c.localReads.toReplica = c.srv.cfg.ReplicaRole()
	}
	return resp.OK
}

// READWRITE
func readWrite(c *Client, _ [][]byte) resp.Value {
	c.localReads.allowStale = false
	c.localReads.toReplica = nil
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
	case c.localReads.reader != nil:
		replies, ok = c.localReads.reader.Read(&c.holdCtx, calls, together, c.localReads.allowStale)
	case c.srv.cfg.ReadLatest != nil:
		replies, ok = c.srv.cfg.ReadLatest(&c.holdCtx, calls, together)
	}
	if !ok {
		c.hold.Refund(c.hold.Used())
	}
	return replies, ok
}
