package fsm

import (
	"strconv"

	"phonond/fsm/errtext"
	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/holder"
	"phonond/fsm/internal/numeric"
	"phonond/redisproto/resp"
)

// QueuedCall is a blocked call in the wait queue of a key.
type QueuedCall struct {
	Call BlockingCall
	Age  int64 // ms since the client sent the call
	// Ending is set if the client has stopped waiting, or its session has ended. Such a call holds up no other.
	Ending bool
}

// wants returns a waiter's owner, its session, and a description of the grant that it requests.
func (w QueuedCall) wants() (owner, session, what string) {
	switch q := w.Call.Claim.(type) {
	case *claim:
		switch {
		case q.semaphore:
			what = strconv.FormatInt(q.permits, 10) + " permits"
		case q.shared:
			what = shared.String()
		default:
			what = exclusive.String()
		}
		return q.owner, q.session, what
	case *completionClaim:
		return q.process, q.session, completions.String()
	}
	return "", "", exclusive.String()
}

// lockPairs returns the reply fields common to LOCK.INFO and LOCK.LIST. e is the record of the lock's key.
func (v *view) lockPairs(e *record, l lock) []resp.Value {
	holders := []resp.Value{}
	for h := range l.holders.All {
		holders = v.appendElem(holders, v.holderPairs(h))
	}
	return v.lockPairsWith(e, l, holders)
}

func (v *view) lockPairsWith(e *record, l lock, holders []resp.Value) []resp.Value {
	return []resp.Value{
		resp.Str("mode"), resp.Str(l.mode.String()),
		resp.Str("native"), resp.Flag(e.lock() != nil),
		resp.Str("delay-ms"), resp.Int64(l.delay),
		resp.Str("limit"), resp.Int64(l.limit),
		resp.Str("free-in-ms"), resp.Int64(remaining(v, v.deadline(e))),
		resp.Str("holders"), resp.List(holders...),
	}
}

func (v *view) holderPairs(h *holder.Holder) resp.Value {
	return resp.Pairs(
		resp.Str("owner"), resp.Str(h.Owner),
		resp.Str("token"), resp.Int64(int64(h.Token)),
		resp.Str("holds"), resp.Int64(h.Holds),
		resp.Str("session"), resp.Str(h.Session()),
		resp.Str("client"), resp.Str(h.Client()),
		resp.Str("meta"), resp.Str(h.Meta()),
		resp.Str("held-ms"), resp.Int64(v.heldFor(h)),
		resp.Str("expires-in-ms"), resp.Int64(remaining(v, h.Until)),
		resp.Str("renewals"), resp.Int64(h.Renewals),
	)
}

// heldFor returns the age of a grant in ms, or -1 if unknown.
func (v *view) heldFor(h *holder.Holder) int64 {
	if h.Since == 0 {
		return -1
	}
	return v.now() - h.Since
}

// infoCmd implements LOCK.INFO and SEM.INFO.
//
//	LOCK.INFO key
//	SEM.INFO key
func infoCmd(v *view, args [][]byte) resp.Value {
	l, found, ok := v.lockAt(args[1])
	switch {
	case !ok:
		return resp.ErrWrongType
	case !found:
		return resp.Null
	}
	pairs := v.lockPairs(v.find(args[1]), l)
	return resp.Pairs(append(pairs, resp.Str("queue"), v.queue(args[1]))...)
}

// queue describes the waiters of a key. Inside a log entry it returns nil, because logged replies must be
// deterministic and only the leader tracks waiters.
func (v *view) queue(key []byte) resp.Value {
	if v.tx != nil || v.machine().cfg.Queue == nil {
		return resp.NullArray
	}
	return v.describeQueue(v.machine().cfg.Queue(v.db, string(key)))
}

func (v *view) describeQueue(queue []QueuedCall) resp.Value {
	var list []resp.Value
	for _, w := range queue {
		owner, session, wants := w.wants()
		list = v.appendElem(list, resp.Pairs(
			resp.Str("owner"), resp.Str(owner),
			resp.Str("mode"), resp.Str(wants),
			resp.Str("age-ms"), resp.Int64(w.Age),
			resp.Str("client"), resp.Str(w.Call.Sender()),
			resp.Str("session"), resp.Str(session),
		))
	}
	return resp.List(list...)
}

// lockFilter holds the options of LOCK.LIST.
type lockFilter struct {
	cmdarg.ScanOptions
	older int64 // minimum age in ms (OLDER); -1 if not given
	noTTL bool
	named bool // MATCH was given, even if the pattern is *
}

func parseLockFilter(args [][]byte) (f lockFilter, errReply resp.Value) {
	f.older = -1
	var rest [][]byte
	for i := 0; i < len(args); i++ {
		switch a := args[i]; {
		case cmdarg.Is(a, "NOTTL"):
			f.noTTL = true
		case cmdarg.Is(a, "MATCH") && i+1 < len(args):
			f.named = true
			i++
			rest = append(rest, a, args[i])
		case cmdarg.Is(a, "OLDER") && i+1 < len(args):
			i++
			n, ok := numeric.ParseInt(args[i])
			if !ok || n < 0 {
				return f, errtext.Older
			}
			f.older = n
		default:
			rest = append(rest, a)
		}
	}
	f.ScanOptions, errReply = cmdarg.ParseScanOptions(rest, false)
	return f, errReply
}

// listed reports whether LOCK.LIST shows a key that was found by [view.eachLock].
func (f *lockFilter) listed(v *view, e *record, l *lock) bool {
	switch {
	case !e.IsString(),
		e.lock() == nil && e.StrLen() > maxMeta, // a string this long is data, not a lock owner's name
		f.noTTL && e.expiry() != 0:
		return false
	case f.older < 0:
		return true
	}
	for h := range l.holders.All {
		if v.heldFor(h) >= f.older {
			return true
		}
	}
	return false
}

// eachLock calls f for a page of about count locks, starting at cursor, and returns the next cursor, or 0 at
// the end. With allKeys it visits all keys, because clients may use every string as a lock.
func (v *view) eachLock(cursor uint64, count int, allKeys bool, f func(name string, e record)) (next uint64) {
	d := &v.machine().ks[v.db]
	visit := func(name string, e record) {
		v.examine(name)
		if !v.expired(&e) {
			f(name, e)
		}
	}
	if allKeys {
		return d.keys.Scan(cursor, count, visit)
	}
	return d.locks.scan(d.keys, cursor, count, visit)
}

// lockListCmd implements LOCK.LIST. The cursor works like that of SCAN.
//
//	LOCK.LIST cursor [MATCH pattern] [COUNT count] [OLDER milliseconds] [NOTTL]
func lockListCmd(v *view, args [][]byte) resp.Value {
	cursor, ok := cmdarg.ParseCursor(args[1])
	if !ok {
		return resp.ErrInvalidCursor
	}
	f, errReply := parseLockFilter(args[2:])
	if errReply.IsError() {
		return errReply
	}
	var list []resp.Value
	next := v.eachLock(cursor, f.Count, f.named, func(name string, e record) {
		if !f.Matches(name) {
			return
		}
		if l, ok := v.lockIn(&e); ok && f.listed(v, &e, &l) {
			pairs := append([]resp.Value{resp.Str("key"), resp.Str(name)}, v.lockPairs(&e, l)...)
			list = v.appendElem(list, resp.Pairs(append(pairs, resp.Str("queue"), v.queue([]byte(name)))...))
		}
	})
	return cmdarg.ScanReply(next, list)
}
