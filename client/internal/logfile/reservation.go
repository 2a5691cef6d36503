package logfile

import (
	"errors"
	"maps"
	"sync"
)

// errReserved starts another pass, because another log has yielded lines of a source since this one began.
var errReserved = errors.New("another log has reserved the source")

// Reservations say for which log this process has last yielded lines of each source of an aggregator. Until those are
// counted, the cluster cannot tell that log's file from another one with the same header. The zero value is empty.
type Reservations struct {
	mu       sync.Mutex
	bySource map[string]*reservation
}

// reservation is immutable.
type reservation struct {
	log     string // an absolute path
	start   int64  // the position before the log's lines
	yielded source
}

// ofOthers returns the reservations of all logs but one, by source.
func (r *Reservations) ofOthers(log string) map[string]*reservation {
	r.mu.Lock()
	defer r.mu.Unlock()
	others := maps.Clone(r.bySource)
	maps.DeleteFunc(others, func(_ string, each *reservation) bool { return each.log == log })
	return others
}

// reserve fails if another log has a reservation of the source that is not among the seen ones.
func (r *Reservations) reserve(next *reservation, seen map[string]*reservation) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	name := next.yielded.name()
	if current := r.bySource[name]; current != nil && current.log != next.log && current != seen[name] {
		return errReserved
	}
	if r.bySource == nil {
		r.bySource = map[string]*reservation{}
	}
	r.bySource[name] = next
	return nil
}
