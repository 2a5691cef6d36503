package redisproto

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"sync"
	"time"

	"phonond/redisproto/acl"
	"phonond/redisproto/command"
	"phonond/redisproto/replybudget"
	"phonond/redisproto/resp"
	"phonond/redisproto/respcodec"
)

// Reasons why a blocked command returns without being served.
var (
	errBlockTimeout = errors.New("redisproto: blocking command timed out")
	errUnblocked    = errors.New("redisproto: unblocked by another client")
	errDisconnected = errors.New("redisproto: client disconnected")
	errHalfClosed   = fmt.Errorf("%w, perhaps only its sending side", errDisconnected)
)

// A client may send its commands, shut down its sending side, and still read the replies. The server sees the same EOF
// as for a disconnect. An EOF within halfCloseWindow after a command blocks is taken for such a half-close.
const halfCloseWindow = time.Second

var replyUnblocked = resp.Err("UNBLOCKED client unblocked via CLIENT UNBLOCK")

// blockedCall is a command that is blocked.
type blockedCall struct {
	cancel context.CancelCauseFunc
	gone   error // set if the client has disconnected meanwhile

	mu   sync.Mutex
	args [][]byte // nil once the call has ended, because the client then reuses their memory
}

// blockedWithoutPermission reports whether the client is blocked in a command that its user may no longer run. Any
// goroutine may call it.
func (c *Client) blockedWithoutPermission() bool {
	wait, u := c.blocked.Load(), c.account.perms.Load()
	if wait == nil || u == nil || u.Unlimited() {
		return false
	}
	wait.mu.Lock()
	defer wait.mu.Unlock()
	if wait.args == nil {
		return false
	}
	e, _ := c.srv.table.find(wait.args)
	why, _ := c.srv.table.check(u, e, wait.args)
	return why != acl.Allowed
}

// block runs f, which may block until ctx is cancelled. That happens after timeout (0 for none), on CLIENT
// UNBLOCK, on disconnect, and on shutdown. block returns the cause, or nil if f returned first. A disconnect
// always yields errDisconnected or errHalfClosed.
//
// The connection is closed if its user loses the permission for the command in args, unless that is nil.
func (c *Client) block(args [][]byte, timeout time.Duration, f func(ctx context.Context)) (cause error) {
	c.box.setBlocked(true)
	defer c.box.setBlocked(false)
	c.flush() // send the replies to earlier commands
	if c.quit {
		return errDisconnected
	}

	ctx, cancel := context.WithCancelCause(c.ctx)
	defer cancel(nil)
	if timeout > 0 {
		timer := time.AfterFunc(timeout, func() { cancel(errBlockTimeout) })
		defer timer.Stop()
	}
	ignoreShutdown := context.AfterFunc(c.srv.life.open, func() { cancel(ErrServerClosed) })
	defer ignoreShutdown()

	wait := &blockedCall{cancel: cancel, args: args}
	c.blocked.Store(wait)
	c.srv.clients.blocked.Add(1)
	began := time.Now()
	// Only a read reveals a disconnect or a keep-alive, so keep reading in the background while f blocks.
	stop := c.wire.ReadAhead(c.renewEarly, func() {
		wait.gone = errDisconnected
		if time.Since(began) < halfCloseWindow {
			wait.gone = errHalfClosed
		}
		cancel(errDisconnected)
	})
	defer func() {
		stop()
		c.waited += time.Since(began)
		c.srv.clients.blocked.Add(-1)
		c.blocked.Store(nil)
		wait.mu.Lock()
		wait.args = nil
		wait.mu.Unlock()
		cause = cmp.Or(wait.gone, cause)
		if c.ctx.Err() != nil {
			cause = errDisconnected
		}
	}()

	if c.blockedWithoutPermission() { // revoked since the command was checked, but before it counted as blocked
		c.Kill()
		return errDisconnected
	}
	f(ctx)
	return context.Cause(ctx)
}

// Block runs f on behalf of a blocking command in [Config.Commands]. f must return when ctx is cancelled: after
// timeout (0 for none), on CLIENT UNBLOCK, or on disconnect. args is the command, whose permission must last.
//
// If ok is false, the command must return the first result as its reply. Commands never block inside a
// transaction: there f is not called and ok is true.
func (c *Client) Block(
	args [][]byte, timeout time.Duration, f func(ctx context.Context),
) (instead resp.Value, ok bool) {
	if c.tx.executing {
		return resp.Value{}, true
	}
	switch c.block(args, timeout, f) {
	case nil, errBlockTimeout:
		return resp.Value{}, true
	case errUnblocked:
		return replyUnblocked, false
	}
	c.quit = true
	return resp.Value{}, false
}

// executeBlocking executes a call of a blocking command. It does nothing and returns false if the call would
// not block or has invalid arguments; the caller then batches it like any other. args is the command as the
// client has sent it.
func (c *Client) executeBlocking(call command.Call, args [][]byte) bool {
	timeout, errReply := c.srv.backend.Timeout(call)
	if errReply.IsError() || timeout < 0 {
		return false
	}
	c.inLoop.needsGoroutine = true
	c.executePending()
	c.lastCmd.Store(call.Spec)
	overdue := overdueAfter(timeout)
	// A blocking call keeps waiting during an outage, so a failure to check its session does not end it here.
	// The state machine then rejects it unless the session is the user's own, and confirmGrant repeats the check.
	spent, errReply := c.prepareSession(&call)
	if isDenial(errReply) {
		c.reject(call.Spec, errReply)
		return true
	}
	if timeout > 0 {
		timeout = max(timeout-spent, time.Millisecond)
	}

	c.hold.Begin(c.srv.cfg.Replies, 1)
	defer c.hold.Release()
	var reply resp.Value
	served := false
	cause := c.block(args, timeout, func(ctx context.Context) {
		ctx = &replybudget.Context{Context: ctx, Hold: &c.hold}
		reply, served = c.srv.backend.Wait(command.WithSpent(ctx, overdue()), call, c.stalled)
	})
	c.hold.Trim()
	c.waited = 0
	if cause == errHalfClosed && served && c.wire.Pipelined() {
		cause = nil // the client pipelined its commands and half-closed the connection, so it may still read the reply
	}

	switch {
	// A call that was served keeps its reply, even if the wait was cancelled at the same time.
	case served && reply.Kind != resp.None:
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

	c.quit = errors.Is(cause, errDisconnected)
	if !c.quit {
		c.record(call.Spec, call.Args, reply, 0)
		c.reply(c.confirmGrant(call, reply, overdue()))
		c.flush()
	}
	// The call may have taken a list element or a lock for a client that has gone. Give that back.
	if c.quit && served && !reply.IsError() {
		c.srv.backend.Undo(call, reply)
	}
	return true
}

// overdueAfter starts the clock of a call that blocks for timeout, or without a limit if that is 0. The result tells how
// long ago the timeout ended. Only that time counts against the request timeout.
func overdueAfter(timeout time.Duration) func() time.Duration {
	began := time.Now()
	return func() time.Duration {
		if timeout == 0 {
			return 0
		}
		return max(time.Since(began)-timeout, 0)
	}
}

// CLIENT UNBLOCK id [TIMEOUT|ERROR]
//
// The client may be on another node.
func clientUnblock(c *Client, args [][]byte) resp.Value {
	reply, here := c.srv.unblock(args)
	if !here && !reply.IsError() {
		return c.countElsewhere(args)
	}
	return reply
}

// unblock executes CLIENT UNBLOCK locally. here is false if the client is not on this node.
//
//	CLIENT UNBLOCK id [TIMEOUT|ERROR]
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
	c := s.clients.get(id)
	if c == nil {
		return resp.Int(0), false
	}
	wait := c.blocked.Swap(nil)
	if wait != nil {
		wait.cancel(cause)
	}
	return resp.Flag(wait != nil), true
}

// transactionWait bounds WAIT in a transaction, which must not block, if a leader does not answer.
const transactionWait = 100 * time.Millisecond

// WAIT numreplicas timeout
//
// An acknowledged write is already on a quorum, so only a call that asks for more has to count replicas. The reply is
// capped at numreplicas, so WAIT 0 returns 0, as on a Redis without replicas.
func waitReplicas(c *Client, args [][]byte) resp.Value {
	wanted, ok := respcodec.Integer(args[1])
	if !ok {
		return resp.ErrNotInteger
	}
	timeout, errReply := parseTimeout(args[2])
	if errReply.IsError() {
		return errReply
	}
	enough := int(min(max(wanted, 0), math.MaxInt32))
	count := c.srv.backend.AssuredReplicas(c.written)
	switch {
	case count >= enough:
	case c.tx.executing:
		ctx, cancel := context.WithTimeout(c.ctx, transactionWait)
		defer cancel()
		count = c.srv.backend.AwaitReplicas(ctx, c.written, enough, true)
	default:
		await := func(ctx context.Context) { count = c.srv.backend.AwaitReplicas(ctx, c.written, enough, false) }
		if instead, ok := c.Block(args, timeout, await); !ok {
			return instead
		}
	}
	return resp.Int(min(count, enough))
}

// parseTimeout parses a number of milliseconds, which it caps at the longest Duration.
func parseTimeout(arg []byte) (timeout time.Duration, errReply resp.Value) {
	ms, ok := respcodec.Integer(arg)
	switch {
	case !ok:
		return 0, resp.Err("ERR timeout is not an integer or out of range")
	case ms < 0:
		return 0, resp.Err("ERR timeout is negative")
	}
	return time.Duration(min(ms, math.MaxInt64/int64(time.Millisecond))) * time.Millisecond, errReply
}
