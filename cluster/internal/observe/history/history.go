// Package history keeps the last hour of each node's metrics and events in memory, for PHONON.HISTORY and the console.
// Package node runs its [Sampler] and [Archive]. It never writes to disk.
package history

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"phonond/redisproto"
)

const (
	// SampleInterval is the time between two values of a series.
	SampleInterval = 10 * time.Second
	kept           = int(time.Hour / SampleInterval)
	// MaxEvents is how many events are retained, and separately how many audit entries.
	MaxEvents = 500
)

// Missing marks a value that was not measured, because the node was down or the series did not apply.
const Missing = -1

// Name identifies a series. Group is "" for node-wide series.
type Name struct {
	What  string `json:"what"`
	Group string `json:"group"`
}

// Series holds the values of one time series, oldest first.
type Series struct {
	Name
	Values []int64 `json:"values"`
}

// Event is an entry in a node's history.
type Event struct {
	At    int64  `json:"at"` // Unix time in ms
	What  string `json:"what"`
	Group string `json:"group"` // "" for node-wide events
	Who   string `json:"who"`   // the user, for audit entries
	Node  string `json:"node"`  // the node concerned, or "" for this node

	// These fields are set only in audit entries: see [redisproto.AuditEntry].
	Client  string `json:"client,omitempty"`
	Outcome string `json:"outcome,omitempty"`
	Command string `json:"command,omitempty"` // the command name
	Key     string `json:"key,omitempty"`
}

// History is a node's series and events from the last hour.
type History struct {
	From   int64    `json:"from"` // Unix time, in seconds, of the first value
	Series []Series `json:"series"`
	Events []Event  `json:"events"`
}

// Recorder keeps the last hour of a node's series and events in bounded memory. Time is divided into slots of one
// [SampleInterval]. Each series is a ring buffer, which holds the sample of a slot at the index slot % kept.
type Recorder struct {
	Uptime func() time.Duration // a monotonic clock that keeps running during suspend

	mu     sync.Mutex
	slot   int64     // index of the latest sample: uptime divided by SampleInterval
	at     time.Time // wall-clock time of the latest sample
	series map[Name]*[kept]int64
	events []Event
	audit  []Event
}

// Record stores one sample. Series absent from values get [Missing].
func (r *Recorder) Record(now time.Time, values map[Name]int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	slot := int64(r.Uptime() / SampleInterval)
	if r.series == nil {
		r.series = map[Name]*[kept]int64{}
		r.slot = slot - 1
	}

	// The positions after the previous sample still hold values from an hour ago, so clear them up to the current slot.
	// There are several if the process was paused.
	for gap := max(r.slot+1, slot-int64(kept)+1); gap <= slot; gap++ {
		for _, s := range r.series {
			s[gap%int64(kept)] = Missing
		}
	}
	r.slot = slot
	r.at = now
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
		// Drop series without any value, such as those of a replica that has left the node.
		return !slices.ContainsFunc(s[:], func(v int64) bool { return v != Missing })
	})
}

// AddEvent appends an event, evicting the oldest if necessary.
func (r *Recorder) AddEvent(e Event) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.events) == MaxEvents {
		r.events = slices.Delete(r.events, 0, 1)
	}
	r.events = append(r.events, e)
}

// AddNodeEvent records that something has just happened to a node.
func (r *Recorder) AddNodeEvent(node, what string) {
	r.AddEvent(Event{At: time.Now().UnixMilli(), Node: node, What: what})
}

// Since returns the values and events after a Unix time in seconds.
func (r *Recorder) Since(after int64) (h History) {
	r.mu.Lock()
	defer r.mu.Unlock()
	last := r.at.Unix()
	n := int(min(max((last-after)/stepSeconds, 0), int64(kept)))
	if r.series == nil {
		n = 0
	}
	h.From = last - int64(n-1)*stepSeconds
	for name, s := range r.series {
		values := make([]int64, n)
		for i := range values {
			values[i] = s[(r.slot-int64(n-1-i)+int64(kept))%int64(kept)]
		}
		h.Series = append(h.Series, Series{Name: name, Values: values})
	}
	sortSeries(h.Series)
	for _, e := range slices.Concat(r.events, r.audit) {
		if e.At > max(after, last-3600)*1000 {
			h.Events = append(h.Events, e)
		}
	}
	slices.SortStableFunc(h.Events, func(a, b Event) int { return cmp.Compare(a.At, b.At) })
	return h
}

func sortSeries(list []Series) {
	slices.SortFunc(list, func(a, b Series) int {
		return cmp.Or(cmp.Compare(a.What, b.What), cmp.Compare(a.Group, b.Group))
	})
}

// AddAudit adds an audit entry to the history. A full history evicts the oldest entry of the busiest user's
// most frequent command; a user's denied commands count as a separate user. So a flood of commands evicts only
// its own entries.
func (r *Recorder) AddAudit(e Event) {
	r.mu.Lock()
	defer r.mu.Unlock()
	expired := e.At - time.Hour.Milliseconds()
	r.audit = append(slices.DeleteFunc(r.audit, func(old Event) bool { return old.At < expired }), e)
	if len(r.audit) <= MaxEvents {
		return
	}
	type source struct {
		user   string
		denied bool
	}
	sourceOf := func(e *Event) source { return source{user: e.Who, denied: e.Outcome == redisproto.AuditDenied} }
	busiest := sourceOf(&r.audit[firstOfLargest(r.audit, func(e *Event) (source, bool) { return sourceOf(e), true })])
	i := firstOfLargest(r.audit, func(e *Event) ([2]string, bool) {
		return [2]string{e.Command, e.Outcome}, sourceOf(e) == busiest
	})
	r.audit = slices.Delete(r.audit, i, i+1)
}

// firstOfLargest returns the index of the first event in the largest class. class returns false for events to
// ignore.
func firstOfLargest[K comparable](events []Event, class func(*Event) (K, bool)) (first int) {
	sizes, largest := map[K]int{}, 0
	for i := len(events) - 1; i >= 0; i-- {
		if k, ok := class(&events[i]); ok {
			sizes[k]++
			if sizes[k] >= largest {
				first, largest = i, sizes[k]
			}
		}
	}
	return first
}
