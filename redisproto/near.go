package redisproto

import (
	"context"
	"net"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// Near answers the reads of one client from a replica near it. The replies may be old, but none is older than one before it, or than
// the client's own writes.
type Near interface {
	// Read answers calls, from one state if together is true. Unless old is true, no reply is old. ok is false if it cannot: then
	// [Backend] has to answer them.
	Read(ctx context.Context, calls []command.Call, together, old bool) (replies []resp.Value, ok bool)
	// Saw is called after commands that Read did not answer, unless they have nothing to do with data.
	Saw()
}

// NearListener returns a listener whose connections begin as if their clients had sent READONLY.
func NearListener(ln net.Listener) net.Listener { return nearListener{ln} }

type nearListener struct{ net.Listener }

// nearReads are the state of a client since READONLY.
type nearReads struct {
	from   Near // nil before READONLY
	old    bool // replies may be old: false after READWRITE
	always bool // the client's port is that of a [NearListener]
}

func nearCommands() []Command {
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
	c.readNear()
	return resp.OK
}

// READWRITE
func readWrite(c *Client, _ [][]byte) resp.Value {
	c.near.old = false
	return resp.OK
}

func (c *Client) readNear() {
	if c.srv.cfg.Near == nil {
		return
	}
	if c.near.old = true; c.near.from == nil {
		c.near.from = c.srv.cfg.Near()
	}
}

// do lets a replica near the client answer calls if the client wants that, else the backend.
func (c *Client) do(calls []command.Call) []resp.Value {
	replies, ok := c.readsNear(calls, false)
	if !ok {
		replies = c.srv.do(c.ctx, calls)
		c.sawLatest()
	}
	return replies
}

// exec does the same for a transaction.
func (c *Client) exec(calls []command.Call) resp.Value {
	if len(c.watched.versions) == 0 {
		if replies, ok := c.readsNear(calls, true); ok {
			return resp.List(replies...)
		}
	}
	defer c.sawLatest()
	return c.srv.backend.Exec(c.ctx, c.watched.versions, calls)
}

// sawLatest is called when the client may have seen the latest state: replicas near it must not show it an older one.
func (c *Client) sawLatest() {
	if c.near.from != nil {
		c.near.from.Saw()
	}
}

// readsNear has calls answered near the client. Of a client with CLIENT TRACKING, the leader answers all: the client may already have
// been told of a change that a replica does not have yet, and would keep the old value.
func (c *Client) readsNear(calls []command.Call, together bool) (replies []resp.Value, ok bool) {
	switch {
	case c.tracked != nil:
		return nil, false
	case c.near.from != nil:
		return c.near.from.Read(c.ctx, calls, together, c.near.old)
	case c.srv.cfg.ReadLatest != nil:
		return c.srv.cfg.ReadLatest(c.ctx, calls, together)
	}
	return nil, false
}
