package redisproto

import (
	"context"
	"net"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// LocalReader answers the reads of one client from a replica near it. The replies may be old, but none is older than one before it, or than
// the client's own writes.
type LocalReader interface {
	// Read answers calls, from one state if together is true. Unless old is true, no reply is old. ok is false if it cannot: then
	// [Backend] has to answer them.
	Read(ctx context.Context, calls []command.Call, together, old bool) (replies []resp.Value, ok bool)
	// SawLatest is called after commands that Read did not answer, unless they have nothing to do with data.
	SawLatest()
}

// ReadOnlyListener returns a listener whose connections begin as if their clients had sent READONLY.
func ReadOnlyListener(ln net.Listener) net.Listener { return readOnlyListener{ln} }

type readOnlyListener struct{ net.Listener }

// localReads are the state of a client since READONLY.
type localReads struct {
	reader     LocalReader // nil before READONLY
	allowStale bool        // replies may be old: false after READWRITE
	always     bool        // the client's port is that of a [ReadOnlyListener]
}

func localReadCommands() []Command {
	list := []Command{
		row("readonly", 1, anyTime|command.Fast, readOnly, "3.0.0", "O(1)", "", "Lets the nearest replica answer the reads of this connection. Replies may be some seconds old."),
		row("readwrite", 1, anyTime|command.Fast, readWrite, "3.0.0", "O(1)", "", "Ends READONLY."),
	}
	for i := range list {
		list[i].Group = "cluster"
		list[i] = categories(list[i], "connection")
	}
	return list
}

// READONLY
func readOnly(c *Client, _ [][]byte) resp.Value {
	c.enableLocalReads()
	return resp.OK
}

// READWRITE
func readWrite(c *Client, _ [][]byte) resp.Value {
	c.localReads.allowStale = false
	return resp.OK
}

func (c *Client) enableLocalReads() {
	if c.srv.cfg.NewLocalReader == nil {
		return
	}
	if c.localReads.allowStale = true; c.localReads.reader == nil {
		c.localReads.reader = c.srv.cfg.NewLocalReader()
	}
}

// do lets a replica near the client answer calls if the client wants that, else the backend.
func (c *Client) do(calls []command.Call) []resp.Value {
	replies, ok := c.tryLocalRead(calls, false)
	if !ok {
		replies = c.srv.do(c.ctx, calls)
		c.sawLatest()
	}
	return replies
}

// exec does the same for a transaction.
func (c *Client) exec(calls []command.Call) resp.Value {
	if len(c.watched.versions) == 0 {
		if replies, ok := c.tryLocalRead(calls, true); ok {
			return resp.List(replies...)
		}
	}
	defer c.sawLatest()
	return c.srv.backend.Exec(c.ctx, c.watched.versions, calls)
}

// sawLatest is called when the client may have seen the latest state: replicas near it must not show it an older one.
func (c *Client) sawLatest() {
	if c.localReads.reader != nil {
		c.localReads.reader.SawLatest()
	}
}

// tryLocalRead has calls answered near the client. Of a client with CLIENT TRACKING, the leader answers all: the client may already have
// been told of a change that a replica does not have yet, and would keep the old value.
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
