package everywhere

import (
	"slices"

	"phonond/fsm"
)

// Intent keeps buckets open for a write. While it is ready and not closed, every entry declares them.
type Intent struct {
	ledger  *Ledger
	buckets fsm.Buckets // nil when it is closed
	seq     uint64      // the announcement that has all of them
	done    func(*Intent, bool)
}

// Open opens an intent. It calls done once, possibly before it returns: when no replica reads the buckets any more,
// or with ready false when the leadership has ended. done must not block.
func (l *Ledger) Open(buckets fsm.Buckets, done func(i *Intent, ready bool)) {
	l.mu.Lock()
	i := &Intent{ledger: l, buckets: buckets, done: done}
	for _, name := range buckets {
		b := l.buckets[name]
		if b == nil {
			b = &bucket{seq: l.last.Seq + 1}
			l.buckets[name] = b
		}
		b.intents++
		i.seq = max(i.seq, b.seq)
	}
	closed, ready := l.closed, l.ready(i.seq, l.uptime())
	if !closed && !ready {
		l.waiting = append(l.waiting, i)
		l.signal()
	}
	l.mu.Unlock()
	if closed || ready {
		done(i, !closed)
	}
}

// Close ends the intent. It is safe at any time, and more than once: an entry in flight keeps its buckets open
// by itself. i may be nil.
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
	l.signal()
}

// Declare returns the buckets that the next entry may change. They stay open until [Ledger.Applied] is called
// with them, and so for good if the outcome of the entry is unknown.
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

// Applied notes that the leader has applied the entry that declared buckets.
func (l *Ledger) Applied(buckets fsm.Buckets, index uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.index = max(l.index, index)
	for _, name := range buckets {
		l.buckets[name].entries--
	}
	l.signal()
}
