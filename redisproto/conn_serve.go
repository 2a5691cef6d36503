package redisproto

import "runtime/debug"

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
	if replies := c.inLoop.longReplies; replies != nil {
		c.inLoop.longReplies = nil
		c.deliver(replies)
	}
	for !c.quit {
		args, err := c.wire.in.Next()
		if args != nil {
			if c.run(args); !c.quit {
				continue
			}
		}
		if !c.quit && err == nil && c.pending() > 0 && c.wire.fillNow() {
			continue
		}
		if c.out.commands > 0 {
			c.replyToPending()
		}
		switch {
		case c.quit:
		case err != nil:
			if !c.wire.sendProtocolError(err) {
				return false
			}
			c.quit = true
		case c.loop.adopt(c):
			return true
		case c.wire.fill() != nil:
			return false
		}
	}
	if c.outage.closing {
		c.delayClose()
	}
	c.wire.linger()
	return false
}

// panicked logs a recovered panic and closes the connection.
func (c *Client) panicked(why any) {
	c.srv.stats.Panics.Add(1)
	c.srv.cfg.Logger.Error("command panicked; closing its connection", "client", c.addr, "panic", why, "stack", string(debug.Stack()))
	c.quit = true
	c.Kill()
}
