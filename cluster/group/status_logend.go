package group

import "sync"

// recentEnds is how many looks [Status.Recent] is old.
const recentEnds = 3

// logEnds remembers where the log ended at the last looks, one a second. Under load every replica lacks the entries that are on
// their way. So a replica counts as up to date if it has what the leader's log had a moment ago.
type logEnds struct {
	mu   sync.Mutex
	ends [recentEnds]uint64 // the oldest one first
}

// begin is called when the replica is opened, so that its log never seems empty.
func (l *logEnds) begin(end uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := range l.ends {
		l.ends[i] = end
	}
}

func (l *logEnds) note(end uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	copy(l.ends[:], l.ends[1:])
	l.ends[recentEnds-1] = end
}

func (l *logEnds) oldest() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.ends[0]
}
