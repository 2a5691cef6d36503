package redisproto

import (
	"errors"
	"fmt"
	"runtime/debug"
	"time"

	"phonond/redisproto/resp"
	"phonond/redisproto/respcodec"
)

// serve is a client's goroutine. It executes commands until the connection closes or the event loop adopts the
// client.
func (s *Server) serve(c *Client) {
	if !c.readLoop() {
		c.wire.Close()
		s.removeClient(c)
	}
}

// readLoop reads and executes commands. It returns true if the event loop has adopted the client.
func (c *Client) readLoop() (looped bool) {
	defer func() {
		if r := recover(); r != nil {
			c.panicked(r)
		}
	}()

	// The event loop may have handed the client over with replies that were too long for it, or incomplete.
	if c.batch.replies != nil {
		c.executeCalls()
	}

	for !c.quit {
		// Take in all commands that have arrived before answering any, so that a pipeline becomes one batch.
		args, err := c.wire.In.Next()
		if args != nil {
			c.run(args)
			if !c.quit {
				continue
			}
		}
		if !c.quit && err == nil && c.batch.len() > 0 && c.wire.FillNow() {
			continue
		}

		if c.out.commands > 0 {
			c.executePending()
			c.sendReplies(time.Now())
		}

		switch {
		// Every complete command has been answered. Unless the connection ends, wait for more input: in the event loop
		// if that takes the client, and otherwise here.
		case c.quit:
		case err != nil:
			if !c.sendProtocolError(err) {
				return false
			}
			c.quit = true
		case c.loop.adopt(c):
			return true
		default:
			c.box.awaitBytes()
			if c.wire.Fill(c.box.listening()) != nil {
				return false
			}
		}
	}

	if c.outage.closing {
		c.delayClose()
	}
	c.wire.Linger()
	return false
}

// sendProtocolError replies with a protocol error. It sends nothing and returns false if the peer speaks
// another protocol, whose connection must close immediately.
func (c *Client) sendProtocolError(err error) (linger bool) {
	c.srv.stats.ProtocolErrors.Add(1)
	text := "ERR " + err.Error()
	switch {
	case errors.Is(err, respcodec.ErrTooBigQuery):
		c.srv.stats.QueryLimit.Add(1)
		text += fmt.Sprintf(": client-query-buffer-limit is %d", c.wire.In.Query)
	case errors.Is(err, respcodec.ErrForeign):
		if c.srv.foreignWarning.due() {
			c.srv.cfg.Logger.Warn("closed a connection that does not speak the Redis protocol (HTTP, or TLS on the plaintext port)",
				"client", c.addr)
		}
		return false
	}
	if !c.out.drop.now() {
		c.wire.Write(respcodec.AppendReply(nil, resp.Err(text), 2))
	}
	return true
}

// panicked logs a recovered panic and closes the connection.
func (c *Client) panicked(why any) {
	c.srv.stats.Panics.Add(1)
	c.srv.cfg.Logger.Error("command panicked; closing its connection",
		"client", c.addr, "panic", why, "stack", string(debug.Stack()))
	c.quit = true
	c.Kill()
}
