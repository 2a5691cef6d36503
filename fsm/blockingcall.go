package fsm

import (
	"slices"
	"strings"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// BlockingCall is a call of a blocking command with its arguments parsed. It is one of three kinds:
//
//   - A pop call (BLPOP and its like) takes elements. It is served as soon as one of its keys has
//     elements. So does XREADGROUP, which takes entries of a stream for a consumer group.
//   - A reading call (XREAD) changes nothing. So it needs no log entry, and a new entry of a stream
//     serves all calls that wait for it.
//   - A queued call gets a lock, permits of a semaphore, or the right to execute the oldest
//     [completion] of a resource (REF.WAITLAST). It is served only when it can get all of its keys
//     at once, and no older queued call waits for any of these keys.
type BlockingCall struct {
	command.Call
	Keys    [][]byte // the keys that the call waits for; none if its arguments are wrong
	Queued  bool     // a queued call, not a pop call
	Reads   bool     // a reading call
	Grouped bool     // a call of XREADGROUP
	Group   string   // its consumer group: calls of other groups do not compete with it
	Shared  bool     // a queued call for a shared lock: several such calls can be served together
	Session string   // the session that a queued call names, "" for none
	// Identity is the session and the owner name in a queued call. If the same owner calls again
	// for the same keys, for instance through another node, both calls get the same grant.
	Identity string

	claim   claimArgs // nil for a pop call, and if the arguments are wrong
	timeout int64     // only for a queued call: ms, 0 without limit, -1 if the call does not wait
	ttl     int64     // only for a queued call: the time to live that the client wants for its grant, in ms

	kind  kind // the type of value that a pop call takes from
	first int  // only for a pop call: the place of Keys[0] in Args
}

// claimArgs is the parsed arguments of a queued call: a [claim] or a [lastClaim].
type claimArgs interface {
	// holds reports whether the client already has what it asks for.
	holds(v *View) bool
	// refused reports whether the call cannot be granted in the current state, and returns the
	// reply for that case.
	refused(v *View) (refusal resp.Value, refused bool)
}

const (
	lockAcquire = "lock.acquire"
	lockMulti   = "lock.multi"
	semAcquire  = "sem.acquire"
	refWaitLast = "ref.waitlast"
)

// isQueued reports whether calls of a command are queued calls. The name is in lower case.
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
		if q, fault := parseClaim(call.Args, maxTTL); !fault.IsError() {
			c.claim, c.Keys, c.Shared, c.timeout, c.ttl = &q, q.keys, q.shared, q.wait, q.ttl
			c.Session, c.Identity = q.session, identity(q.session, q.owner)
		}
	case refWaitLast:
		c.Queued = true
		if q, fault := parseLastClaim(call.Args); !fault.IsError() {
			c.claim, c.Keys, c.timeout = &q, [][]byte{q.resource.completions()}, q.wait
			c.Session, c.Identity = q.session, identity(q.session, q.process)
		}
	case xread, xreadgroup:
		c.kind = kindStream
		if r, fault := parseStreamRead(call.Args); !fault.IsError() {
			c.Reads, c.Grouped, c.Group = name == xread, name == xreadgroup, string(r.group)
			c.Keys, c.first = r.keys, len(call.Args)-2*len(r.keys)
		}
	default:
		if c.kind = kindList; strings.HasPrefix(name, "bz") {
			c.kind = kindZSet
		}
		first, n := popKeys(name, call.Args)
		c.first, c.Keys = first, call.Args[first:first+n]
	}
	return c
}

func identity(session, owner string) string { return session + "\x00" + owner }

// popKeys returns where in args the keys of a pop call begin, and how many there are. For a
// malformed call the number is 0.
func popKeys(name string, args [][]byte) (first, n int) {
	switch name {
	case "blmpop", "bzmpop": // timeout numkeys key [key ...] where
		if len(args) < 4 {
			return 0, 0
		}
		keys, ok := parseCount(args[2])
		if !ok || keys > int64(len(args)-3) {
			return 0, 0
		}
		return 3, int(keys)
	case "blmove", "brpoplpush": // from to ...
		return 1, min(len(args)-1, 1)
	default: // key [key ...] timeout
		return min(len(args), 1), max(len(args)-2, 0)
	}
}

// SessionOf returns the session that a call names, "" for none.
func SessionOf(c command.Call) string {
	switch name := nameOf(c.Args); {
	case isQueued(name):
		return ParseBlocking(c).Session
	case name == refAcquire:
		if id, fault := refSession(c.Args); !fault.IsError() {
			return id
		}
	}
	return ""
}

// Ready reports whether a call could be answered now, with a result or with an error, if there were
// no older waiters. The caller holds off Apply.
func (m *Machine) Ready(c *BlockingCall) bool {
	_, ok := m.servable(c, nil)
	return ok
}

// Holds reports whether the client of a queued call already has what it asks for. Then the call is
// answered at once, even if older calls wait. The caller holds off Apply.
func (m *Machine) Holds(c *BlockingCall) bool {
	v := &View{m: m, db: c.DB}
	return c.valid(v) && c.claim.holds(v)
}

// Fault returns the error that a call would get if it was executed now. If it would get none, the
// result is the zero Value. The caller holds off Apply.
func (m *Machine) Fault(c *BlockingCall) (fault resp.Value) {
	var reply resp.Value
	if v := (&View{m: m, db: c.DB}); c.valid(v) {
		reply, _ = c.claim.refused(v)
	} else {
		reply, _ = m.Refuse(c.Call)
	}
	if reply.IsError() {
		return reply
	}
	return fault
}

// valid reports whether c is a queued call whose arguments are right. The time to live in the
// arguments can become too long while the call waits, because [longestTTL] decreases as time
// passes.
func (c *BlockingCall) valid(v *View) bool { return c.claim != nil && c.ttl <= longestTTL(v) }

// servable reports whether a call can be answered now, and returns the call to execute for it. For
// a queued call and for XREADGROUP this is the call itself. For another call it is a call with a single
// key, the first one from which it can take elements. The keys before this one are left out, because a key that
// holds another type would cause an error.
func (m *Machine) servable(c *BlockingCall, reserved reservedKeys) (execute command.Call, ok bool) {
	if m.Lacks([]command.Call{c.Call}) != nil || m.Fenced(c.Call) {
		return c.Call, true
	}
	v := &View{m: m, db: c.DB}
	if c.Queued {
		return c.Call, c.grantable(v, reserved)
	}
	if c.Grouped {
		_, refused := xreadgroupRefuse(v, c.Args)
		return c.Call, !refused
	}
	for i, key := range c.Keys {
		if e := v.find(key); e != nil && e.kind() == c.kind && (!c.Reads || v.hasNews(c.withKey(i))) {
			return command.Call{Spec: c.Spec, DB: c.DB, Args: c.withKey(i), Client: c.Client}, true
		}
	}
	return execute, false
}

// grantable reports whether a queued call can be answered now, with a grant or with an error.
func (c *BlockingCall) grantable(v *View, reserved reservedKeys) bool {
	if !c.valid(v) {
		return true // with an error
	}
	if refusal, refused := c.claim.refused(v); refused && !refusal.IsError() {
		return false
	}
	return c.claim.holds(v) || !reserved.any(c.DB, c.Keys)
}

// withKey returns the arguments of a pop call with Keys[i] as its only key.
func (c *BlockingCall) withKey(i int) [][]byte {
	if len(c.Keys) == 1 {
		return c.Args
	}
	args := slices.Clone(c.Args[:c.first])
	if c.Reads { // behind the keys are as many ids
		return append(args, c.Keys[i], c.Args[c.first+len(c.Keys)+i])
	}
	if c.first == 3 { // BLMPOP and BZMPOP: args[2] is the number of keys
		args[2] = []byte("1")
	}
	args = append(args, c.Keys[i])
	return append(args, c.Args[c.first+len(c.Keys):]...)
}

// reservedKeys are the keys for which older queued calls wait in the entry that is being applied. A
// younger call for such a key is granted only if its client already holds what it asks for.
type reservedKeys map[dbKey]struct{}

// add reserves the keys of a queued call.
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

// nameOf returns the name of the command that is called, in lower case.
func nameOf(args [][]byte) string {
	if len(args) == 0 || len(args[0]) > maxName {
		return ""
	}
	return string(appendLower(nil, args[0]))
}
