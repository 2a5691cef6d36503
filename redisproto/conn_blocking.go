package redisproto

import (
	"context"
	"errors"
	"math"
	"strings"
	"time"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
	"phonond/redisproto/respcodec"
)

// Reasons why a blocked command returns without being served.
var (
	errBlockTimeout = errors.New("redisproto: blocking command timed out")
	errUnblocked    = errors.New("redisproto: unblocked by another client")
	errDisconnected = errors.New("redisproto: client disconnected")
)

// An EOF within halfCloseWindow after a command blocks counts as a half-close that was sent with the command.
const halfCloseWindow = time.Second

var replyUnblocked = resp.Err("UNBLOCKED client unblocked via CLIENT UNBLOCK")

// block runs f, which may block until ctx is cancelled. That happens after timeout (0 for none), on CLIENT
// UNBLOCK, on disconnect, and on shutdown. block returns the cause, or nil if f returned first. A disconnect
// always yields errDisconnected.
func (c *Client) block(timeout time.Duration, f func(ctx context.Context)) (cause error) {
	c.halfClosed = false
	c.setBlocked(true)
	defer c.setBlocked(false)
	if c.flush(); c.quit { // send the replies to earlier commands
		return errDisconnected
	}
	ctx, cancel := context.WithCancelCause(c.ctx)
	defer cancel(nil)
	if timeout > 0 {
		defer time.AfterFunc(timeout, func() { cancel(errBlockTimeout) }).Stop()
	}
	defer context.AfterFunc(c.srv.open, func() { cancel(ErrServerClosed) })()
	c.update(func() { c.unblock = cancel })
	c.srv.blocked.Add(1)
	began, gone := time.Now(), false
	stop := c.wire.ReadAhead(func() {
		gone, c.halfClosed = true, time.Since(began) < halfCloseWindow
		cancel(errDisconnected)
	})
	defer func() {
		stop()
		c.waited += time.Since(began)
		c.srv.blocked.Add(-1)
		c.update(func() { c.unblock = nil })
		if gone || c.ctx.Err() != nil {
			cause = errDisconnected
		}
	}()
	f(ctx)
	return context.Cause(ctx)
}

// Block runs f on behalf of a blocking command in [Config.Commands]. f must return when ctx is cancelled: after
// timeout (0 for none), on CLIENT UNBLOCK, or on disconnect.
//
// If ok is false, the command must return the first result as its reply. Commands never block inside a
// transaction: there f is not called and ok is true.
func (c *Client) Block(timeout time.Duration, f func(ctx context.Context)) (instead resp.Value, ok bool) {
	if c.executing {
		return resp.Value{}, true
	}
	switch c.block(timeout, f) {
	case nil, errBlockTimeout:
		return resp.Value{}, true
	case errUnblocked:
		return replyUnblocked, false
	}
	c.quit = true
	return resp.Value{}, false
}

// executeBlocking executes a call of a blocking command. It does nothing and returns false if the call would
// not block or has invalid arguments; the caller then batches it like any other.
func (c *Client) executeBlocking(call command.Call) bool {
	timeout, errReply := c.srv.backend.Timeout(call)
	if errReply.IsError() || timeout < 0 {
		return false
	}
	c.inLoop.needsGoroutine = true
	c.executePending()
	c.lastCmd.Store(call.Spec)
	var reply resp.Value
	ok := false
	cause := c.block(timeout, func(ctx context.Context) { reply, ok = c.srv.backend.Wait(ctx, call, c.stalled) })
	c.waited = 0
	if cause == errDisconnected && ok && c.halfClosed && c.ctx.Err() == nil && c.wire.Pipelined() {
		cause = nil // the client pipelined its commands and half-closed the connection, so it may still read the reply
	}
	switch {
	case ok && reply.Kind != resp.None:
	case cause == errBlockTimeout:
		reply = resp.NullArray
	case cause == errUnblocked:
		reply = replyUnblocked
	case cause == nil:
		reply = resp.ErrInternal // Backend.Wait gave up although its context was not cancelled
	default:
		c.quit = true
		return true
	}
	if c.quit = cause == errDisconnected; !c.quit {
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
		return resp.Int(c.sumOverNodes(args))
	}
	return reply
}

// unblock executes CLIENT UNBLOCK locally. here is false if the client is not on this node.
func (s *Server) unblock(args [][]byte) (reply resp.Value, here bool) {
	cause := errBlockTimeout
	switch {
	case len(args) > 4:
		return errSubcommand(args), false
	case len(args) == 3 || strings.EqualFold(string(args[3]), "TIMEOUT"):
	case strings.EqualFold(string(args[3]), "ERROR"):
		cause = errUnblocked
	default:
		return resp.Err("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR"), false
	}
	id, ok := respcodec.Integer(args[2])
	if !ok {
		return resp.ErrNotInteger, false
	}
	c := s.byID(id)
	if c == nil {
		return resp.Int(0), false
	}
	unblocked := false
	c.update(func() {
		if unblocked = c.unblock != nil; unblocked {
			c.unblock(cause)
			c.unblock = nil
		}
	})
	return resp.Flag(unblocked), true
}

// WAIT numreplicas timeout
//
// An acknowledged write is already on a quorum. Waiting for more replicas never succeeds, so such a call blocks
// for its whole timeout. The reply is capped at numreplicas, so WAIT 0 returns 0, as on a Redis without
// replicas.
func waitReplicas(c *Client, args [][]byte) resp.Value {
	enough, ok := respcodec.Integer(args[1])
	if !ok {
		return resp.ErrNotInteger
	}
	ms, ok := respcodec.Integer(args[2])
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
	case errBlockTimeout:
		return have()
	case errUnblocked:
		return replyUnblocked
	}
	c.quit = true
	return resp.Value{}
}
