package fsm

import (
	"math"

	"phonond/fsm/errtext"
	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/holder"
	"phonond/fsm/internal/numeric"
	"phonond/redisproto/resp"
)

const (
	maxMeta      = 4096          // maximum length of META, in bytes
	maxClaimKeys = 1000          // maximum number of keys in LOCK.MULTI
	maxLimit     = math.MaxInt32 // maximum number of permits of a semaphore
)

// claim holds the parsed arguments of LOCK.ACQUIRE, LOCK.MULTI and SEM.ACQUIRE.
type claim struct {
	keys           [][]byte
	owner          string
	ttl            int64 // TTL of the grant in ms; 0 if it ends only with the session
	delay          int64 // lock delay in ms (see [lock]); -1 if not given
	wait           int64 // WAIT timeout in ms; 0 blocks forever, -1 does not block
	shared         bool
	reentrant      bool
	session        string
	meta           *string
	semaphore      bool
	limit, permits int64 // LIMIT (0 if not given) and PERMITS of SEM.ACQUIRE
}

// claimCmd implements LOCK.ACQUIRE, LOCK.MULTI and SEM.ACQUIRE.
func claimCmd(t *txn, args [][]byte) resp.Value {
	q, errReply := parseClaim(args, longestTTL(&t.view))
	if errReply.IsError() {
		return errReply
	}
	return q.grant(t)
}

// claimNoOp replies to a lock or semaphore request that is invalid or cannot be granted.
func claimNoOp(v *view, args [][]byte) (resp.Value, bool) {
	q, errReply := parseClaim(args, longestTTL(v))
	if errReply.IsError() {
		return errReply, true
	}
	return q.rejected(v)
}

// parseClaim parses a lock or semaphore request. longest is the maximum TTL in ms: see [longestTTL].
//
//	LOCK.ACQUIRE key owner milliseconds [option ...]
//	LOCK.MULTI numkeys key [key ...] owner milliseconds [option ...]
//	SEM.ACQUIRE key owner milliseconds [option ...]
func parseClaim(args [][]byte, longest int64) (q claim, errReply resp.Value) {
	q = claim{delay: -1, wait: -1, permits: 1}
	rest := args[1:]
	q.semaphore = cmdarg.Is(args[0], "SEM.ACQUIRE")
	n := int64(1)
	if cmdarg.Is(args[0], "LOCK.MULTI") {
		var ok bool
		n, ok = cmdarg.ParseCount(rest[0])
		if !ok || n < 1 || n > maxClaimKeys {
			return q, errtext.NumKeys(maxClaimKeys)
		}
		rest = rest[1:]
	}
	if int64(len(rest)) < n+2 {
		return q, resp.ErrSyntax
	}
	q.keys = rest[:n]
	q.owner = string(rest[n])
	rest = rest[n+1:]

	// rest[0] is the TTL. It is parsed after the options, because 0 is valid only with SESSION.
	for i := 1; i < len(rest); i++ {
		switch a := rest[i]; {
		case cmdarg.Is(a, "SHARED") && !q.semaphore:
			q.shared = true
		case cmdarg.Is(a, "REENTRANT") && !q.semaphore:
			q.reentrant = true
		case i+1 == len(rest):
			return q, resp.ErrSyntax
		default:
			i++
			if errReply := q.option(a, rest[i]); errReply.IsError() {
				return q, errReply
			}
		}
	}
	q.ttl, errReply = parseLockTTL(rest[0], longest, q.session != "")
	return q, errReply
}

// option parses an option that has an argument.
func (q *claim) option(name, arg []byte) (errReply resp.Value) {
	number := func(low, high int64) (n int64, ok bool) {
		n, ok = numeric.ParseInt(arg)
		return n, ok && n >= low && n <= high
	}
	ok := true
	switch {
	case cmdarg.Is(name, "DELAY") && !q.semaphore:
		q.delay, ok = number(0, math.MaxInt64/2)
		if !ok {
			return errtext.Delay
		}
	case cmdarg.Is(name, "WAIT"):
		q.wait, ok = number(0, math.MaxInt64/2)
		if !ok {
			return errtext.Delay
		}
	case cmdarg.Is(name, "LIMIT") && q.semaphore:
		q.limit, ok = number(1, maxLimit)
		if !ok {
			return errtext.Limit(maxLimit)
		}
	case cmdarg.Is(name, "PERMITS") && q.semaphore:
		q.permits, ok = number(1, maxLimit)
		if !ok {
			return errtext.Limit(maxLimit)
		}
	case cmdarg.Is(name, "SESSION"):
		q.session = string(arg)
	case cmdarg.Is(name, "META"):
		if len(arg) > maxMeta {
			return errtext.Meta(maxMeta)
		}
		meta := string(arg)
		q.meta = &meta
	default:
		return resp.ErrSyntax
	}
	return errReply
}

// maxTTL limits the sum of the current time and a lock's TTL, in ms, so that no deadline overflows: see
// [longestTTL].
const maxTTL = math.MaxInt64 / 2

// longestTTL returns the longest TTL that a lock can have now, in ms.
func longestTTL(v *view) int64 { return maxTTL - max(v.now(), v.wallNow()) }

// parseLockTTL parses a lock's TTL in ms. 0 means no expiry, and is valid only if unlimited is true.
func parseLockTTL(arg []byte, longest int64, unlimited bool) (ms int64, errReply resp.Value) {
	ms, ok := numeric.ParseInt(arg)
	switch {
	case !ok:
		return 0, resp.ErrNotInteger
	case ms == 0 && unlimited:
		return 0, errReply
	case ms <= 0 || ms > longest:
		return 0, errtext.LockTTL
	}
	return ms, errReply
}

// holds reports whether the owner already has a grant on all keys, in the call's session.
func (q *claim) holds(v *view) bool {
	for _, key := range q.keys {
		if l, _, _ := v.lockAt(key); l.holders.ByOwner(q.owner, q.session) == nil {
			return false
		}
	}
	return true
}

// rejected reports whether the acquire request must be rejected in the current state, and returns the reply.
func (q *claim) rejected(v *view) (rejection resp.Value, rejected bool) {
	if q.session != "" && v.session(q.session) == nil {
		return errtext.NoSession, true
	}
	held := 0
	for _, key := range q.keys {
		_, own, rejection, rejected := q.check(v, key)
		if rejected && (rejection.IsError() || len(q.keys) == 1) {
			return rejection, true
		}
		if rejected {
			return resp.NullArray, true
		}
		if own != nil {
			held++
		}
	}
	if held > 0 && held < len(q.keys) {
		return errtext.PartlyHeld, true
	}
	return rejection, false
}

// check tests whether the request can be granted on one key. own is the owner's existing grant there, or nil.
//
// l is the lock record to which the grant would be added. A rejection is the nil reply if the key is merely busy, and
// otherwise an error.
func (q *claim) check(v *view, key []byte) (l lock, own *holder.Holder, rejection resp.Value, rejected bool) {
	l, found, ok := v.lockAt(key)
	own = l.holders.ByOwner(q.owner, q.session)
	switch {
	case !ok:
		return l, own, resp.ErrWrongType, true
	case found && q.semaphore != l.isSemaphore():
		if q.semaphore {
			return l, own, errtext.IsLock, true
		}
		return l, own, errtext.IsSemaphore, true
	case q.semaphore:
		rejection, rejected = q.checkSemaphore(v, &l, own, found)
		return l, own, rejection, rejected
	case !found:
		l.mode = exclusive
		if q.shared {
			l.mode = shared
		}
	case own != nil && l.mode == shared && !q.shared:
		return l, own, errtext.Upgrade, true
	case own != nil:
		if q.reentrant && own.Holds == math.MaxInt64 {
			return l, own, errtext.HoldCount, true
		}
	case l.mode != shared || !q.shared || l.holders.Len() == 0:
		// Another owner holds the lock, or the lock's delay is not over.
		return l, own, resp.NullArray, true
	case l.holders.Len() >= maxHolders:
		return l, own, errtext.TooManyHolders(maxHolders), true
	}
	return l, own, rejection, false
}

// grant gives the owner the requested locks or permits. If the owner already holds them, it gets the same
// fencing token again.
func (q *claim) grant(t *txn) resp.Value {
	if rejection, rejected := q.rejected(&t.view); rejected {
		return rejection
	}
	if !q.holds(&t.view) && t.isReserved(q.keys) {
		return resp.NullArray // older waiters have priority
	}

	var h *holder.Holder
	token := uint64(0) // all keys of the call get the same fencing token
	for _, key := range q.keys {
		l, own, _, _ := q.check(&t.view, key)
		l.delay = max(l.delay, q.delay)
		if own != nil {
			h = q.regrant(t, key, l, own)
			continue
		}
		if token == 0 {
			token = t.newToken()
		}
		h = q.newHolder(t, token)
		l.holders.Add(h)
		t.putLock(key, l)
		t.addLockEvent(lockGranted, key, h, "")
	}
	return resp.List(resp.Int64(int64(h.Token)), resp.Int64(remaining(&t.view, h.Until)), resp.Int64(h.Holds))
}

// newHolder returns the owner's first grant on a key.
func (q *claim) newHolder(t *txn, token uint64) *holder.Holder {
	h := &holder.Holder{
		Owner:  q.owner,
		Token:  token,
		Holds:  q.permits,
		Since:  t.now(),
		Labels: holder.LabelsOf(q.session, t.client),
	}
	if q.ttl > 0 {
		h.Until = t.now() + q.ttl
	}
	if q.meta != nil {
		h.SetMeta(*q.meta)
	}
	return h
}

// regrant refreshes the owner's existing grant on a key (own). Its fencing token is unchanged.
func (q *claim) regrant(t *txn, key []byte, l lock, own *holder.Holder) *holder.Holder {
	// SHARED downgrades the owner's exclusive lock. SHARED REENTRANT does not, because the earlier exclusive
	// hold remains in effect.
	if q.shared && !q.reentrant {
		l.mode = shared
	}
	h := l.holders.Edit(own, func(h *holder.Holder) {
		h.Repeats++
		if q.reentrant {
			h.Holds++
		}
		switch {
		case q.ttl == 0:
			h.Until = 0
		case h.Until != 0:
			h.Until = max(h.Until, t.now()+q.ttl)
		}
		if q.meta != nil {
			h.SetMeta(*q.meta)
		}
		if t.client != "" {
			h.SetClient(t.client)
		}
	})
	t.putLock(key, l)
	return h
}

// remaining returns the ms left until a cluster clock time, or -1 if until is 0 (never).
func remaining(v *view, until int64) int64 {
	if until == 0 {
		return -1
	}
	return until - v.now()
}

// checkSemaphore is [claim.check] for semaphores. A new owner is admitted if enough permits are free. If the
// semaphore was not found, l is initialized from the request.
//
// Each request is judged by its own LIMIT, so that a rolling deployment can change it. That of SEM.LIMIT prevails.
func (q *claim) checkSemaphore(v *view, l *lock, own *holder.Holder, found bool) (rejection resp.Value, rejected bool) {
	if !found {
		if q.limit == 0 {
			return errtext.NoSemaphore, true
		}
		l.mode = semaphore
		l.limit = q.limit
	}
	if q.limit != 0 && q.limit != l.limit {
		if v.legacyFixedLimit() {
			return errtext.OtherLimit(l.limit, q.limit), true
		}
		if !l.permanent {
			l.limit = q.limit
		}
	}
	switch {
	case own != nil && own.Holds != q.permits:
		return errtext.OtherPermits, true
	case own != nil:
		return rejection, false
	case q.permits > l.limit:
		return errtext.OverLimit(l.limit), true
	case q.permits > l.limit-l.inUse():
		return resp.NullArray, true
	case l.holders.Len() >= maxHolders:
		return errtext.TooManyHolders(maxHolders), true
	}
	return rejection, false
}

// inUse returns the number of permits that are held.
func (l *lock) inUse() int64 { return l.holders.Totals().Holds }

// semLimitCmd implements SEM.LIMIT key limit.
func semLimitCmd(t *txn, args [][]byte) resp.Value {
	limit, ok := numeric.ParseInt(args[2])
	if !ok || limit < 0 || limit > math.MaxInt32 {
		return errtext.Limit(maxLimit)
	}
	l, found, ok := t.lockAt(args[1])
	switch {
	case !ok:
		return resp.ErrWrongType
	case found && !l.isSemaphore():
		return errtext.IsLock
	case limit == 0 && !found:
		return resp.Int(1)
	case limit == 0:
		l.permanent = false
		if l.holders.Len() == 0 {
			t.delete(args[1])
			return resp.Int(1)
		}
	default:
		l.mode = semaphore
		l.limit = limit
		l.permanent = true
	}
	t.putLock(args[1], l)
	return resp.Int(1)
}
