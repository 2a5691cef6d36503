package redisproto

import (
	"context"
	"time"

	"phonond/redisproto/codec"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// pause is a CLIENT PAUSE in force: it holds up the commands of this node's clients. It is
// immutable. A new CLIENT PAUSE replaces it.
type pause struct {
	until time.Time
	all   bool          // holds up every command, not only those that may write
	ended chan struct{} // closed when the pause is replaced or called off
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
	ms, ok := codec.Integer(args[2])
	switch {
	case !ok:
		return resp.Err("ERR timeout is not an integer or out of range")
	case ms < 0:
		return resp.Err("ERR timeout is negative")
	}
	// The bound, about three centuries, keeps the time within a Duration.
	next := &pause{until: time.Now().Add(time.Duration(min(ms, 1e13)) * time.Millisecond), all: all, ended: make(chan struct{})}
	old := c.srv.pause.Load()
	if old != nil && time.Now().Before(old.until) { // the later end and the stricter mode of the two pauses hold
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

// hold blocks while a pause holds up the command. It reports false if the client disconnects or
// the server shuts down meanwhile: the command is then dropped.
func (c *Client) hold(spec *command.Spec) bool {
	for {
		p := c.srv.pause.Load()
		// The watchdog and the console have to work during a pause.
		if p == nil || (!p.all || c.account.inside != nil) && !mayWrite(spec) {
			return true
		}
		left := time.Until(p.until)
		if left <= 0 {
			return true
		}
		c.settle()
		cause := c.block(left, func(ctx context.Context) {
			select {
			case <-ctx.Done():
			case <-p.ended:
			}
		})
		c.waited = 0
		c.answerFirst()
		if cause == errGone || cause == ErrServerClosed {
			c.quit = true
			return false
		}
	}
}

// mayWrite reports whether a pause of writes holds up a command.
func mayWrite(spec *command.Spec) bool {
	return spec.Has(command.Write) || spec.Name == "publish" || spec.Name == "spublish"
}
