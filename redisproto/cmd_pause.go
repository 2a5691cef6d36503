package redisproto

import (
	"context"
	"time"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
	"phonond/redisproto/respcodec"
)

// pause is an active CLIENT PAUSE on this node. It is immutable; a new CLIENT PAUSE replaces it.
type pause struct {
	until time.Time
	all   bool          // pause all commands, not only writes
	ended chan struct{} // closed when the pause is replaced or lifted
}

// CLIENT PAUSE timeout [WRITE|ALL]
func clientPause(c *Client, args [][]byte) resp.Value {
	all := true
	switch {
	case len(args) > 4:
		return errSubcommand(args)
	case len(args) == 4:
		write, ok := yesNo(args[3], "write", "all")
		if !ok {
			return resp.Err("ERR CLIENT PAUSE mode must be WRITE or ALL")
		}
		all = !write
	}
	ms, ok := respcodec.Integer(args[2])
	switch {
	case !ok:
		return resp.Err("ERR timeout is not an integer or out of range")
	case ms < 0:
		return resp.Err("ERR timeout is negative")
	}
	// The cap, about three centuries, keeps the Duration from overflowing.
	next := &pause{until: time.Now().Add(time.Duration(min(ms, 1e13)) * time.Millisecond), all: all, ended: make(chan struct{})}
	old := c.srv.pause.Load()
	if old != nil && time.Now().Before(old.until) { // keep the later deadline and the stricter mode
		next.all = next.all || old.all
		if old.until.After(next.until) {
			next.until = old.until
		}
	}
	c.srv.setPause(next)
	return resp.OK
}

// CLIENT UNPAUSE
func clientUnpause(c *Client, _ [][]byte) resp.Value {
	c.srv.setPause(nil)
	return resp.OK
}

func (s *Server) setPause(next *pause) {
	if old := s.pause.Swap(next); old != nil {
		close(old.ended)
	}
}

// waitWhilePaused blocks while CLIENT PAUSE applies to the command. It returns false, and the command is
// dropped, if the client disconnects or the server shuts down meanwhile.
func (c *Client) waitWhilePaused(spec *command.Spec) bool {
	for {
		p := c.srv.pause.Load()
		// In-process clients (the watchdog and the console) must be able to read during a pause.
		if p == nil || (!p.all || c.account.inProcess != nil) && !mayWrite(spec) {
			return true
		}
		left := time.Until(p.until)
		if left <= 0 {
			return true
		}
		c.executePending()
		cause := c.block(left, func(ctx context.Context) {
			select {
			case <-ctx.Done():
			case <-p.ended:
			}
		})
		c.waited = 0
		c.deferMessages()
		if cause == errDisconnected || cause == ErrServerClosed {
			c.quit = true
			return false
		}
	}
}

// mayWrite reports whether CLIENT PAUSE WRITE applies to a command.
func mayWrite(spec *command.Spec) bool {
	return spec.Has(command.Write) || spec.Name == "publish" || spec.Name == "spublish"
}
