package group

import (
	"container/heap"
	"sync"
	"sync/atomic"
	"time"

	"phonond/fsm"
)

// sessionKeeper ends the sessions of clients that send no more keep-alives. While this replica is
// leader, the keeper remembers when the last keep-alive of each session arrived. So a keep-alive
// writes nothing to the log; only the end of a session does.
//
// A new leader does not know when the last keep-alives arrived. It treats every session as if a
// keep-alive had just arrived. So a session may end late, by its time to live at most.
//
// But no session ends too early. A leader confirms a keep-alive only after it has proved that it is
// still leader (see [Group.readIndex]). So every confirmed keep-alive arrived before the next leader
// was elected, and that leader counts the time to live from a later moment.
type sessionKeeper struct {
	drainsCovered atomic.Bool // [Group.drainCovered] is running

	mu   sync.Mutex
	lead *leadership // nil while this replica is not leader; then no session is tracked
	byID map[string]*keptSession
	due  dueSessions
	// The field slack is the total time for which this process was suspended, for example while its
	// virtual machine was moved. Keep-alives that arrived during a suspension may still be unread. So
	// sessions live longer by the time of the suspension.
	slack time.Duration
	wake  chan struct{} // holds a token when the next session to check may have changed
}

type keptSession struct {
	id        string
	ttl       time.Duration
	heard     time.Time     // when the last keep-alive arrived
	slack     time.Duration // the keeper's slack when the last keep-alive arrived
	at        time.Time     // when the session is checked next
	heapIndex int           // the session's index in due, -1 while it is being ended
	ending    bool
}

// The timing of the session keeper.
const (
	// keeperNap is the longest sleep of the keeper while there are sessions. If the keeper wakes up
	// more than keeperLate after the planned time, the process was suspended.
	keeperNap  = time.Second
	keeperLate = 250 * time.Millisecond
	// maxEnding is how many sessions one entry ends or drains. So even if many sessions expire at once,
	// other requests are served between the entries that end them.
	maxEnding = 512
)

func newKeeper() sessionKeeper { return sessionKeeper{wake: make(chan struct{}, 1)} }

// begin starts to track all sessions in the state.
func (k *sessionKeeper) begin(lead *leadership, m *fsm.Machine) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.lead, k.byID, k.due, k.slack = lead, map[string]*keptSession{}, nil, 0
	m.Sessions(func(s fsm.Session) bool {
		k.add(s)
		return true
	})
	k.signal()
}

// end stops the tracking of sessions, if the tracking began with the given leadership. If the
// parameter lead is nil, end stops the tracking in any case.
func (k *sessionKeeper) end(lead *leadership) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if lead == nil || k.lead == lead {
		k.lead, k.byID, k.due = nil, nil, nil
	}
}

// changed is called when an entry has begun, changed or ended a session.
func (k *sessionKeeper) changed(s fsm.Session, ended bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	known := k.byID[s.ID]
	switch {
	case k.lead == nil:
	case !ended && known == nil:
		k.add(s)
		k.signal()
	case ended && known != nil:
		delete(k.byID, s.ID)
		if known.heapIndex >= 0 {
			heap.Remove(&k.due, known.heapIndex)
		}
		k.signal() // the session may have to be drained
	}
}

// add starts to track a session. The lock is held.
func (k *sessionKeeper) add(s fsm.Session) {
	now, ttl := time.Now(), time.Duration(s.TTL)*time.Millisecond
	added := &keptSession{id: s.ID, ttl: ttl, heard: now, slack: k.slack, at: now.Add(ttl)}
	k.byID[s.ID] = added
	heap.Push(&k.due, added)
}

// touch records a keep-alive. It returns false if the session is being ended.
func (k *sessionKeeper) touch(id string) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	s := k.byID[id]
	if s == nil {
		return true // the caller finds out from the state whether the session exists
	}
	if s.ending {
		return false
	}
	s.heard, s.slack = time.Now(), k.slack
	return true
}

// failed is called with the sessions that could not be ended. The keeper checks them again later.
func (k *sessionKeeper) failed(ids []string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, id := range ids {
		if s := k.byID[id]; s != nil && s.ending {
			s.ending, s.at = false, time.Now().Add(keeperNap)
			heap.Push(&k.due, s)
		}
	}
}

// next returns the expired sessions and marks them as being ended. The result nap is the time until
// the next check, or 0 if no session is left to check.
func (k *sessionKeeper) next() (lead *leadership, ended []string, nap time.Duration) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for len(k.due) > 0 && len(ended) < maxEnding {
		s, now := k.due[0], time.Now()
		if s.at.After(now) {
			return k.lead, ended, min(s.at.Sub(now), keeperNap)
		}
		if end := s.heard.Add(s.ttl + k.slack - s.slack); end.After(now) {
			s.at = end
			heap.Fix(&k.due, 0)
			continue
		}
		heap.Pop(&k.due)
		s.ending = true
		ended = append(ended, s.id)
	}
	if len(k.due) > 0 {
		nap = time.Nanosecond
	}
	return k.lead, ended, nap
}

// overslept records that the process was suspended for the duration d.
func (k *sessionKeeper) overslept(d time.Duration) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.slack += d
}

func (k *sessionKeeper) signal() {
	select {
	case k.wake <- struct{}{}:
	default:
	}
}

// keep ends expired sessions and drains ended ones, in turns, until the group stops.
func (g *Group) keep() {
	t := time.NewTimer(time.Hour)
	defer t.Stop()
	var cursor uint64
	for {
		lead, ended, nap := g.keeper.next()
		if len(ended) > 0 {
			g.endSessions(lead, ended)
		}
		drained, err := g.drainSessions(&cursor)
		switch {
		case len(ended) > 0, drained:
			continue
		case err != nil && nap == 0:
			nap = keeperNap
		}
		sleeping := nap > 0
		if !sleeping {
			nap = time.Hour
		}
		t.Reset(nap)
		began := time.Now()
		select {
		case <-g.stopped.Done():
			return
		case <-g.keeper.wake:
		case <-t.C:
			if late := time.Since(began) - nap; sleeping && late > keeperLate {
				g.keeper.overslept(late)
			}
		}
	}
}

// KeepAlive records a client's keep-alive for a session. If the session is being ended, KeepAlive
// returns false, and the caller must not confirm the keep-alive. KeepAlive does not check whether
// the session exists. The caller reads that from the state after a [Group.readIndex].
func (g *Group) KeepAlive(session string) bool { return g.keeper.touch(session) }

// Sessions returns how many sessions this replica tracks as leader. If the home of a session is
// another group, this group may have a part of the session. Such parts count too.
func (g *Group) Sessions() int {
	g.keeper.mu.Lock()
	defer g.keeper.mu.Unlock()
	return len(g.keeper.byID)
}

// dueSessions is a heap of sessions, the next one to check first.
type dueSessions []*keptSession

func (d dueSessions) Len() int           { return len(d) }
func (d dueSessions) Less(i, j int) bool { return d[i].at.Before(d[j].at) }
func (d dueSessions) Swap(i, j int) {
	d[i], d[j] = d[j], d[i]
	d[i].heapIndex, d[j].heapIndex = i, j
}

func (d *dueSessions) Push(x any) {
	s := x.(*keptSession)
	s.heapIndex = len(*d)
	*d = append(*d, s)
}

func (d *dueSessions) Pop() any {
	last := len(*d) - 1
	s := (*d)[last]
	(*d)[last], *d = nil, (*d)[:last]
	s.heapIndex = -1
	return s
}
