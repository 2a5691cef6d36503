package pubsub

import (
	"cmp"
	"slices"
	"time"

	"phonond/fsm"
)

const (
	// A replica retains the events of the last retention, up to maxRetained bytes. That outlasts the silence after which a
	// node closes its subscribers. A pause between two entries counts as at most maxPause, so that an outage of the
	// group does not use up the time.
	retention, maxPause = omitAfter, time.Second
	maxRetained         = 8 << 20
	// maxUnsent replaces both limits while the leader has not sent the events to every node that it reaches.
	maxUnsent = 64 << 20
)

// entry holds the events of one log entry.
type entry struct {
	index       uint64
	count, size int
	at          time.Duration // by [backlog.clock]

	// Only a leader makes messages of the events, under Outbox.sending.
	events   []fsm.Event
	channels fsm.EventClass // which of the keyspace and keyevent channels were enabled
	parts    []part
}

// backlog holds a replica's latest entries that have events.
type backlog struct {
	entries []*entry
	size    int
	floor   uint64        // the last entry whose events are gone
	clock   time.Duration // the sum of the pauses between entries
	addedAt time.Duration
}

func (b *backlog) add(index uint64, events []fsm.Event, channels fsm.EventClass, now time.Duration) {
	b.clock += min(now-b.addedAt, maxPause)
	b.addedAt = now
	e := &entry{index: index, count: len(events), at: b.clock, events: events, channels: channels}
	for _, event := range events {
		e.size += sizeOfEvent(event)
	}
	b.entries = append(b.entries, e)
	b.size += e.size
}

// trim drops the oldest entries, but never the newest. All nodes have been sent the events up to sent, and this one
// those up to delivered. It returns the number of events that it has dropped before that.
func (b *backlog) trim(sent, delivered position) (dropped int) {
	for len(b.entries) > 1 {
		oldest := b.entries[0]
		recent := b.size <= maxRetained && b.clock-oldest.at <= retention
		if recent || endOf(oldest.index).after(sent) && b.size <= maxUnsent {
			break
		}
		if endOf(oldest.index).after(delivered) {
			dropped += oldest.count
		}
		b.entries[0] = nil
		b.entries = b.entries[1:]
		b.size -= oldest.size
		b.floor = oldest.index
	}
	return dropped
}

// after returns the first entries with events beyond a position, enough to fill a broadcast.
func (b *backlog) after(p position) []*entry {
	first, found := slices.BinarySearchFunc(b.entries, p.index, func(e *entry, index uint64) int {
		return cmp.Compare(e.index, index)
	})
	if found && p.part == lastPart {
		first++
	}
	end := first
	for size := 0; end < len(b.entries) && size < eventBatch; end++ {
		size += b.entries[end].size
	}
	return slices.Clone(b.entries[first:end])
}
