package everywhere

import (
	"slices"

	"phonond/cluster/internal/tasks"
	"phonond/fsm"
)

// Intent is a write intent: it stops replicas from reading some hash buckets of keys locally. From when all
// replicas know of it until it is closed, every log entry lists those buckets as ones that it may change.
type Intent struct {
	ledger  *Ledger
	buckets fsm.Buckets // the key buckets that the intent covers; nil once closed
	seq     uint64      // sequence number of the first announcement that lists all the intent's buckets
	done    func(*Intent, bool)
}

// Open opens a write intent. It calls done once, possibly before returning: with ready true when no replica can
// read the buckets locally, or with ready false when the leadership has ended. done must not block.
func (l *Ledger) Open(buckets fsm.Buckets, done func(i *Intent, ready bool)) {
	l.mu.Lock()
	i := &Intent{ledger: l, buckets: buckets, done: done}
	// A bucket that is not open yet goes into the next announcement. One that another write has opened keeps its
	// earlier announcement, so the intent may be ready at once.
	for _, name := range buckets {
		b := l.buckets[name]
		if b == nil {
			b = &bucket{seq: l.last.Seq + 1}
			l.buckets[name] = b
		}
		b.intents++
		i.seq = max(i.seq, b.seq)
	}

	closed := l.closed
	ready := l.ready(i.seq, l.uptime())
	if !closed && !ready {
		l.waiting = append(l.waiting, i)
		tasks.Wake(l.wake)
	}
	l.mu.Unlock()

	if closed || ready {
		done(i, !closed)
	}
}

// Close closes the write intent. It is idempotent and safe at any time, because the key buckets that an
// in-flight entry may change stay blocked for local reads until it is applied. i may be nil.
func (i *Intent) Close() {
	if i == nil {
		return
	}
	l := i.ledger
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, name := range i.buckets {
		l.buckets[name].intents--
	}
	i.buckets = nil
	tasks.Wake(l.wake)
}

// Declare returns the key buckets that the next entry may change. Local reads of them stay blocked until they
// are passed to [Ledger.Applied], which never happens if the entry's outcome is unknown.
func (l *Ledger) Declare() (buckets fsm.Buckets) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.buckets) == 0 {
		return nil
	}
	now := l.uptime()
	for name, b := range l.buckets {
		if b.intents > 0 && l.ready(b.seq, now) {
			b.entries++
			buckets = append(buckets, name)
		}
	}
	slices.Sort(buckets)
	return buckets
}

// Applied records that the leader has applied the entry at index, for which Declare had returned buckets.
func (l *Ledger) Applied(buckets fsm.Buckets, index uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.index = max(l.index, index)
	for _, name := range buckets {
		l.buckets[name].entries--
	}
	tasks.Wake(l.wake)
}
