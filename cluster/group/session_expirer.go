package group

import (
	"container/heap"
	"sync"
	"sync/atomic"
	"time"

	"phonond/fsm"
)

// sessionExpirer expires sessions whose keep-alives have stopped. The leader tracks the last keep-alive of each
// session in memory, so keep-alives cost no log entries; only an expiry does.
//
// A new leader treats every session as if a keep-alive had just arrived, so a session may expire up to one TTL
// late.
//
// It never expires early. A leader acknowledges a keep-alive only after [Group.readIndex] has confirmed its
// leadership. Every acknowledged keep-alive therefore precedes the election of the next leader, which restarts
// the TTL.
type sessionExpirer struct {
	drainingEverywhere atomic.Bool // [Group.drainEverywhere] is running

	mu   sync.Mutex
	lead *leadership // the current leadership; nil on a follower, which tracks no sessions
	byID map[string]*trackedSession
	due  sessionHeap
	// slack is the total time for which this process was suspended, for example during a VM migration.
	// Keep-alives sent in that time may still be unread, so sessions are extended by it.
	slack time.Duration
	wake  chan struct{} // signalled when the next session to check may have changed
}

type trackedSession struct {
	id            string
	ttl           time.Duration
	lastKeepAlive time.Time     // when the last keep-alive arrived
	slack         time.Duration // the process's total suspended time (sessionExpirer.slack) at the last keep-alive
	at            time.Time     // when the session is checked next
	heapIndex     int           // index in sessionExpirer.due; -1 while the session is being expired
	ending        bool
}

// The timing of the session expirer.
const (
	// expirerMaxSleep is the expirer's longest sleep while there are sessions. Waking more than
	// suspendThreshold late means that the process was suspended.
	expirerMaxSleep  = time.Second
	suspendThreshold = 250 * time.Millisecond
	// maxSessionsPerEntry limits the sessions that one entry expires or releases locks of, so that other
	// requests are served during a mass expiry.
	maxSessionsPerEntry = 512
)

func newExpirer() sessionExpirer { return sessionExpirer{wake: make(chan struct{}, 1)} }

// begin starts tracking all sessions in the state.
func (k *sessionExpirer) begin(lead *leadership, m fsm.Machine) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.lead, k.byID, k.due, k.slack = lead, map[string]*trackedSession{}, nil, 0
	m.Sessions(func(s fsm.Session) bool {
		k.add(s)
		return true
	})
	signal(k.wake)
}

// end stops tracking sessions if tracking began under lead, or unconditionally if lead is nil.
func (k *sessionExpirer) end(lead *leadership) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if lead == nil || k.lead == lead {
		k.lead, k.byID, k.due = nil, nil, nil
	}
}

// changed is called when an entry has opened, updated or closed a session.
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
		signal(k.wake) // the closed session may still hold locks to release
	}
}

// add starts tracking a session. k.mu must be held.
func (k *sessionExpirer) add(s fsm.Session) {
	now, ttl := time.Now(), time.Duration(s.TTL)*time.Millisecond
	added := &trackedSession{id: s.ID, ttl: ttl, lastKeepAlive: now, slack: k.slack, at: now.Add(ttl)}
	k.byID[s.ID] = added
	heap.Push(&k.due, added)
}

// touch records a keep-alive. It returns false if the session is being expired.
func (k *sessionExpirer) touch(id string) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	s := k.byID[id]
	if s == nil {
		return true // the caller checks in the state machine whether the session exists
	}
	if s.ending {
		return false
	}
	s.lastKeepAlive, s.slack = time.Now(), k.slack
	return true
}

// failed reschedules sessions whose expiry could not be committed.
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

// next returns the sessions that are due and marks them as expiring. sleep is the time until the next check, or
// 0 if no session is left.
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

// expireSessions alternately expires sessions and releases the locks of closed ones, until the group stops.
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

// touchSession records a keep-alive for a session. It returns false if the session is being expired, in which case
// the caller must not acknowledge it. It does not check that the session exists; the caller does that with a
// linearizable read.
func (g *Group) touchSession(session string) bool { return g.expirer.touch(session) }

// Sessions returns the number of sessions that this replica tracks as leader. That includes sub-sessions, which
// represent a session opened in another group.
func (g *Group) Sessions() int {
	g.expirer.mu.Lock()
	defer g.expirer.mu.Unlock()
	return len(g.expirer.byID)
}

// sessionHeap orders sessions by the time of their next check.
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
