package fsm

import (
	"slices"
	"strings"

	"phonond/fsm/object"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// BlockingCall is a parsed call of a blocking command. There are three kinds:
//
//   - A pop call (BLPOP and similar) removes elements, and is served as soon as one of its keys has
//     any. XREADGROUP counts as a pop call: it consumes stream entries for a consumer group.
//   - A read call (XREAD) changes nothing. It needs no log entry, and one new stream entry serves all
//     calls that wait for it.
//   - A queued call acquires a lock, semaphore permits, or the right to execute a resource's oldest
//     [completion] (REF.WAITLAST). It is served only when all of its keys are available, and no older
//     queued call waits for any of them.
type BlockingCall struct {
	command.Call
	Keys    [][]byte // the keys that the call waits for; empty if its arguments are invalid
	Queued  bool     // the call is a LOCK, SEM or REF.WAITLAST acquisition, served in FIFO order
	Reads   bool     // the call is an XREAD, which changes nothing
	Grouped bool     // the call is an XREADGROUP
	Group   string   // consumer group of XREADGROUP; calls of different groups do not compete
	Shared  bool     // the call requests a shared lock; several such calls can be served together
	Session string   // the SESSION option of a lock, semaphore or REF.WAITLAST call, or ""
	// Identity is the session and owner name of a queued call. Calls with the same identity and keys get the
	// same grant, even if they arrive through different nodes.
	Identity string

	claim   any   // the [claimArgs] of a lock, semaphore or REF.WAITLAST call; nil if invalid
	timeout int64 // WAIT option in ms; 0 blocks forever, -1 does not block
	ttl     int64 // requested TTL of the lock or permits, in ms

	kind  object.Kind // for BLPOP and similar commands: the type of value to pop from
	first int         // index of a pop call's first key in Args
}

// claimArgs holds the parsed arguments of a lock, semaphore or REF.WAITLAST call.
type claimArgs interface {
	// holds reports whether the client already holds the requested grant.
	holds(v *view) bool
	// rejected reports whether the call cannot be granted in the current state, and if so returns its reply.
	rejected(v *view) (rejection resp.Value, rejected bool)
}

const (
	lockAcquire = "lock.acquire"
	lockMulti   = "lock.multi"
	semAcquire  = "sem.acquire"
	refWaitLast = "ref.waitlast"
)

// isQueued reports whether a command (in lower case) acquires a grant in FIFO order, as LOCK.ACQUIRE does.
func isQueued(name string) bool {
	switch name {
	case lockAcquire, lockMulti, semAcquire, refWaitLast:
		return true
	}
	return false
}

// ParseBlocking parses a call of a blocking command.
func ParseBlocking(call command.Call) *BlockingCall {
	c := &BlockingCall{Call: call, timeout: -1}
	switch name := nameOf(call.Args); name {
	case lockAcquire, lockMulti, semAcquire:
		c.Queued = true
		if q, errReply := parseClaim(call.Args, maxTTL); !errReply.IsError() {
			c.claim, c.Keys, c.Shared, c.timeout, c.ttl = &q, q.keys, q.shared, q.wait, q.ttl
			c.Session, c.Identity = q.session, identity(q.session, q.owner)
		}
	case refWaitLast:
		c.Queued = true
		if q, errReply := parseCompletionClaim(call.Args); !errReply.IsError() {
			c.claim, c.Keys, c.timeout = &q, [][]byte{q.resource.completions()}, q.wait
			c.Session, c.Identity = q.session, identity(q.session, q.process)
		}
	case xread, xreadgroup:
		c.kind = object.KindStream
		if r, errReply := parseStreamRead(call.Args); !errReply.IsError() {
			c.Reads, c.Grouped, c.Group = name == xread, name == xreadgroup, string(r.group)
			c.Keys, c.first = r.keys, len(call.Args)-2*len(r.keys)
		}
	default:
		if c.kind = object.KindList; strings.HasPrefix(name, "bz") {
			c.kind = object.KindZSet
		}
		first, n := popKeys(name, call.Args)
		c.first, c.Keys = first, call.Args[first:first+n]
	}
	return c
}

func identity(session, owner string) string { return session + "\x00" + owner }

// popKeys returns the index of a pop call's first key in args, and the number of keys, which is 0 for a
// malformed call.
func popKeys(name string, args [][]byte) (first, n int) {
	switch name {
	case "blmpop", "bzmpop": // arguments: timeout numkeys key [key ...] where
		if len(args) < 4 {
			return 0, 0
		}
		keys, ok := parseCount(args[2])
		if !ok || keys > int64(len(args)-3) {
			return 0, 0
		}
		return 3, int(keys)
	case "blmove", "brpoplpush": // arguments: source destination ...
		return 1, min(len(args)-1, 1)
	default: // arguments: key [key ...] timeout
		return min(len(args), 1), max(len(args)-2, 0)
	}
}

// SessionOf returns the session that a call names, "" for none.
func SessionOf(c command.Call) string {
	switch name := nameOf(c.Args); {
	case isQueued(name):
		return ParseBlocking(c).Session
	case name == refAcquire:
		if id, errReply := refSession(c.Args); !errReply.IsError() {
			return id
		}
	case name == refClaim:
		if q, errReply := parseJobClaim(c.Args); !errReply.IsError() {
			return q.session
		}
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
	if claim := v.validClaim(c); claim != nil && m.Misrouted([]command.Call{c.Call}) == nil && !m.Fenced(c.Call) {
		reply, _ = claim.rejected(v)
	} else {
		reply, _ = m.NoOp(c.Call)
	}
	if reply.IsError() {
		return reply
	}
	return errReply
}

// validClaim returns the arguments of a lock, semaphore or REF.WAITLAST call, or nil if they are invalid. A TTL can
// become invalid while the call waits, because [longestTTL] shrinks over time.
func (v *view) validClaim(c *BlockingCall) claimArgs {
	if c.claim == nil || c.ttl > longestTTL(v) {
		return nil
	}
	return c.claim.(claimArgs)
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
	if m.Misrouted([]command.Call{c.Call}) != nil || m.Fenced(c.Call) {
		return c.Call, true
	}
	v := &view{untracked: m, db: c.DB}
	if c.Queued {
		return c.Call, v.grantable(c, reserved)
	}
	if c.Grouped {
		_, rejected := xreadgroupNoOp(v, c.Args)
		return c.Call, !rejected
	}
	for i, key := range c.Keys {
		if e := v.find(key); e != nil && e.Kind() == c.kind && (!c.Reads || v.hasNewEntries(c.withKey(i))) {
			return command.Call{Spec: c.Spec, DB: c.DB, Args: c.withKey(i), Client: c.Client}, true
		}
	}
	return execute, false
}

// grantable reports whether a blocked lock, semaphore or REF.WAITLAST call can now succeed or fail.
func (v *view) grantable(c *BlockingCall, reserved reservedKeys) bool {
	claim := v.validClaim(c)
	if claim == nil {
		return true // an invalid call completes immediately, with an error
	}
	if rejection, rejected := claim.rejected(v); rejected && !rejection.IsError() {
		return false
	}
	return claim.holds(v) || !reserved.any(c.DB, c.Keys)
}

// withKey returns the arguments of a pop call with Keys[i] as its only key.
func (c *BlockingCall) withKey(i int) [][]byte {
	if len(c.Keys) == 1 {
		return c.Args
	}
	args := slices.Clone(c.Args[:c.first])
	if c.Reads { // the keys are followed by one id each
		return append(args, c.Keys[i], c.Args[c.first+len(c.Keys)+i])
	}
	if c.first == 3 { // BLMPOP and BZMPOP: args[2] is the number of keys
		args[2] = []byte("1")
	}
	args = append(args, c.Keys[i])
	return append(args, c.Args[c.first+len(c.Keys):]...)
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
		(*r)[dbKey{c.DB, string(key)}] = struct{}{}
	}
}

// any reports whether any of the keys is reserved.
func (r reservedKeys) any(db int, keys [][]byte) bool {
	return len(r) > 0 && slices.ContainsFunc(keys, func(key []byte) bool {
		_, is := r[dbKey{db, string(key)}]
		return is
	})
}

// isReserved reports whether an older call waits for any of the keys. An entry carries such waiters ahead of its
// requests, but behind the effects of forks. So a fork consults the leader's queues, and a call that they turn away
// leaves no effect.
func (t *txn) isReserved(keys [][]byte) bool {
	m := t.machine()
	if !m.speculative || m.cfg.Queue == nil {
		return m.reserved.any(t.db, keys)
	}
	return slices.ContainsFunc(keys, func(key []byte) bool {
		return slices.ContainsFunc(m.cfg.Queue(t.db, string(key)), func(w QueuedCall) bool { return !t.holdsClaim(&w.Call) })
	})
}

// nameOf returns the command name in args, in lower case.
func nameOf(args [][]byte) string {
	if len(args) == 0 || len(args[0]) > maxName {
		return ""
	}
	return string(appendLower(nil, args[0]))
}
