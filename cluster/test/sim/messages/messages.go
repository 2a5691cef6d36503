// Package messages checks that the message of each committed write reaches every subscriber once, in its group's order.
// All writes must be to keys with one hash tag.
package messages

import (
	"slices"
	"sync"
	"time"

	"phonond/scripts/lab/history"
)

// History is the record of one run.
type History struct {
	Now       func() time.Duration
	Violation func(format string, args ...any)
	// OldSnapshots is set if snapshots may be from below feature level 10. A leader cannot tell a gap before those.
	OldSnapshots bool

	mu          sync.Mutex
	writes      []write // by id
	subscribers []*Subscriber
	excused     []*period                // messages may be lost
	disrupted   []*period                // links may be down
	unordered   []*period                // messages may come from two groups, or from outside the log
	forgot      map[string]time.Duration // when each replica last lost the messages that it had retained
	handovers   []period                 // from then until that replica became leader
}

type period struct{ from, until time.Duration }

// write lasts from its sending until it is known to be committed, which may be never.
type write period

// Subscriber is one connection.
type Subscriber struct {
	h    *History
	node string
	period
	order   []int
	arrived map[int]time.Duration
}

// Begin returns the id of a write that is about to be sent.
func (h *History) Begin() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.writes = append(h.writes, write{from: h.Now(), until: history.Never})
	return len(h.writes) - 1
}

// Committed records that a write was acknowledged, or has been seen.
func (h *History) Committed(id int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.writes[id].until = min(h.writes[id].until, h.Now())
}

// Excuse begins a period in which messages may be lost.
func (h *History) Excuse() (end func()) { return h.begin(&h.excused) }

// Disrupt begins a period in which nodes may not reach each other.
func (h *History) Disrupt() (end func()) { return h.begin(&h.disrupted) }

// retention is how long replicas keep a message, less the drift of their clocks.
const retention = 29 * time.Second

// Unorder begins a period in which messages may overtake each other.
func (h *History) Unorder() (end func()) { return h.begin(&h.unordered) }

// aftermath is how long a broken connection may go unnoticed, and its nodes then take to find a path.
const aftermath = 10 * time.Second

func (h *History) begin(list *[]*period) (end func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	p := &period{from: h.Now(), until: history.Never}
	*list = append(*list, p)
	return func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		p.until = h.Now() + aftermath
	}
}

// Forgot records that a replica has started, or has installed a snapshot.
func (h *History) Forgot(replica string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.forgot == nil {
		h.forgot = map[string]time.Duration{}
	}
	h.forgot[replica] = h.Now()
}

// Leads records that a replica has become leader.
func (h *History) Leads(replica string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.handovers = append(h.handovers, period{from: h.forgot[replica], until: h.Now()})
}

// Subscribed records a confirmed subscription.
func (h *History) Subscribed(node string) *Subscriber {
	h.mu.Lock()
	defer h.mu.Unlock()
	s := &Subscriber{h: h, node: node, period: period{from: h.Now(), until: history.Never}, arrived: map[int]time.Duration{}}
	h.subscribers = append(h.subscribers, s)
	return s
}

// Received records a message. mayRepeat says whether a recovery may have applied its write again.
func (s *Subscriber) Received(id int, mayRepeat bool) {
	s.h.Committed(id)
	s.h.mu.Lock()
	defer s.h.mu.Unlock()
	if first, again := s.arrived[id]; !again {
		s.arrived[id] = s.h.Now()
		s.order = append(s.order, id)
	} else if !mayRepeat {
		s.h.Violation("message doubled: a subscriber on %s has got %d again, after %v", s.node, id, first)
	}
}

// Disconnected records that the connection has broken.
func (s *Subscriber) Disconnected() {
	s.h.mu.Lock()
	defer s.h.mu.Unlock()
	s.until = s.h.Now()
}

// Check must be called once the last messages have had time to arrive. It returns how many deliveries it has required.
func (h *History) Check() (required int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, s := range h.subscribers {
		h.checkOrder(s)
		for id, w := range h.writes {
			if !h.owed(s, w) {
				continue
			}
			required++
			if _, ok := s.arrived[id]; !ok {
				h.Violation("message lost: the subscriber on %s since %v lacks %d, which was written between %v and %v",
					s.node, s.from, id, w.from, w.until)
			}
		}
	}
	return required
}

// owed reports whether a subscriber must have got a write's message.
func (h *History) owed(s *Subscriber, w write) bool {
	if w.from < s.from || w.until == history.Never {
		return false
	}
	// The message is due before that of any later write, or else by the end.
	underway := period{from: w.from, until: h.Now()}
	later := slices.IndexFunc(s.order, func(id int) bool { return h.writes[id].from > w.until })
	if later >= 0 && !overlaps(h.unordered, period{from: w.from, until: s.arrived[s.order[later]]}) {
		underway.until = s.arrived[s.order[later]]
	}
	hasCursor := len(s.order) > 0 && s.arrived[s.order[0]] < w.from // its node has heard from a leader
	forgotten := (h.OldSnapshots || !hasCursor) && slices.ContainsFunc(h.handovers, func(p period) bool {
		return underway.from <= p.from && p.until <= underway.until
	})
	outlasted := overlaps(h.disrupted, underway) && (underway.until-underway.from > retention || !hasCursor)
	return s.until >= underway.until && !forgotten && !outlasted && !overlaps(h.excused, underway)
}

// checkOrder checks that a subscriber's order agrees with that of the writes, and with that of all other subscribers.
func (h *History) checkOrder(s *Subscriber) {
	for i := 1; i < len(s.order); i++ {
		first, second := s.order[i-1], s.order[i]
		ordered := func(other *Subscriber) bool {
			from := min(h.writes[first].from, h.writes[second].from)
			return !overlaps(h.unordered, period{from: from, until: max(s.arrived[second], other.arrived[first])})
		}
		disagrees := func(other *Subscriber) bool {
			at, ok := other.arrived[second]
			return ok && at < other.arrived[first] && ordered(other)
		}
		if h.writes[second].until < h.writes[first].from && ordered(s) || slices.ContainsFunc(h.subscribers, disagrees) {
			h.Violation("messages out of order: at %v, a subscriber on %s has got %d after %d",
				s.arrived[second], s.node, second, first)
		}
	}
}

func overlaps(list []*period, p period) bool {
	return slices.ContainsFunc(list, func(q *period) bool { return q.from <= p.until && p.from <= q.until })
}
