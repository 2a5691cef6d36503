package fsm

import (
	"cmp"
	"math"
	"slices"
	"strings"

	"phonond/redisproto/resp"
)

// topLocksCmd implements the internal command FOREMOST, which returns the top n locks by hold time (HELD),
// longest wait (WAITED) or number of waiters (WANTED). Each lock includes its rank, so that results from
// several groups can be merged. It scans all locks, but uses only O(n) memory.
func topLocksCmd(v *View, args [][]byte) resp.Value {
	n, ok := parseCount(args[2])
	if !ok {
		return resp.ErrNotInteger
	}
	client := ""
	if len(args) > 3 {
		client = string(args[3])
	}
	type found struct {
		rank int64
		name string
	}
	var best []found
	least := int64(-1) // locks ranked below this cannot be in the top n
	cut := func() {
		slices.SortFunc(best, func(a, b found) int { return cmp.Or(cmp.Compare(b.rank, a.rank), strings.Compare(a.name, b.name)) })
		if int64(len(best)) > n {
			best, least = best[:n], best[n].rank
		}
	}
	longest := is(args[1], "HELD")
	v.eachLock(0, math.MaxInt, false, func(name string, e record) {
		var queue []QueuedCall
		if v.m.cfg.Queue != nil && (!longest || client != "") {
			queue = v.m.cfg.Queue(v.db, name)
		}
		if !longest && len(queue) == 0 || !e.isString() || e.lock() == nil && len(e.str()) > maxMeta {
			return
		}
		l, _ := v.lockIn(&e)
		rank := int64(0)
		switch {
		case longest:
			for h := range l.holders.all {
				rank = max(rank, v.heldFor(h))
			}
		case is(args[1], "WAITED"):
			for _, w := range queue {
				rank = max(rank, w.Age)
			}
		default:
			rank = int64(len(queue))
		}
		if rank < least || client != "" && !involvesClient(&l, queue, client) {
			return
		}
		if best = append(best, found{rank, name}); int64(len(best)) > 2*n+1000 {
			cut()
		}
	})
	cut()
	list := make([]resp.Value, len(best))
	for i, f := range best {
		key := []byte(f.name)
		l, _, _ := v.lockAt(key)
		pairs := append([]resp.Value{resp.Str("rank"), resp.Int64(f.rank), resp.Str("key"), resp.Str(f.name)}, v.lockPairs(v.find(key), l)...)
		list[i] = resp.Pairs(append(pairs, resp.Str("queue"), v.queue(key))...)
	}
	return resp.List(list...)
}

// involvesClient reports whether the owner name, address, connection name or session id of any holder or waiter
// of a lock contains the string client.
func involvesClient(l *lock, queue []QueuedCall, client string) bool {
	for h := range l.holders.all {
		if strings.Contains(h.owner, client) || strings.Contains(h.client, client) || strings.Contains(h.session, client) {
			return true
		}
	}
	return slices.ContainsFunc(queue, func(w QueuedCall) bool {
		owner, session, _ := w.wants()
		return strings.Contains(owner, client) || strings.Contains(w.Call.Sender(), client) || strings.Contains(session, client)
	})
}

// LockStats counts a group's held locks, and its completions (resource payloads waiting to be stored).
type LockStats struct {
	// Locks is the number of held locks, among those that LOCK.LIST shows.
	Locks int
	// Longest is the age of the oldest grant in ms, or 0 if no grant's age is known.
	Longest int64
	// Completions is the number of final payloads of resources that are not stored yet.
	Completions int
}

// Count scans a page of the locks in database db, starting at cursor, and adds them to c. It returns the next
// cursor, or 0 at the end. It must not run concurrently with Apply.
func (c *LockStats) Count(m *Machine, db int, cursor uint64, locks int) (next uint64) {
	v, filter := &View{m: m, db: db}, lockFilter{older: -1}
	return v.eachLock(cursor, locks, false, func(name string, e record) {
		if e.lock() != nil && e.lock().mode == completions {
			c.Completions += len(v.completions(resourceOf(name, completionsSuffix)))
			return
		}
		l, _, _ := v.lockAt([]byte(name))
		if l.holders.len() == 0 || !filter.listed(v, &e, &l) {
			return
		}
		c.Locks++
		for h := range l.holders.all {
			c.Longest = max(c.Longest, v.heldFor(h))
		}
	})
}
