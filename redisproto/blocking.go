package redisproto

import (
	"context"
	"errors"
	"math"
	"strings"
	"time"

	"phonond/redisproto/codec"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// The causes that end the waiting of a command before it is served.
var (
	errWaitedEnough = errors.New("redisproto: the time of a blocking command is over")
	errUnblocked    = errors.New("redisproto: unblocked by another client")
	errGone         = errors.New("redisproto: the client is gone")
)

// endsEarly is how long after the beginning of a blocking command the end of the connection may be noticed that was sent with it.
const endsEarly = time.Second

var replyUnblocked = resp.Err("UNBLOCKED client unblocked via CLIENT UNBLOCK")

// block runs f, which may wait for a long time but has to return when ctx ends. ctx ends
// after timeout (0 for none), on CLIENT UNBLOCK, when the client disconnects, and when the
// server closes. block returns the cause, or nil if f returned first. If the client has
// disconnected, block returns errGone in any case.
func (c *Client) block(timeout time.Duration, f func(ctx context.Context)) (cause error) {
	c.ended = false
	c.setBlocked(true)
	defer c.setBlocked(false)
	if c.flush(); c.quit { // sends the replies to the commands before this one
		return errGone
	}
	ctx, cancel := context.WithCancelCause(c.ctx)
	defer cancel(nil)
	if timeout > 0 {
		defer time.AfterFunc(timeout, func() { cancel(errWaitedEnough) }).Stop()
	}
	defer context.AfterFunc(c.srv.open, func() { cancel(ErrServerClosed) })()
	c.change(func() { c.unblock = cancel })
	c.srv.blocked.Add(1)
	began, gone := time.Now(), false
	stop := c.wire.readAhead(func() {
		gone, c.ended = true, time.Since(began) < endsEarly
		cancel(errGone)
	})
	defer func() {
		stop()
		c.waited += time.Since(began)
		c.srv.blocked.Add(-1)
		c.change(func() { c.unblock = nil })
		if gone || c.ctx.Err() != nil {
			cause = errGone
		}
	}()
	f(ctx)
	return context.Cause(ctx)
}

// Block runs f for a command of [Config.Commands] that has to wait. f has to return when ctx
// ends: after timeout (0 for none), on CLIENT UNBLOCK, or when the connection ends.
//
// If ok is true, the command makes its own reply. If ok is false, the command has to reply with
// the value of instead. In a transaction, commands do not wait: ok is true, and f is not called.
func (c *Client) Block(timeout time.Duration, f func(ctx context.Context)) (instead resp.Value, ok bool) {
	if c.executing {
		return resp.Value{}, true
	}
	switch c.block(timeout, f) {
	case nil, errWaitedEnough:
		return resp.Value{}, true
	case errUnblocked:
		return replyUnblocked, false
	}
	c.quit = true
	return resp.Value{}, false
}

// await executes a call of a blocking command. It returns false, and does nothing, if the
// call does not wait or has wrong arguments: then it is executed like any other command.
func (c *Client) await(call command.Call) bool {
	timeout, fault := c.srv.backend.Timeout(call)
	if fault.IsError() || timeout < 0 {
		return false
	}
	c.inLoop.needsGoroutine = true
	c.settle()
	c.lastCmd.Store(call.Spec)
	var reply resp.Value
	ok := false
	cause := c.block(timeout, func(ctx context.Context) { reply, ok = c.srv.backend.Wait(ctx, call) })
	c.waited = 0
	if cause == errGone && ok && c.ended && c.ctx.Err() == nil && !(c.wire.in.Empty() && len(c.wire.ahead) == 0) {
		cause = nil // the client has sent all its commands at once and ended its side: it does not wait for this reply, and may still read
	}
	switch {
	case ok && reply.Kind != resp.None:
	case cause == errWaitedEnough:
		reply = resp.NullArray
	case cause == errUnblocked:
		reply = replyUnblocked
	case cause == nil:
		reply = resp.ErrInternal // the backend broke its contract
	default:
		c.quit = true
		return true
	}
	if c.quit = cause == errGone; !c.quit {
		c.record(call.Spec, call.Args, reply, 0)
		c.reply(reply)
		c.flush()
	}
	if c.quit && ok && !reply.IsError() {
		c.srv.backend.Undo(call, reply)
	}
	return true
}

// CLIENT UNBLOCK id [TIMEOUT|ERROR]
//
// The client may be on another node.
func clientUnblock(c *Client, args [][]byte) resp.Value {
	reply, here := c.srv.unblock(args)
	if !here && !reply.IsError() {
		return resp.Int(c.askForClient(args))
	}
	return reply
}

// unblock ends the wait of a client. here is false if it is not on this node.
func (s *Server) unblock(args [][]byte) (reply resp.Value, here bool) {
	cause := errWaitedEnough
	switch {
	case len(args) > 4:
		return errSubcommand(args), false
	case len(args) == 3 || strings.EqualFold(string(args[3]), "TIMEOUT"):
	case strings.EqualFold(string(args[3]), "ERROR"):
		cause = errUnblocked
	default:
		return resp.Err("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR"), false
	}
	id, ok := codec.Integer(args[2])
	if !ok {
		return resp.ErrNotInteger, false
	}
	c := s.byID(id)
	if c == nil {
		return resp.Int(0), false
	}
	unblocked := false
	c.change(func() {
		if unblocked = c.unblock != nil; unblocked {
			c.unblock(cause)
			c.unblock = nil
		}
	})
	return resp.Flag(unblocked), true
}

// WAIT numreplicas timeout
//
// An acknowledged write is already on a majority of the group's nodes. If the client wants
// more replicas than that, waiting does not help, and the command lasts for its whole timeout. The reply
// is at most what was asked for, so that a client that asks for none gets 0, as from a Redis without replicas.
func waitReplicas(c *Client, args [][]byte) resp.Value {
	enough, ok := codec.Integer(args[1])
	if !ok {
		return resp.ErrNotInteger
	}
	ms, ok := codec.Integer(args[2])
	switch {
	case !ok:
		return resp.Err("ERR timeout is not an integer or out of range")
	case ms < 0:
		return resp.Err("ERR timeout is negative")
	}
	have := func() resp.Value { return resp.Int64(min(int64(c.srv.backend.Replicas()), max(enough, 0))) }
	if have().Int >= enough || c.executing {
		return have()
	}
	timeout := time.Duration(min(ms, math.MaxInt64/int64(time.Millisecond))) * time.Millisecond
	switch c.block(timeout, func(ctx context.Context) { <-ctx.Done() }) {
	case errWaitedEnough:
		return have()
	case errUnblocked:
		return replyUnblocked
	}
	c.quit = true
	return resp.Value{}
}
