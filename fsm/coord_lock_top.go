package fsm

import (
	"cmp"
	"math"
	"slices"
	"strings"

	"phonond/fsm/internal/cmdarg"
	"phonond/redisproto/glob"
	"phonond/redisproto/resp"
)

// clientFilter selects the holders and waiters of a client. The zero value selects all.
type clientFilter struct {
	Text string
	// Exact requires Text to be the whole owner, session id, address or connection name, instead of a part.
	Exact bool
}

// matches reports whether the filter selects a client. sender is its address and connection name.
func (f clientFilter) matches(owner, session, sender string) bool {
	if !f.Exact {
		return strings.Contains(owner, f.Text) || strings.Contains(session, f.Text) || strings.Contains(sender, f.Text)
	}
	if owner == f.Text || session == f.Text || sender == f.Text {
		return true
	}
	if len(sender) <= len(f.Text) {
		return false
	}
	addr, name, _ := strings.Cut(sender, " ")
	return addr == f.Text || name == f.Text
}

func (f clientFilter) matchesWaiter(w QueuedCall) bool {
	owner, session, _ := w.wants()
	return f.matches(owner, session, w.Call.Sender())
}

// topQuery holds the arguments of FOREMOST.
type topQuery struct {
	count   int
	client  clientFilter
	key     []byte                // if not nil, only this lock
	clients int                   // the most holders, and the most waiters, to describe per lock
	among   func(key string) bool // selects the locks to rank
}

// parseTopQuery parses FOREMOST HELD|WAITED|WANTED count [client [clients [EXACT|PART [key]]]].
func parseTopQuery(args [][]byte) (q topQuery, ok bool) {
	count, ok := cmdarg.ParseCount(args[2])
	clients := int64(math.MaxInt32)
	if len(args) > 3 {
		q.client.Text = string(args[3])
	}
	if len(args) > 4 && ok {
		clients, ok = cmdarg.ParseCount(args[4])
	}
	q.client.Exact = len(args) > 5 && cmdarg.Is(args[5], "EXACT")
	if len(args) > 6 {
		q.key = args[6]
	}
	q.count = int(min(count, math.MaxInt32))
	q.clients = int(min(clients, math.MaxInt32))
	return q, ok
}

// topLocksCmd implements the internal command FOREMOST, which returns the top n locks by hold time (HELD),
// longest wait (WAITED) or number of waiters (WANTED). Each lock includes its rank, so that results from
// several groups can be merged.
func topLocksCmd(v *view, args [][]byte) resp.Value {
	return v.topLocks(args, func(string) bool { return true })
}

// topLocksAmongCmd implements the internal command FOREMOST.AMONG.
//
//	FOREMOST.AMONG numpatterns [pattern ...] HELD|WAITED|WANTED count [option ...]
func topLocksAmongCmd(v *view, args [][]byte) resp.Value {
	n, ok := cmdarg.ParseCount(args[1])
	if !ok || n > int64(len(args)-4) {
		return resp.ErrSyntax
	}
	var patterns glob.List
	for _, pattern := range args[2 : 2+n] {
		patterns = append(patterns, glob.Compile(string(pattern)))
	}
	return v.topLocks(args[1+n:], func(key string) bool {
		v.examine(key)
		return patterns.Match(key)
	})
}

// topLocks ranks the locks that among selects. args are those of FOREMOST, except that the first is ignored.
func (v *view) topLocks(args [][]byte, among func(key string) bool) resp.Value {
	q, ok := parseTopQuery(args)
	if !ok {
		return resp.ErrNotInteger
	}
	q.among = among
	v = v.current()
	var top []ranked
	switch {
	case q.key != nil:
		top = v.onlyLock(string(q.key))
	case cmdarg.Is(args[1], "HELD"):
		top = v.longestHeld(q)
	default:
		top = v.mostContended(q, cmdarg.Is(args[1], "WAITED"))
	}
	list := []resp.Value{}
	for _, r := range top {
		list = v.appendElem(list, v.describeTop(r, q))
	}
	return resp.List(list...)
}

// onlyLock returns a ranking with just this key if it is a lock, or if clients wait for it as for one.
func (v *view) onlyLock(key string) []ranked {
	e := v.find([]byte(key))
	if lockRank(key, e) != 0 || (mayBeAwaited(e) && v.hasWaiters(key)) {
		return []ranked{{name: key}}
	}
	return nil
}

// mayBeAwaited reports whether the waiters of a key wait for a lock. Any string blocks an acquisition, whatever its
// name. A missing key has a queue if its first waiter is a LOCK.MULTI that still needs another key.
func mayBeAwaited(e *record) bool { return e == nil || e.IsString() }

func (v *view) hasWaiters(key string) bool {
	queue := v.machine().cfg.Queue
	return queue != nil && len(queue(v.db, key)) > 0
}

// longestHeld returns the locks that have been held longest, among those that q's client holds or waits for. The lowest
// rank comes first, so a result's rank is its negated age.
func (v *view) longestHeld(q topQuery) (top []ranked) {
	awaited := map[string]bool{}
	var unranked []ranked // the index lacks strings that are not named *.lock, but their waiters show them to be locks
	for _, k := range v.machine().contendedLocks() {
		if k.DB != v.db || !q.among(k.Key) {
			continue
		}
		awaited[k.Key] = q.client.Text != "" && slices.ContainsFunc(v.machine().cfg.Queue(k.DB, k.Key), q.client.matchesWaiter)
		e := v.plainString([]byte(k.Key))
		if e != nil && lockRank(k.Key, e) == 0 && (q.client.Text == "" || awaited[k.Key] || v.heldBy(e, q.client)) {
			h := e.plainHolder()
			unranked = append(unranked, ranked{rank: -max(v.heldFor(&h), 0), name: k.Key})
		}
	}
	// In the database's index, a lock's rank is the time of its oldest grant. r.clients is a Bloom filter of its
	// holders, which saves looking up most locks of other clients.
	mayMatch := q.client.mayMatch()
	for r := range v.machine().ks[v.db].rankings.locks.Scan {
		if len(top) == q.count {
			break
		}
		waits := awaited[r.name]
		if !waits && !mayMatch(r.clients) || !q.among(r.name) {
			continue
		}
		if e := v.find([]byte(r.name)); e != nil && (q.client.Text == "" || waits || v.heldBy(e, q.client)) {
			top = append(top, ranked{rank: min(r.rank-v.now(), 0), name: r.name})
		}
	}
	if unranked == nil {
		return top
	}
	return firstRanked(append(top, unranked...), q.count)
}

// firstRanked sorts a list, and returns its first count entries.
func firstRanked(list []ranked, count int) []ranked {
	slices.SortFunc(list, func(a, b ranked) int {
		return cmp.Or(cmp.Compare(a.rank, b.rank), strings.Compare(a.name, b.name))
	})
	return list[:min(count, len(list))]
}

func (v *view) heldBy(e *record, f clientFilter) bool {
	if e == nil {
		return false
	}
	if e.lock() == nil {
		h := e.plainHolder()
		return f.matches(h.Owner, h.Session(), h.Client())
	}
	for h := range e.lock().withoutExpired(v).holders.All {
		if f.matches(h.Owner, h.Session(), h.Client()) {
			return true
		}
	}
	return false
}

// mostContended ranks the locks that have waiters, by the longest wait or else by the number of waiters.
func (v *view) mostContended(q topQuery, byAge bool) (top []ranked) {
	for _, k := range v.machine().contendedLocks() {
		e := v.findIn(k.DB, []byte(k.Key))
		if k.DB != v.db || !mayBeAwaited(e) || !q.among(k.Key) {
			continue
		}
		queue := v.machine().cfg.Queue(k.DB, k.Key)
		if len(queue) == 0 {
			continue
		}
		matches := q.client.Text == "" || v.heldBy(e, q.client) || slices.ContainsFunc(queue, q.client.matchesWaiter)
		if !matches {
			continue
		}
		rank := int64(len(queue))
		if byAge {
			rank = queue[0].Age
		}
		top = append(top, ranked{rank: -rank, name: k.Key})
	}
	return firstRanked(top, q.count)
}

// describeTop describes a lock as LOCK.LIST does, but with only the clients that q selects, and with the totals.
func (v *view) describeTop(r ranked, q topQuery) resp.Value {
	key := []byte(r.name)
	l, _, _ := v.lockAt(key)
	var holders []resp.Value
	for h := range l.holders.All {
		if len(holders) == q.clients || v.isOrdinaryString(key) { // its value is data, and names no owner
			break
		}
		if !q.client.Exact || q.client.matches(h.Owner, h.Session(), h.Client()) {
			holders = v.appendElem(holders, v.holderPairs(h))
		}
	}
	var queue []QueuedCall
	if v.machine().cfg.Queue != nil {
		queue = v.machine().cfg.Queue(v.db, r.name)
	}
	waiters := len(queue)
	if q.client.Exact {
		queue = slices.DeleteFunc(queue, func(w QueuedCall) bool { return !q.client.matchesWaiter(w) })
	}
	return resp.Pairs(slices.Concat(
		[]resp.Value{resp.Str("rank"), resp.Int64(-r.rank), resp.Str("key"), resp.Str(r.name)},
		v.lockPairsWith(cmp.Or(v.find(key), &record{}), l, holders),
		[]resp.Value{
			resp.Str("queue"), v.describeQueue(queue[:min(len(queue), q.clients)]),
			resp.Str("holder-count"), resp.Int(l.holders.Len()), resp.Str("waiter-count"), resp.Int(waiters),
			resp.Str("total-holds"), resp.Int64(l.holders.Totals().Holds),
		},
	)...)
}
