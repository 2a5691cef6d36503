// Package sessions expires the sessions whose keep-alives have stopped, and releases their locks. The leader tracks the
// last keep-alive of each session in memory, so keep-alives cost no log entries; only an expiry does.
//
// A new leader treats every session as if a keep-alive had just arrived, so a session may expire up to one TTL late.
//
// It never expires early. A leader acknowledges a keep-alive only after it has confirmed its leadership, as for a read.
// Every acknowledged keep-alive therefore precedes the election of the next leader, which restarts the TTL.
package sessions

import (
	"container/heap"
	"sync"
	"sync/atomic"
	"time"

	"phonond/cluster/internal/group/applied"
	"phonond/cluster/internal/group/leadership"
	"phonond/cluster/internal/group/proposer"
	"phonond/cluster/internal/tasks"
	"phonond/fsm"
)

// Queue is the proposer's queue: see [proposer.Queue].
type Queue interface {
	Propose(lead *leadership.Period, c *proposer.Proposal, buckets fsm.Buckets)
}

// Config holds the parts of a group that an [Expirer] uses.
type Config struct {
	State *applied.State
	Lead  *leadership.Tracker
	Tasks *tasks.Tasks
	Table fsm.Table
	Queue Queue
	// DrainGrants is how many grants of closed sessions one entry releases.
	DrainGrants int
}

// Expirer tracks the keep-alives of a leader's sessions, and proposes their expiry.
type Expirer struct {
	cfg                Config
	drainingEverywhere atomic.Bool // [Expirer.drainEverywhere] is running

	mu   sync.Mutex
	lead *leadership.Period // the current leadership; nil on a follower, which tracks no sessions
	byID map[string]*trackedSession
	due  sessionHeap
	// slack is the total time for which this process was suspended, for example during a VM migration.
	// Keep-alives sent in that time may still be unread, so sessions are extended by it.
	slack time.Duration
	wake  chan struct{} // signalled when the next session to check may have changed
}

type trackedSession struct {
	id            string
	incarnation   int64
	ttl           time.Duration
	lastKeepAlive time.Time     // when the last keep-alive arrived
	slack         time.Duration // the process's total suspended time (Expirer.slack) at the last keep-alive
	at            time.Time     // when the session is checked next
	heapIndex     int           // index in Expirer.due; -1 while the session is being expired
	ending        bool          // its expiry is being proposed, so keep-alives are refused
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

// NewExpirer returns an expirer that tracks no sessions until [Expirer.Begin].
func NewExpirer(cfg Config) *Expirer { return &Expirer{cfg: cfg, wake: make(chan struct{}, 1)} }

// Wake makes the expirer look for closed sessions that still hold locks, as an earlier leader may have left them.
func (e *Expirer) Wake() { tasks.Wake(e.wake) }

// Begin starts tracking all sessions in the state.
func (e *Expirer) Begin(lead *leadership.Period) {
	m := e.cfg.State.RLock()
	defer e.cfg.State.RUnlock()
	e.mu.Lock()
	defer e.mu.Unlock()

	e.lead = lead
	e.byID = map[string]*trackedSession{}
	e.due = nil
	e.slack = 0
	m.Sessions(func(s fsm.Session) bool {
		e.add(s)
		return true
	})
	e.Wake()
}

// End stops tracking sessions if tracking began under lead, or unconditionally if lead is nil.
func (e *Expirer) End(lead *leadership.Period) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if lead == nil || e.lead == lead {
		e.lead = nil
		e.byID = nil
		e.due = nil
	}
}

// Changed is called when an entry has opened, updated or closed a session.
func (e *Expirer) Changed(s fsm.Session, ended bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	known := e.byID[s.ID]
	switch {
	case e.lead == nil:
	case !ended && known == nil:
		e.add(s)
		e.Wake()
	case ended && known != nil:
		delete(e.byID, s.ID)
		if known.heapIndex >= 0 {
			heap.Remove(&e.due, known.heapIndex)
		}
		e.Wake() // the closed session may still hold locks to release
	}
}

// add starts tracking a session. e.mu must be held.
func (e *Expirer) add(s fsm.Session) {
	now := time.Now()
	ttl := time.Duration(s.TTL) * time.Millisecond
	added := &trackedSession{
		id:            s.ID,
		incarnation:   s.Incarnation,
		ttl:           ttl,
		lastKeepAlive: now,
		slack:         e.slack,
		at:            now.Add(ttl),
	}
	e.byID[s.ID] = added
	heap.Push(&e.due, added)
}

// Touch records a keep-alive of one incarnation of a session, or with 0 of any. It returns false if the session is being
// expired, in which case the caller must not acknowledge it. The caller must check with a linearizable read that the
// session exists.
func (e *Expirer) Touch(id string, incarnation int64) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	s := e.byID[id]
	if s == nil || incarnation != 0 && incarnation != s.incarnation {
		return true
	}
	if s.ending {
		return false
	}
	s.lastKeepAlive = time.Now()
	s.slack = e.slack
	return true
}

// ending returns the incarnation of a session that is being expired. ok is false if the session has ended meanwhile,
// even if another has taken its id.
func (e *Expirer) ending(id string) (incarnation int64, ok bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	s := e.byID[id]
	if s == nil || !s.ending {
		return 0, false
	}
	return s.incarnation, true
}

// failed reschedules sessions whose expiry could not be committed.
func (e *Expirer) failed(ids []string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, id := range ids {
		if s := e.byID[id]; s != nil && s.ending {
			s.ending = false
			s.at = time.Now().Add(expirerMaxSleep)
			heap.Push(&e.due, s)
			e.Wake() // if the expiry ran in the background, Run has gone to sleep without this session
		}
	}
}

// next returns the sessions that are due and marks them as expiring. sleep is the time until the next check, or
// 0 if no session is left.
func (e *Expirer) next() (lead *leadership.Period, ended []string, sleep time.Duration) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for len(e.due) > 0 && len(ended) < maxSessionsPerEntry {
		s := e.due[0]
		now := time.Now()
		if s.at.After(now) {
			return e.lead, ended, min(s.at.Sub(now), expirerMaxSleep)
		}
		// A keep-alive does not reorder the heap, so the session may have been extended since this check was scheduled.
		// Its real deadline also includes any time for which the process was suspended after the last keep-alive.
		if end := s.lastKeepAlive.Add(s.ttl + e.slack - s.slack); end.After(now) {
			s.at = end
			heap.Fix(&e.due, 0)
			continue
		}
		heap.Pop(&e.due)
		s.ending = true
		ended = append(ended, s.id)
	}
	if len(e.due) > 0 {
		sleep = time.Nanosecond // the batch is full, and more sessions may be due
	}
	return e.lead, ended, sleep
}

// noteSuspension records that the process was suspended for the duration d.
func (e *Expirer) noteSuspension(d time.Duration) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.slack += d
}

// Run alternately expires sessions and releases the locks of closed ones, until the group stops.
func (e *Expirer) Run() {
	t := time.NewTimer(time.Hour)
	defer t.Stop()
	var cursor uint64
	for {
		lead, ended, sleep := e.next()
		if len(ended) > 0 {
			e.endSessions(lead, ended)
		}
		drained, err := e.drainSessions(&cursor)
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
		case <-e.cfg.Tasks.Ctx.Done():
			return
		case <-e.wake:
		case <-t.C:
			if late := time.Since(began) - sleep; sleeping && late > suspendThreshold {
				e.noteSuspension(late)
			}
		}
	}
}

// Count returns the number of sessions that this replica tracks as leader. That includes sub-sessions, which
// represent a session opened in another group.
func (e *Expirer) Count() int {
	e.mu.Lock()
	defer e.mu.Unlock()
	return len(e.byID)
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
	(*d)[last] = nil
	*d = (*d)[:last]
	s.heapIndex = -1
	return s
}
