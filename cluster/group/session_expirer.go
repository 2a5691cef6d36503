package group

import (
	"container/heap"
	"sync"
	"sync/atomic"
	"time"

	"phonond/fsm"
)

// sessionExpirer ends the sessions of clients that send no more keep-alives. While this replica is
// leader, the keeper remembers when the last keep-alive of each session arrived. So a keep-alive
// writes nothing to the log; only the end of a session does.
//
// A new leader does not know when the last keep-alives arrived. It treats every session as if a
// keep-alive had just arrived. So a session may end late, by its time to live at most.
//
// But no session ends too early. A leader confirms a keep-alive only after it has proved that it is
// still leader (see [Group.readIndex]). So every confirmed keep-alive arrived before the next leader
// was elected, and that leader counts the time to live from a later moment.
type sessionExpirer struct {
	drainingEverywhere atomic.Bool // [Group.drainEverywhere] is running

	mu   sync.Mutex
	lead *leadership // nil while this replica is not leader; then no session is tracked
	byID map[string]*trackedSession
	due  sessionHeap
	// The field slack is the total time for which this process was suspended, for example while its
	// virtual machine was moved. Keep-alives that arrived during a suspension may still be unread. So
	// sessions live longer by the time of the suspension.
	slack time.Duration
	wake  chan struct{} // holds a token when the next session to check may have changed
}

type trackedSession struct {
	id            string
	ttl           time.Duration
	lastKeepAlive time.Time     // when the last keep-alive arrived
	slack         time.Duration // the keeper's slack when the last keep-alive arrived
	at            time.Time     // when the session is checked next
	heapIndex     int           // the session's index in due, -1 while it is being ended
	ending        bool
}

// The timing of the session keeper.
const (
	// expirerMaxSleep is the longest sleep of the keeper while there are sessions. If the keeper wakes up
	// more than suspendThreshold after the planned time, the process was suspended.
	expirerMaxSleep  = time.Second
	suspendThreshold = 250 * time.Millisecond
	// maxSessionsPerEntry is how many sessions one entry ends or drains. So even if many sessions expire at once,
	// other requests are served between the entries that end them.
	maxSessionsPerEntry = 512
)

func newExpirer() sessionExpirer { return sessionExpirer{wake: make(chan struct{}, 1)} }

// begin starts to track all sessions in the state.
func (k *sessionExpirer) begin(lead *leadership, m *fsm.Machine) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.lead, k.byID, k.due, k.slack = lead, map[string]*trackedSession{}, nil, 0
	m.Sessions(func(s fsm.Session) bool {
		k.add(s)
		return true
	})
	signal(k.wake)
}

// end stops the tracking of sessions, if the tracking began with the given leadership. If the
// parameter lead is nil, end stops the tracking in any case.
func (k *sessionExpirer) end(lead *leadership) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if lead == nil || k.lead == lead {
		k.lead, k.byID, k.due = nil, nil, nil
	}
}

// changed is called when an entry has begun, changed or ended a session.
func (k *sessionExpirer) changed(s fsm.Session, ended bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	known := k.byID[s.ID]
	switch {
	case k.lead == nil:
	case !ended && known == nil:
		k.add(s)
		signal(k.wake)
	case ended && known != nil:
		delete(k.byID, s.ID)
		if known.heapIndex >= 0 {
			heap.Remove(&k.due, known.heapIndex)
		}
		signal(k.wake) // the session may have to be drained
	}
}

// add starts to track a session. The lock is held.
func (k *sessionExpirer) add(s fsm.Session) {
	now, ttl := time.Now(), time.Duration(s.TTL)*time.Millisecond
	added := &trackedSession{id: s.ID, ttl: ttl, lastKeepAlive: now, slack: k.slack, at: now.Add(ttl)}
	k.byID[s.ID] = added
	heap.Push(&k.due, added)
}

// touch records a keep-alive. It returns false if the session is being ended.
func (k *sessionExpirer) touch(id string) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	s := k.byID[id]
	if s == nil {
		return true // the caller finds out from the state whether the session exists
	}
	if s.ending {
		return false
	}
	s.lastKeepAlive, s.slack = time.Now(), k.slack
	return true
}

// failed is called with the sessions that could not be ended. The keeper checks them again later.
func (k *sessionExpirer) failed(ids []string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, id := range ids {
		if s := k.byID[id]; s != nil && s.ending {
			s.ending, s.at = false, time.Now().Add(expirerMaxSleep)
			heap.Push(&k.due, s)
		}
	}
}

// next returns the expired sessions and marks them as being ended. The result nap is the time until
// the next check, or 0 if no session is left to check.
func (k *sessionExpirer) next() (lead *leadership, ended []string, sleep time.Duration) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for len(k.due) > 0 && len(ended) < maxSessionsPerEntry {
		s, now := k.due[0], time.Now()
		if s.at.After(now) {
			return k.lead, ended, min(s.at.Sub(now), expirerMaxSleep)
		}
		if end := s.lastKeepAlive.Add(s.ttl + k.slack - s.slack); end.After(now) {
			s.at = end
			heap.Fix(&k.due, 0)
			continue
		}
		heap.Pop(&k.due)
		s.ending = true
		ended = append(ended, s.id)
	}
	if len(k.due) > 0 {
		sleep = time.Nanosecond
	}
	return k.lead, ended, sleep
}

// noteSuspension records that the process was suspended for the duration d.
func (k *sessionExpirer) noteSuspension(d time.Duration) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.slack += d
}

// expireSessions ends expired sessions and drains ended ones, in turns, until the group stops.
func (g *Group) expireSessions() {
	t := time.NewTimer(time.Hour)
	defer t.Stop()
	var cursor uint64
	for {
		lead, ended, sleep := g.expirer.next()
		if len(ended) > 0 {
			g.endSessions(lead, ended)
		}
		drained, err := g.drainSessions(&cursor)
		switch {
		case len(ended) > 0, drained:
			continue
		case err != nil && sleep == 0:
			sleep = expirerMaxSleep
		}
		sleeping := sleep > 0
		if !sleeping {
			sleep = time.Hour
		}
		t.Reset(sleep)
		began := time.Now()
		select {
		case <-g.stopped.Done():
			return
		case <-g.expirer.wake:
		case <-t.C:
			if late := time.Since(began) - sleep; sleeping && late > suspendThreshold {
				g.expirer.noteSuspension(late)
			}
		}
	}
}

// touchSession records a client's keep-alive for a session. If the session is being ended, touchSession
// returns false, and the caller must not confirm the keep-alive. touchSession does not check whether
// the session exists. The caller reads that from the state after a [Group.readIndex].
func (g *Group) touchSession(session string) bool { return g.expirer.touch(session) }

// Sessions returns how many sessions this replica tracks as leader. If the home of a session is
// another group, this group may have a part of the session. Such parts count too.
func (g *Group) Sessions() int {
	g.expirer.mu.Lock()
	defer g.expirer.mu.Unlock()
	return len(g.expirer.byID)
}

// sessionHeap is a heap of sessions, the next one to check first.
type sessionHeap []*trackedSession

func (d sessionHeap) Len() int           { return len(d) }
func (d sessionHeap) Less(i, j int) bool { return d[i].at.Before(d[j].at) }
func (d sessionHeap) Swap(i, j int) {
	d[i], d[j] = d[j], d[i]
	d[i].heapIndex, d[j].heapIndex = i, j
}

func (d *sessionHeap) Push(x any) {
	s := x.(*trackedSession)
	s.heapIndex = len(*d)
	*d = append(*d, s)
}

func (d *sessionHeap) Pop() any {
	last := len(*d) - 1
	s := (*d)[last]
	(*d)[last], *d = nil, (*d)[:last]
	s.heapIndex = -1
	return s
}
