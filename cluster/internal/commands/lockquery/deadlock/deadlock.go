// Package deadlock finds cycles in the wait-for graph of locks and semaphores. It is a pure function of the graph,
// which package lockquery collects from the groups' leaders. It only reports: it never breaks a lock.
package deadlock

import (
	"cmp"
	"slices"
)

// Client is a holder or a waiter.
type Client struct{ Owner, Session string }

// party is a node of the graph: a session, or an owner without one. A session has many owners, often one per lock.
type party Client

func (c Client) party() party {
	if c.Session != "" {
		return party{Session: c.Session}
	}
	return party{Owner: c.Owner}
}

// Lock is a lock or semaphore that has waiters.
type Lock struct {
	DB      int
	Key     string
	Shared  bool
	Limit   int64 // a semaphore's number of permits; 0 for a lock
	Holders []Holder
	Waiters []Waiter // oldest first
}

// Holder has a lock, or permits of a semaphore.
type Holder struct {
	Client
	Permits int64
}

// Waiter waits for a lock, or for permits of a semaphore.
type Waiter struct {
	Client
	Shared  bool
	Multi   bool // it waits for several locks at once
	Permits int64
	AgeMs   int64
}

// Wait is an edge of the graph.
type Wait struct {
	Waiter
	Lock    *Lock
	Blocker Client
	Queued  bool // Blocker does not hold the lock, but is ahead in its queue
}

// Find returns the deadlocks. Each is a cycle, in which the blocker of a wait is the waiter of the next. Of cycles
// that share a client, it returns at least one. The result does not depend on the order of locks.
//
// It reduces the graph: a client that is not blocked will release what it holds, which may unblock others. What
// remains is blocked for ever, unless a wait times out, a grant expires, or another thread of a session releases.
func Find(locks []Lock) [][]Wait {
	g := graph{blocked: map[party]int{}, affects: map[party][]*queue{}}
	var queues []*queue
	for i := range locks {
		q := &queue{Lock: &locks[i], waiters: slices.Clone(locks[i].Waiters)}
		queues = append(queues, q)
		for _, w := range q.Waiters {
			g.blocked[w.party()]++
		}
		for _, h := range q.Holders {
			g.affects[h.party()] = append(g.affects[h.party()], q)
		}
		if len(q.Waiters) > 0 {
			g.affects[q.Waiters[0].party()] = append(g.affects[q.Waiters[0].party()], q)
		}
	}
	slices.SortFunc(queues, func(a, b *queue) int { return cmp.Or(cmp.Compare(a.DB, b.DB), cmp.Compare(a.Key, b.Key)) })
	g.reduce(queues)
	return g.cycles(queues)
}

type graph struct {
	blocked map[party]int      // the number of waits of each party that are not known to end
	affects map[party][]*queue // the queues that each party may block
}

// queue is a lock with the waiters that are not known to be served.
type queue struct {
	*Lock
	waiters []Waiter
	pending bool // the queue is in the work list
}

// reduce removes every waiter that no blocked party stands in the way of. When a party loses its last wait, it stops
// being blocked, so the queues that it affects are examined again. The waiters that remain can never be served.
func (g graph) reduce(queues []*queue) {
	var work []*queue
	add := func(list []*queue) {
		for _, q := range list {
			if !q.pending {
				q.pending = true
				work = append(work, q)
			}
		}
	}
	add(queues)
	for len(work) > 0 {
		q := work[0]
		work = work[1:]
		q.pending = false
		waitOf := g.waits(q)
		q.waiters = slices.DeleteFunc(q.waiters, func(w Waiter) bool {
			if _, blocked := waitOf(w); blocked {
				return false
			}
			g.blocked[w.party()]--
			if g.blocked[w.party()] == 0 {
				add(g.affects[w.party()])
			}
			return true
		})
	}
}

// waits returns a function that tells which blocked party keeps a waiter of q from being served, if any. A party
// does not block itself: that is ordinary contention between the threads of one process.
func (g graph) waits(q *queue) func(Waiter) (Wait, bool) {
	// Only blocked holders count, because the others will release what they hold.
	var holders []Holder // one for each blocked party
	permits, total := map[party]int64{}, int64(0)
	for _, h := range q.Holders {
		if g.blocked[h.party()] == 0 {
			continue
		}
		if _, known := permits[h.party()]; !known {
			holders = append(holders, h)
		}
		permits[h.party()] += h.Permits
		total += h.Permits
	}
	return func(w Waiter) (Wait, bool) {
		other := slices.IndexFunc(holders, func(h Holder) bool { return h.party() != w.party() })
		// conflicts reports whether the blocked holders keep w out, not counting own of their permits.
		conflicts := func(w Waiter, own int64) bool {
			if q.Limit > 0 {
				return total-own+w.Permits > q.Limit
			}
			return total > own && !(q.Shared && w.Shared)
		}
		if other >= 0 && conflicts(w, permits[w.party()]) {
			return Wait{Waiter: w, Lock: q.Lock, Blocker: holders[other].Client}, true
		}
		// Queues are FIFO, so a waiter that the holders would admit still waits for the first one. That one is
		// blocked at this lock by other holders, or at another one if it needs several.
		first := q.Waiters[0]
		firstBlocked := first.party() != w.party() && g.blocked[first.party()] > 0
		behind := firstBlocked && (first.Multi || conflicts(first, permits[first.party()]+permits[w.party()]))
		return Wait{Waiter: w, Lock: q.Lock, Blocker: first.Client, Queued: true}, behind
	}
}

// cycles follows one wait of each blocked party. After the reduction every such wait leads to another blocked party,
// so every path ends in a cycle.
func (g graph) cycles(queues []*queue) (all [][]Wait) {
	next := map[party]Wait{}
	var parties []party
	for _, q := range queues {
		waitOf := g.waits(q)
		for _, w := range q.waiters {
			if _, known := next[w.party()]; !known {
				next[w.party()], _ = waitOf(w)
				parties = append(parties, w.party())
			}
		}
	}

	for _, p := range parties {
		var path []Wait
		for w, ok := next[p]; ok; w, ok = next[p] {
			delete(next, p)
			path = append(path, w)
			p = w.Blocker.party()
		}
		if start := slices.IndexFunc(path, func(w Wait) bool { return w.party() == p }); start >= 0 {
			all = append(all, path[start:])
		}
	}
	return all
}
