package fsm

import (
	"slices"
	"strconv"

	"phonond/fsm/internal/cmddef"
	"phonond/fsm/internal/datatype"
	"phonond/fsm/internal/object"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// BlockingCall is a parsed call of a blocking command.
type BlockingCall = cmddef.BlockingCall

// claimArgs holds the parsed arguments of a lock, semaphore or REF.WAITLAST call.
type claimArgs interface {
	// holds reports whether the client already holds the requested grant.
	holds(v *view) bool
	// rejected reports whether the call cannot be granted in the current state, and if so returns its reply.
	rejected(v *view) (rejection resp.Value, rejected bool)
}

// waitDefOf returns how a call waits. A command that does not block counts as BLPOP, so that any entry can be applied.
func waitDefOf(args [][]byte) *cmddef.Wait {
	if cmd := DataCommands().(*table).lookup(args); cmd != nil && cmd.Waits != nil {
		return cmd.Waits
	}
	return datatype.PopWait(object.KindList, nil)
}

// ParseBlocking parses a call of a blocking command.
func ParseBlocking(call command.Call) *BlockingCall {
	def := waitDefOf(call.Args)
	c := &BlockingCall{Call: call, Queued: def.Queued}
	def.Parse(c)
	return c
}

// BlockTimeout returns the timeout of a blocking call in ms: 0 means block forever, and -1 do not block.
// errReply is set if the timeout is invalid. The caller must have checked the command's arity.
func BlockTimeout(args [][]byte) (ms int64, errReply resp.Value) {
	return waitDefOf(args).Timeout(args)
}

func (t *table) Undo(args [][]byte, reply resp.Value) (undo [][]byte) {
	cmd := t.lookup(args)
	undoable := cmd != nil && cmd.Waits != nil && cmd.Waits.Undo != nil
	if !undoable || reply.Kind != resp.Array || len(reply.Elems) < 2 {
		return nil
	}
	return cmd.Waits.Undo(args, reply)
}

func (t *table) LatestIDs(c command.Call) (ask command.Call, ok bool) {
	if ask, ok = datatype.LatestIDs(c); ok {
		ask.Spec = t.Lookup(ask.Args)
	}
	return ask, ok
}

// WithLatestIDs returns an XREAD call with each $ replaced by an id. reply is the reply to the call from
// [Table.LatestIDs].
func WithLatestIDs(c command.Call, reply resp.Value) command.Call {
	return datatype.WithLatestIDs(c, reply)
}

// claimWait is how locks and permits are waited for.
var claimWait = &cmddef.Wait{
	Queued: true,
	Parse: func(c *BlockingCall) {
		if q, errReply := parseClaim(c.Args, maxTTL); !errReply.IsError() {
			c.Claim = &q
			c.Keys = q.keys
			c.Shared = q.shared
			c.TTL = q.ttl
			c.Session = q.session
			c.Identity = identity(q.session, q.owner)
		}
	},
	Timeout: func(args [][]byte) (int64, resp.Value) {
		q, errReply := parseClaim(args, maxTTL)
		return waitIfValid(q.wait, errReply)
	},
	Undo: func(args [][]byte, reply resp.Value) [][]byte {
		q, _ := parseClaim(args, maxTTL) // valid, because it was granted
		// The reply is [token, TTL, holds], and the inverse is LOCK.UNDO key token [key ...].
		token := strconv.AppendInt(nil, reply.Elems[0].Int, 10)
		return append([][]byte{[]byte("LOCK.UNDO"), q.keys[0], token}, q.keys[1:]...)
	},
}

// completionWait is how REF.WAITLAST waits.
var completionWait = &cmddef.Wait{
	Queued: true,
	Parse: func(c *BlockingCall) {
		if q, errReply := parseCompletionClaim(c.Args); !errReply.IsError() {
			c.Claim = &q
			c.Keys = [][]byte{q.resource.completions()}
			c.Session = q.session
			c.Identity = identity(q.session, q.process)
		}
	},
	Timeout: func(args [][]byte) (int64, resp.Value) {
		q, errReply := parseCompletionClaim(args)
		return waitIfValid(q.wait, errReply)
	},
	Undo: func(args [][]byte, reply resp.Value) [][]byte {
		// The reply is [modifications, generation, token, payload], and the inverse is REF.UNDO resource token.
		return [][]byte{[]byte("REF.UNDO"), args[1], strconv.AppendInt(nil, reply.Elems[2].Int, 10)}
	},
}

// waitIfValid returns the timeout of a queued call. An invalid one does not block, and gets its error when it runs.
func waitIfValid(ms int64, invalid resp.Value) (int64, resp.Value) {
	if invalid.IsError() {
		ms = -1
	}
	return ms, resp.Value{}
}

func identity(session, owner string) string { return session + "\x00" + owner }

// SessionOf returns the session that a call names, "" for none.
func SessionOf(c command.Call) string {
	switch cmd := DataCommands().(*table).lookup(c.Args); {
	case cmd == nil:
	case cmd.Session != nil:
		return cmd.Session(c.Args)
	case cmd.Waits != nil && cmd.Waits.Queued:
		return ParseBlocking(c).Session
	}
	return ""
}

func (m *machine) Ready(c *BlockingCall) bool {
	_, ok := m.servable(c, nil)
	return ok
}

func (m *machine) Holds(c *BlockingCall) bool {
	return (&view{untracked: m, db: c.DB}).holdsClaim(c)
}

func (m *machine) ErrorReply(c *BlockingCall) (errReply resp.Value) {
	var reply resp.Value
	v := &view{untracked: m, db: c.DB}
	if claim := v.validClaim(c); claim != nil && m.accepts(c.Call) && !v.isForeign(c.Session, c.User()) {
		reply, _ = claim.rejected(v)
	} else {
		reply, _ = m.NoOp(c.Call)
	}
	if reply.IsError() {
		return reply
	}
	return errReply
}

// accepts reports whether the group owns the keys of a call, and no in-place restore rejects it.
func (m *machine) accepts(c command.Call) bool {
	return m.Misrouted([]command.Call{c}) == nil && !m.Fenced(c)
}

// validClaim returns the arguments of a lock, semaphore or REF.WAITLAST call, or nil if they are invalid. A TTL can
// become invalid while the call waits, because [longestTTL] shrinks over time.
func (v *view) validClaim(c *BlockingCall) claimArgs {
	if c.Claim == nil || c.TTL > longestTTL(v) {
		return nil
	}
	return c.Claim.(claimArgs)
}

// holdsClaim reports whether the client of a queued call already holds the requested grant.
func (v *view) holdsClaim(c *BlockingCall) bool {
	claim := v.validClaim(c)
	return claim != nil && claim.holds(v)
}

// servable reports whether a blocked call can complete now, and returns the call to execute. For queued calls
// and XREADGROUP that is the call itself. Other calls are narrowed to their first ready key, because an earlier
// key of another type would cause an error.
func (m *machine) servable(c *BlockingCall, reserved reservedKeys) (execute command.Call, ok bool) {
	if !m.accepts(c.Call) {
		return c.Call, true // it completes with a redirect or ErrRestoring
	}
	v := &view{untracked: m, db: c.DB}
	if c.Queued {
		return c.Call, v.grantable(c, reserved)
	}
	if c.Grouped {
		_, rejected := datatype.XReadGroupNoOp(typeView{v}, c.Args)
		return c.Call, !rejected
	}
	for i, key := range c.Keys {
		if e := v.find(key); e == nil || e.Kind() != c.Kind {
			continue
		}
		if !c.Reads || v.hasNewEntries(c.WithKey(i)) {
			return command.Call{Spec: c.Spec, DB: c.DB, Args: c.WithKey(i), Client: c.Client}, true
		}
	}
	return execute, false
}

// grantable reports whether a blocked lock, semaphore or REF.WAITLAST call can now succeed or fail.
func (v *view) grantable(c *BlockingCall, reserved reservedKeys) bool {
	claim := v.validClaim(c)
	if claim == nil || v.isForeign(c.Session, c.User()) {
		return true // an invalid call completes immediately, with an error
	}
	// A rejection that is not an error means that the grant is unavailable, so the call keeps waiting.
	if rejection, rejected := claim.rejected(v); rejected && !rejection.IsError() {
		return false
	}
	return claim.holds(v) || !reserved.any(c.DB, c.Keys)
}

// reservedKeys are the keys that older queued calls wait for, within the entry being applied. A newer call for
// such a key succeeds only if its client already holds the grant.
type reservedKeys map[dbKey]struct{}

// add reserves the keys that a blocked lock request waits for, so that newer requests cannot overtake it.
func (r *reservedKeys) add(c *BlockingCall) {
	if *r == nil {
		*r = reservedKeys{}
	}
	for _, key := range c.Keys {
		(*r)[dbKey{db: c.DB, key: string(key)}] = struct{}{}
	}
}

// any reports whether any of the keys is reserved.
func (r reservedKeys) any(db int, keys [][]byte) bool {
	return len(r) > 0 && slices.ContainsFunc(keys, func(key []byte) bool {
		_, is := r[dbKey{db: db, key: string(key)}]
		return is
	})
}

// isReserved reports whether an older call waits for any of the keys.
//
// In a log entry, waiters come before ordinary requests, so they have already put their keys into machine.reserved. A
// script is different: the leader runs it on a fork, a private copy of the state, and logs its writes ahead of the
// waiters. To keep it from overtaking them, a fork looks at the leader's wait queues instead.
func (t *txn) isReserved(keys [][]byte) bool {
	m := t.machine()
	if !m.speculative || m.cfg.Queue == nil {
		return m.reserved.any(t.db, keys)
	}
	return slices.ContainsFunc(keys, func(key []byte) bool {
		return slices.ContainsFunc(m.cfg.Queue(t.db, string(key)), func(w QueuedCall) bool {
			return !w.Ending && !t.holdsClaim(&w.Call)
		})
	})
}
