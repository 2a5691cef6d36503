package redisproto

import (
	"bytes"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"phonond/redisproto/acl"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
	"phonond/redisproto/respcodec"
)

// The approximate memory in bytes, apart from its text, of an argument, a queued command and a watched key. A command's
// includes its call and reply during EXEC.
const (
	argOverhead     = 24
	commandOverhead = 160
	watchOverhead   = 128
)

var (
	replyQueued = resp.Status("QUEUED")
	errAborted  = resp.Err("EXECABORT Transaction discarded because of previous errors.")
	errTooBig   = resp.Err("ERR the transaction is too big; split it into smaller ones")
	errStale    = resp.Err("ERR a transaction cannot call a function after changing the libraries, because it would " +
		"run the old code; change them before MULTI")
)

// transaction is a connection's state from WATCH or MULTI until EXEC or DISCARD.
type transaction struct {
	open      bool // between MULTI and the end of EXEC or DISCARD
	aborted   bool // a command was rejected, so EXEC will fail
	executing bool // EXEC is writing its reply, which no message may interrupt
	libraries bool // a queued command changes the function libraries
	watched   watches
	queue     []queuedCommand
	bytes     int // the size of the queued arguments
	quota     *quota
	charged   int64         // what queue holds of the quota
	perms     *acl.User     // the client's permissions at the time of MULTI
	cause     *command.Call // while executing, the [Message.Cause] of the transaction's messages
	receivers []int         // while executing, those of each remaining message that the backend has published with the writes
	published bool          // a plain message of this client may still be in flight
	length    atomic.Int64  // 1 + the number of accepted commands, or 0 unless open; any goroutine may read it
}

type queuedCommand struct {
	*entry
	args [][]byte
}

// watches are the keys that WATCH has named, with their versions at that time.
type watches struct {
	versions []command.KeyVersion
	seen     map[watchedKey]struct{}
	bytes    int   // the size of the keys
	charged  int64 // what they hold of the transaction's quota
}

type watchedKey struct {
	db  int
	key string
}

func multiCommands() []Command {
	rows := []Command{
		earlyCommand("multi", 1, clientOnly|command.AllowBusy|command.Fast, multi, "1.2.0", "O(1)", "",
			"Starts a transaction."),
		newCommand("exec", 1, clientOnly|command.NoSlowlog, multiExec, "1.2.0", "O(M)", "",
			"Executes all commands of a transaction."),
		earlyCommand("discard", 1, clientOnly|command.AllowBusy|command.Fast, discard, "2.0.0", "O(M)", "",
			"Discards a transaction."),
		newCommand("watch", -2, clientOnly|command.AllowBusy|command.Fast, watch, "2.2.0", "O(M)", "key [key ...]",
			"Aborts the next transaction if any of the keys changes."),
	}
	for i := range rows {
		rows[i].Unqueued = true
		rows[i].Group = "transactions"
	}
	watchRow := &rows[3]
	watchRow.FirstKey = 1
	watchRow.LastKey = -1
	watchRow.KeyStep = 1
	watchRow.Access = "RO"
	unwatchRow := earlyCommand("unwatch", 1, clientOnly|command.AllowBusy|command.Fast, unwatch, "2.2.0", "O(M)", "",
		"Unwatches all keys.")
	unwatchRow.Group = "transactions"
	return append(rows, unwatchRow)
}

// MULTI
func multi(c *Client, _ [][]byte) resp.Value {
	if c.tx.open {
		return resp.Err("ERR MULTI calls can not be nested")
	}
	c.tx.open = true
	c.tx.perms = c.account.perms.Load()
	c.tx.length.Store(1)
	return resp.OK
}

// DISCARD
func discard(c *Client, _ [][]byte) resp.Value {
	if !c.tx.open {
		return resp.Err("ERR DISCARD without MULTI")
	}
	c.tx.end()
	return resp.OK
}

// WATCH key [key ...]
func watch(c *Client, args [][]byte) resp.Value {
	if c.tx.open {
		return resp.Err("ERR WATCH inside MULTI is not allowed")
	}
	var keys [][]byte
	size := c.tx.watched.bytes
	fresh := map[watchedKey]struct{}{}
	for _, arg := range args[1:] {
		k := watchedKey{db: c.attrs.db, key: string(arg)}
		_, before := c.tx.watched.seen[k]
		if _, twice := fresh[k]; before || twice {
			continue
		}
		fresh[k] = struct{}{}
		keys = append(keys, bytes.Clone(arg))
		size += len(arg)
	}
	switch {
	case len(keys) == 0:
		return resp.OK
	case len(c.tx.watched.seen)+len(fresh) > c.srv.cfg.MaxWatched || size > c.srv.cfg.MaxMulti:
		return resp.Err("ERR too many watched keys on this connection; run EXEC, DISCARD or UNWATCH first")
	}
	cost := int64(2*(size-c.tx.watched.bytes) + len(keys)*watchOverhead) // seen and versions each have the name
	if errReply := c.tx.quota.take(c.tx.watched.charged, cost); errReply.IsError() {
		return errReply
	}
	versions, errReply := c.srv.backend.Watch(c.ctx, c.attrs.db, keys)
	if errReply.IsError() {
		c.tx.quota.release(cost)
		return errReply
	}
	c.tx.watched.charged += cost
	c.tx.watched.versions = append(c.tx.watched.versions, versions...)
	c.tx.watched.bytes = size
	if c.tx.watched.seen == nil {
		c.tx.watched.seen = fresh
	} else {
		maps.Copy(c.tx.watched.seen, fresh)
	}
	return resp.OK
}

// UNWATCH
func unwatch(c *Client, _ [][]byte) resp.Value {
	c.tx.unwatch()
	return resp.OK
}

func (t *transaction) unwatch() {
	t.quota.release(t.watched.charged)
	t.watched = watches{}
}

func (t *transaction) dropQueue() {
	t.quota.release(t.charged)
	t.queue, t.charged = nil, 0
}

// end discards the transaction and the watched keys.
func (t *transaction) end() {
	t.open = false
	t.aborted = false
	t.libraries = false
	t.unwatch()
	t.dropQueue()
	t.bytes = 0
	t.perms = nil
	t.receivers = nil
	t.length.Store(0)
}

// enqueue adds a command to the client's transaction and answers it, or rejects it if that would exceed a limit,
// or if it cannot run in its place.
func (c *Client) enqueue(e *entry, args [][]byte) {
	if errReply := c.tx.add(e, args, c.srv.cfg.MaxMulti, c.srv.cfg.MaxMultiCommands); errReply.IsError() {
		c.tx.dropQueue() // EXEC will fail
		c.reject(e.spec, errReply)
		return
	}
	c.reply(replyQueued)
}

func (t *transaction) add(e *entry, args [][]byte, maxBytes, maxCommands int) (errReply resp.Value) {
	switch name := e.spec.Name; {
	case strings.HasPrefix(name, "function|") && e.spec.Has(command.Write):
		t.libraries = true
	case t.libraries && (name == "fcall" || name == "fcall_ro"): // data commands run first: see multiExec
		return errStale
	}
	size := 0
	for _, a := range args {
		size += len(a) + argOverhead
	}
	if t.bytes+size > maxBytes || len(t.queue) >= maxCommands {
		t.bytes = maxBytes // mark the transaction as full, so that later commands are rejected too
		return errTooBig
	}
	t.bytes += size
	if !t.aborted {
		cost := int64(size + commandOverhead)
		if errReply = t.quota.take(t.charged+t.watched.charged, cost); errReply.IsError() {
			return errReply
		}
		t.charged += cost
		copied := make([][]byte, len(args)) // so that the arguments do not pin the read buffer
		for i, a := range args {
			copied[i] = bytes.Clone(a)
		}
		t.queue = append(t.queue, queuedCommand{entry: e, args: copied})
	}
	t.length.Add(1)
	return errReply
}

// EXEC
//
// The data commands run first, in one backend call. Local commands then run in their original positions.
// Replies are written one by one because, as in Redis, a command may change the format of later replies.
func multiExec(c *Client, _ [][]byte) resp.Value {
	if !c.tx.open {
		return resp.Err("ERR EXEC without MULTI")
	}
	defer c.tx.end()
	if c.tx.aborted {
		return errAborted
	}
	queue := c.tx.queue
	// Each command was checked when it was queued. Check again only if the permissions have changed since MULTI.
	if u := c.account.perms.Load(); u != c.tx.perms {
		for _, cmd := range queue {
			if why, _ := c.srv.table.check(u, cmd.entry, cmd.args); why != acl.Allowed {
				c.auditDenied(cmd.spec, cmd.args)
				return resp.Err("NOPERM this user's permissions have changed since MULTI: it may not execute '" +
					cmd.spec.Name + "' with these arguments, so the transaction did not run")
			}
		}
	}

	calls := c.plan(queue)
	c.hold.Begin(c.srv.cfg.Replies, len(calls))
	defer c.hold.Release()
	var replies []resp.Value
	var took time.Duration // the backend's time per data command
	if len(calls) > 0 || len(c.tx.watched.versions) > 0 {
		if c.tracked != nil {
			// A queued CLIENT CACHING would run after the transaction's reads, so apply it to them in advance.
			caching := slices.ContainsFunc(queue, func(cmd queuedCommand) bool {
				return cmd.spec.Name == "client|caching"
			})
			for _, call := range calls {
				c.tracked.note(call.Spec, call.Args, caching)
			}
		}
		c.announce()
		began := time.Now()
		messages := c.planMessages(queue, calls)
		outcome := c.exec(append(calls, messages...))
		c.hold.Trim()
		took = time.Since(began) / time.Duration(max(len(calls), 1))
		c.auditExec(calls, outcome)
		switch {
		case outcome.Is(resp.ErrNoMemory):
			return resp.Err("EXECABORT Transaction discarded because of: " + outcome.Str)
		case outcome.IsError() || outcome.Kind == resp.NilArray:
			return outcome
		case outcome.Kind != resp.Array || len(outcome.Elems) != len(calls)+len(messages):
			return resp.ErrInternal // the backend's reply violates the contract of Backend.Exec
		}
		replies = outcome.Elems
	}

	c.replyToQueue(queue, calls, replies, took)
	return resp.Value{}
}

// replyToQueue writes the reply to EXEC. It runs the queued commands that the node answers itself, in their places
// among the backend's replies to calls. took is the backend's time per call.
func (c *Client) replyToQueue(queue []queuedCommand, calls []command.Call, replies []resp.Value, took time.Duration) {
	c.tx.executing = true
	if slices.ContainsFunc(queue, func(cmd queuedCommand) bool { return cmd.spec.Has(command.PubSub) }) {
		c.tx.cause = firstWithKeys(calls)
	}
	if c.receivesMessages() {
		c.box.hold() // a message must not arrive in the middle of the reply
	}
	if !c.out.drop.now() {
		c.out.buf = respcodec.AppendArray(c.out.buffer(), len(queue))
	}

	for _, cmd := range queue {
		if cmd.run != nil {
			c.execute(cmd.entry, cmd.args)
			continue
		}
		c.executePending()
		c.feedMonitors(cmd.spec, c.attrs.db, cmd.args)
		if replies[0].Kind == resp.None {
			replies[0] = resp.ErrInternal // the backend's reply violates the contract of Backend.Exec
		}
		c.record(cmd.spec, cmd.args, replies[0], took)
		c.reply(c.filterReply(cmd.spec, cmd.args, replies[0]))
		replies = replies[1:]
	}

	c.executePending()
	c.tx.executing = false
	c.tx.cause = nil
}

// firstWithKeys returns the first call that names a key, or nil.
func firstWithKeys(calls []command.Call) *command.Call {
	for i, call := range calls {
		if keys, _ := call.Spec.Keys(nil, call.Args); len(keys) > 0 {
			return &calls[i]
		}
	}
	return nil
}

// plan returns the transaction's data commands as calls, each with the database that is selected at its
// position in the queue.
func (c *Client) plan(queue []queuedCommand) []command.Call {
	var calls []command.Call
	db := c.attrs.db
	for _, cmd := range queue {
		switch {
		case cmd.run == nil:
			calls = append(calls, c.call(cmd.entry, db, cmd.args))
		case cmd.spec.Name == "select":
			if n, errReply := c.srv.database(cmd.args[1]); !errReply.IsError() {
				db = n
			}
		}
	}
	return calls
}

// planMessages returns the calls that publish the messages of a transaction that may write, so that they are committed
// with it. It returns none if the transaction changes subscriptions, whose order with its messages only this node knows.
func (c *Client) planMessages(queue []queuedCommand, calls []command.Call) (messages []command.Call) {
	writes := func(call command.Call) bool {
		return call.Spec.Has(command.Write) && !call.Spec.Has(command.ReadOnlyScript)
	}
	if c.srv.cfg.LogMessage == nil || !slices.ContainsFunc(calls, writes) {
		return nil
	}
	var receivers []int
	for _, cmd := range queue {
		switch name := cmd.spec.Name; {
		case strings.HasSuffix(name, "subscribe"):
			return nil
		case name == "publish", name == "spublish":
			m := Message{Shard: name == "spublish", Channel: string(cmd.args[1]), Payload: string(cmd.args[2])}
			call, n := c.srv.cfg.LogMessage(m)
			messages, receivers = append(messages, call), append(receivers, n)
		}
	}
	if c.tx.receivers = receivers; len(messages) == 0 {
		return nil
	}
	if c.tx.published { // the path through the leader may be faster
		c.tx.published = false
		c.srv.cfg.FlushMessages(c.ctx)
	}
	c.box.holdIfListening() // the client's own message follows the reply
	return messages
}
