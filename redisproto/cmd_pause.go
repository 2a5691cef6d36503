package redisproto

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// pause is an active CLIENT PAUSE on this node. It is immutable; a new CLIENT PAUSE replaces it.
type pause struct {
	until time.Time
	all   bool          // pause all commands, not only writes
	ended chan struct{} // closed when the pause is replaced or lifted
}

// pauser holds the latest pause, which may have expired.
type pauser struct{ latest atomic.Pointer[pause] }

// active returns the pause that is in force, or nil. It reads the clock only if there has been one.
func (p *pauser) active() *pause {
	if latest := p.latest.Load(); latest != nil && time.Now().Before(latest.until) {
		return latest
	}
	return nil
}

// set replaces the pause; nil lifts it.
func (p *pauser) set(next *pause) {
	if old := p.latest.Swap(next); old != nil {
		close(old.ended)
	}
}

// errPauseWrite stops a cut-over script for Redis, which takes OK to mean that the data no longer changes.
var errPauseWrite = resp.Err("ERR CLIENT PAUSE WRITE would not stop the writes through other nodes. " +
	"To stop those, run ACL SETUSER user -@write for each user. To drain only this node, omit WRITE")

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
		if write && c.srv.cfg.Nodes() > 1 {
			return errPauseWrite
		}
		all = !write
	}
	timeout, errReply := parseTimeout(args[2])
	if errReply.IsError() {
		return errReply
	}
	next := &pause{until: time.Now().Add(timeout), all: all, ended: make(chan struct{})}
	if old := c.srv.pause.active(); old != nil { // keep the later deadline and the stricter mode
		next.all = next.all || old.all
		if old.until.After(next.until) {
			next.until = old.until
		}
	}
	c.srv.pause.set(next)
	return resp.OK
}

// CLIENT UNPAUSE
func clientUnpause(c *Client, _ [][]byte) resp.Value {
	c.srv.pause.set(nil)
	return resp.OK
}

// waitWhilePaused blocks while CLIENT PAUSE applies to the command. It returns false, and the command is
// dropped, if the client disconnects or the server shuts down meanwhile.
func (c *Client) waitWhilePaused(spec *command.Spec) bool {
	for {
		p := c.srv.pause.active()
		if p == nil {
			return true
		}
		// In-process clients (the watchdog and the console) must be able to read during a pause.
		mayRead := !p.all || c.account.inProcess != nil
		writes := mayWrite(spec) || spec.Name == "exec" && c.tx.mayWrite()
		if mayRead && !writes {
			return true
		}

		c.executePending()
		timeout := max(time.Until(p.until), time.Nanosecond) // 0 would mean no timeout
		cause := c.block(nil, timeout, func(ctx context.Context) {
			select {
			case <-ctx.Done():
			case <-p.ended:
			}
		})
		c.waited = 0
		c.box.holdIfListening()
		if errors.Is(cause, errDisconnected) || cause == ErrServerClosed {
			c.quit = true
			return false
		}
	}
}

// mayWrite reports whether CLIENT PAUSE WRITE applies to a command.
func mayWrite(spec *command.Spec) bool {
	return spec.Has(command.Write) || spec.Name == "publish" || spec.Name == "spublish"
}

// mayWrite reports whether CLIENT PAUSE WRITE applies to any queued command.
func (t *transaction) mayWrite() bool {
	return slices.ContainsFunc(t.queue, func(cmd queuedCommand) bool { return mayWrite(cmd.spec) })
}
