package metrics

// This part keeps what a node has measured in the last hour, and what happened there. It needs no other program, and a bounded piece
// of memory.

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"
)

const (
	// Every is the time between two values of a series.
	Every = 10 * time.Second
	kept  = int(time.Hour / Every)
	// maxEvents is how many events are kept, and how many entries of the audit log besides.
	maxEvents = 500
)

// Missing stands for a value that was not measured: the node did not run, or did not do this.
const Missing = -1

// Name names a series. Group is "" if it is about the whole node.
type Name struct {
	What  string `json:"what"`
	Group string `json:"group"`
}

// Series has the values of one measure, the oldest first.
type Series struct {
	Name
	Values []int64 `json:"values"`
}

// Event is something that happened on a node.
type Event struct {
	At    int64  `json:"at"` // Unix time in ms
	What  string `json:"what"`
	Group string `json:"group"` // "" if it is about the whole node
	Who   string `json:"who"`   // the user, for what an operator did
	Node  string `json:"node"`  // the node that it is about, "" if it is this one

	// Only entries of the audit log have these: see [redisproto.AuditEntry].
	Client  string `json:"client,omitempty"`
	Outcome string `json:"outcome,omitempty"`
	command string // the name
}

// History is what a node tells of its last hour.
type History struct {
	From   int64    `json:"from"` // Unix time in seconds of the first values
	Series []Series `json:"series"`
	Events []Event  `json:"events"`
}

// Recorder keeps the last hour of a node.
type Recorder struct {
	Uptime func() time.Duration // goes on while the machine sleeps

	mu     sync.Mutex
	slot   int64     // the number of the latest values, in steps of Every since the machine has started
	at     time.Time // when these values came
	series map[Name]*[kept]int64
	events []Event
	audit  []Event
}

// Note stores the present values. A series that is not among them gets [Missing].
func (r *Recorder) Note(now time.Time, values map[Name]int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	slot := int64(r.Uptime() / Every)
	if r.series == nil {
		r.series, r.slot = map[Name]*[kept]int64{}, slot-1
	}
	for gap := max(r.slot+1, slot-int64(kept)+1); gap <= slot; gap++ {
		for _, s := range r.series {
			s[gap%int64(kept)] = Missing
		}
	}
	r.slot, r.at = slot, now
	for name, v := range values {
		s := r.series[name]
		if s == nil {
			s = new([kept]int64)
			for i := range s {
				s[i] = Missing
			}
			r.series[name] = s
		}
		s[slot%int64(kept)] = v
	}
	maps.DeleteFunc(r.series, func(_ Name, s *[kept]int64) bool {
		return !slices.ContainsFunc(s[:], func(v int64) bool { return v != Missing }) // of a group that has left the node
	})
}

// Tell notes that something happened.
func (r *Recorder) Tell(e Event) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.events) == maxEvents {
		r.events = slices.Delete(r.events, 0, 1)
	}
	r.events = append(r.events, e)
}

// Since returns the values that came after a Unix time in seconds, and the events.
func (r *Recorder) Since(after int64) (h History) {
	r.mu.Lock()
	defer r.mu.Unlock()
	last := r.at.Unix()
	n := int(min(max((last-after)/int64(Every/time.Second), 0), int64(kept)))
	if r.series == nil {
		n = 0
	}
	h.From = last - int64(n-1)*int64(Every/time.Second)
	for name, s := range r.series {
		values := make([]int64, n)
		for i := range values {
			values[i] = s[(r.slot-int64(n-1-i)+int64(kept))%int64(kept)]
		}
		h.Series = append(h.Series, Series{name, values})
	}
	slices.SortFunc(h.Series, func(a, b Series) int { return cmp.Or(cmp.Compare(a.What, b.What), cmp.Compare(a.Group, b.Group)) })
	for _, e := range slices.Concat(r.events, r.audit) {
		if e.At > max(after, last-3600)*1000 {
			h.Events = append(h.Events, e)
		}
	}
	slices.SortStableFunc(h.Events, func(a, b Event) int { return cmp.Compare(a.At, b.At) })
	return h
}
