package redisproto

import (
	"bytes"
	"context"
	"strings"
	"time"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

const (
	// maxCalls and maxCallBytes bound the calls of one Backend.Do. A longer pipeline is
	// executed in several parts.
	maxCalls     = 4096
	maxCallBytes = 4 << 20
	// maxEcho limits the bytes of the name and of the arguments that an "unknown command" error echoes.
	maxEcho = 128
)

// run answers one command, or adds it to the pending calls.
//
// The pending calls are the data commands that have collected in c.batch, so that a pipeline reaches the backend as one
// batch. [Client.executePending] runs them when the input is used up, when the batch is full, or before a command that
// must follow them. Replies that the node produces meanwhile are held, so that all are sent in order.
func (c *Client) run(args [][]byte) {
	c.out.commands++
	c.box.holdIfListening()
	c.dispatch(args)
	if c.batch.full() && !c.inLoop.executes {
		c.executePending()
	}
	if c.out.drop.this {
		c.executePending() // execute now, while CLIENT REPLY still suppresses this command's reply
		c.out.drop.this = false
	}
	// CLIENT REPLY SKIP applies to the command after it.
	c.out.drop.this = c.out.drop.next
	c.out.drop.next = false
	if c.tracked != nil && !c.tx.open {
		c.tracked.endCaching(args)
	}
}

// dispatch checks a command, and then executes it or queues it in the open transaction. The first check that fails
// decides the error. A case with an empty body has already rejected or dropped the command in its condition.
func (c *Client) dispatch(args [][]byte) {
	e, ok := c.srv.table.find(args)
	if ok && c.srv.cfg.CloseOnOutage {
		c.outage.observe(e.spec)
	}
	// A blocking command leaves the event loop only if it really blocks: see executeBlocking.
	fitsLoop := ok && (e.simple || e.blocks)
	if !fitsLoop {
		c.inLoop.needsGoroutine = true
	}

	queues := ok && c.tx.open && !e.unqueued
	switch {
	case !ok:
		c.srv.stats.UnknownCommands.Add(1)
		c.reject(nil, unknown(e, args))
	case !e.spec.ClientArityOK(len(args)):
		if e.spec.Name == "exec" {
			// Monitors see an invalid EXEC, because it still discards the transaction.
			c.feedMonitors(e.spec, c.attrs.db, args)
		}
		c.reject(e.spec, resp.ErrArity(e.spec.Name))
	case c.tx.open && e.spec.Has(command.NoMulti):
		c.reject(e.spec, resp.Err("ERR Command not allowed inside a transaction"))
	case c.account.perms.Load() == nil && !e.spec.Has(command.NoAuth):
		c.auditDenied(e.spec, args)
		c.reject(e.spec, resp.ErrNoAuth)
	case c.blockedBySubscription(e):
		c.reject(e.spec, errSubscriberMode(e))
	case c.box.monitoring.Load() && e.run == nil:
		c.reject(e.spec, resp.Err("ERR Replica can't interact with the keyspace"))
	case longKey(e.spec, args, c.srv.cfg.MaxKey):
		c.srv.stats.KeyLimit.Add(1)
		c.reject(e.spec, errLongKey(c.srv.cfg.MaxKey))
	case c.rejectIfDenied(e, args):
	case e.spec.TooLong != nil && c.rejectIfTooLong(e, args):
	case e.spec.CallLevel != nil && c.rejectIfTooNew(e, args):
	case queues && e.spec.Has(command.DenyOOM) &&
		c.srv.cfg.MemoryFull(command.Call{Spec: e.spec, DB: c.attrs.db, Args: args}):
		c.reject(e.spec, resp.ErrNoMemory)
	case !c.inLoop.executes && c.srv.pause.latest.Load() != nil &&
		(!c.waitWhilePaused(e.spec) || c.rejectIfDenied(e, args)): // the permission may have ended during the pause
	case !queues:
		c.execute(e, args)
	default:
		c.enqueue(e, args)
	}
}

// rejectIfTooLong rejects a call that fails [command.Spec.TooLong], and reports whether it did.
func (c *Client) rejectIfTooLong(e *entry, args [][]byte) bool {
	errReply := e.spec.TooLong(args)
	if errReply != "" {
		c.reject(e.spec, resp.Err(errReply))
	}
	return errReply != ""
}

// rejectIfTooNew rejects a call whose feature level the cluster has not reached, and reports whether it did.
func (c *Client) rejectIfTooNew(e *entry, args [][]byte) bool {
	level := e.spec.Level(args)
	if level == 0 {
		return false
	}
	errReply := c.srv.cfg.CheckFeatureLevel(level)
	if errReply.IsError() {
		c.reject(e.spec, errReply)
	}
	return errReply.IsError()
}

// reject answers a command with an error instead of executing it. Inside MULTI that makes EXEC fail; a rejected
// EXEC discards the transaction.
func (c *Client) reject(spec *command.Spec, errReply resp.Value) {
	if c.tx.open {
		c.tx.aborted = true
	}
	if spec != nil && spec.Name == "exec" {
		c.tx.end()
		errReply = resp.Err("EXECABORT Transaction discarded because of: " + strings.TrimPrefix(errReply.Str, "ERR "))
	}
	c.srv.meter.Reject(spec, errReply.Str)
	c.reply(errReply)
}

// execute runs a local or blocking command, and batches any other. Every client command takes effect here, in
// [Client.do] or in [Client.exec].
func (c *Client) execute(e *entry, args [][]byte) {
	if e.run != nil {
		c.runLocal(e, args)
	} else if c.submit(e, args) {
		return
	}
	// The command did not join the batch, and may have seen the leader's latest state. Later READONLY reads must not
	// return anything older.
	if !e.dataless {
		c.localReads.sawLatest()
	}
}

// runLocal runs a command that this node answers itself.
func (c *Client) runLocal(e *entry, args [][]byte) {
	if !e.early {
		c.executePending()
	}
	if c.outage.closing {
		return
	}
	c.lastCmd.Store(e.spec)
	began := time.Now()
	v := e.run(c, args)
	c.record(e.spec, args, v, time.Since(began)-c.waited)
	c.audit(e.spec, c.attrs.db, args, v)
	c.waited = 0
	c.feedMonitors(e.spec, c.attrs.db, args)
	c.replyHeld(c.filterReply(e.spec, args, v))
	if c.box.monitoring.Load() {
		c.flush() // a monitor sees each of its own commands right after the reply
	}
}

// submit adds a data command to the pending calls. If the command blocks or is rejected, submit answers it
// instead, and returns false.
func (c *Client) submit(e *entry, args [][]byte) (batched bool) {
	e, args = c.makeResendIdempotent(e, args)
	call := c.call(e, c.attrs.db, args)
	if c.tracked != nil {
		c.tracked.note(e.spec, args, false)
	}
	if len(c.batch.messages) > 0 {
		c.executePending()
	}
	c.feedMonitors(e.spec, c.attrs.db, args)

	if e.blocks && !c.inLoop.executes && c.executeBlocking(call, args) {
		return false
	}
	// The call's session may be bound to a connection that has closed: see conn_session.go. Checking that can block, so
	// the event loop leaves such calls to the client's goroutine. The time spent counts against the batch's timeout.
	if !c.inLoop.executes && c.unsettledSession(call) != "" {
		c.executePending()
		spent, errReply := c.prepareSession(&call)
		if errReply.IsError() {
			c.reject(e.spec, errReply)
			return false
		}
		c.batch.spent = spent
	}

	c.addCall(call)
	return true
}

// reply writes v, or holds it until the pending calls before it have been answered.
func (c *Client) reply(v resp.Value) {
	switch {
	case v.Kind == resp.None || c.out.drop.now():
	case c.batch.len() == 0:
		c.write(v)
	default:
		c.addLocal(v)
	}
}

// replyHeld is like reply, for a reply that is not charged to the budget yet, and that the client may be slow to read.
func (c *Client) replyHeld(v resp.Value) {
	if bytes := v.Memory(); bytes > longReply && c.batch.len() == 0 {
		if !c.tx.executing {
			c.hold.Begin(c.srv.cfg.Replies, 1)
			defer c.hold.Release()
		}
		c.hold.Force(bytes)
		defer c.hold.Free(bytes)
	}
	c.reply(v)
}

// executePending executes the pending calls or messages, and writes their replies.
func (c *Client) executePending() {
	if c.batch.len() == 0 || c.outage.closing {
		return
	}
	if len(c.batch.calls) > 0 {
		c.executeCalls()
		return
	}
	if c.box.listening() && !c.tx.executing {
		c.send() // a message that the client publishes to itself must not arrive before the replies to earlier commands
	}
	c.batch.replies = c.publishPending()
	c.deliver()
}

// publishPending passes the pending messages to the backend and returns the replies.
func (c *Client) publishPending() []resp.Value {
	replies := make([]resp.Value, len(c.batch.messages))
	counts := c.srv.backend.Publish(c.ctx, c.batch.messages)
	c.tx.published = true
	for i := range replies {
		replies[i] = resp.ErrInternal // the backend did not return one count per message
		if i < len(counts) {
			replies[i] = resp.Int(counts[i])
		}
	}
	return replies
}

// do calls Backend.Do and guarantees exactly one reply per call.
func (s *Server) do(ctx context.Context, calls []command.Call) []resp.Value {
	replies := s.backend.Do(ctx, calls)
	for len(replies) < len(calls) {
		replies = append(replies, resp.ErrInternal) // the backend did not return one reply per call
	}
	return replies[:len(calls)]
}

// record counts a call. For a batched one, took is an equal share of the batch's duration.
func (c *Client) record(spec *command.Spec, args [][]byte, reply resp.Value, took time.Duration) {
	c.sessions.noteReply(reply)
	if spec.Has(command.Write) { // also after an error, because a script may have written before it failed
		c.srv.backend.NoteWrite(&c.written, spec, args)
	}
	if c.isTraffic(spec, &reply) {
		c.out.traffic++
	}
	if c.srv.meter.Record(spec, args, &reply, took) {
		c.srv.slowlog.note(spec, args, took, c)
		c.srv.latency.note(spec, took)
	}
}

// recordCalls adds the executed calls of one batch to the command statistics, and reports whether there are any.
func (c *Client) recordCalls(calls []command.Call, replies []resp.Value, took time.Duration) bool {
	executed := 0
	for i := range replies {
		if !isUnanswered(replies[i]) {
			executed++
		}
	}
	for i := range calls {
		if isUnanswered(replies[i]) {
			continue
		}
		call := &calls[i]
		c.record(call.Spec, call.Args, replies[i], took/time.Duration(executed))
		if call.Spec.Auditable() {
			c.audit(call.Spec, call.DB, call.Args, replies[i])
		}
	}
	return executed > 0
}

// unknown returns the error for a command that is not in the table. e is the container if only
// the subcommand is unknown, and nil otherwise.
func unknown(e *entry, args [][]byte) resp.Value {
	if e != nil {
		subcommand := quoted(echo(args[1], maxEcho))
		return resp.Err("ERR unknown subcommand " + subcommand + ". Try " + strings.ToUpper(e.spec.Name) + " HELP.")
	}
	shown := ""
	for i := 1; i < len(args) && len(shown) < maxEcho; i++ {
		shown += quoted(echo(args[i], maxEcho-len(shown))) + " "
	}
	return resp.Err("ERR unknown command " + quoted(echo(args[0], maxEcho)) + ", with args beginning with: " + shown)
}

// errSubcommand is the error for a subcommand with too many arguments.
func errSubcommand(args [][]byte) resp.Value {
	return resp.Err("ERR unknown subcommand or wrong number of arguments for " + quoted(args[1]) +
		". Try " + strings.ToUpper(string(args[0])) + " HELP.")
}

// echo truncates arg as Redis does in errors: at limit bytes or the first NUL.
func echo(arg []byte, limit int) []byte {
	arg, _, _ = bytes.Cut(arg[:min(len(arg), limit)], []byte{0})
	return arg
}

// quoted returns an argument in quotes, for an error reply.
func quoted(arg []byte) string { return "'" + resp.OneLine(string(echo(arg, len(arg)))) + "'" }
