package pubsub

import (
	"context"
	"iter"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/tasks"
	"phonond/fsm"
)

// watermarkDelay is how long a node's cursor may lag behind the messages that were withheld from it. After a change of
// leader, a new subscriber there can get those.
const watermarkDelay = 100 * time.Millisecond

// Outbox publishes the messages and events of one group's entries, in log order: see ADR 61.
//
// Every replica retains the latest ones. A leader asks each node for its cursor, and sends from there. A node delivers
// only what continues its cursor, so it gets each message once, even while a deposed leader still sends.
type Outbox struct {
	Source
	channels func() fsm.EventClass
	wake     signal
	progress tasks.Broadcast // messages were sent or acknowledged

	// sending admits one flush at a time, the applier's or that of Run, so that messages leave in order.
	sending sync.Mutex

	// mu guards the fields below. It is acquired after sending, and is not held while messages are sent.
	mu        sync.Mutex
	backlog   backlog
	applied   uint64 // the backlog has the events up to this index
	watermark bool   // one is due
	term      *term  // nil unless this replica sends
}

// term is how far a leader has sent its messages. Outbox.mu guards it.
type term struct {
	number       uint64
	delivered    position // on this node
	destinations map[*peer]*destination
}

var _ group.Outbox = (*Outbox)(nil)

// Outbox returns the replica's outbox. channels returns the current notify-keyspace-events setting.
func (s Source) Outbox(channels func() fsm.EventClass) *Outbox {
	return &Outbox{Source: s, channels: channels, wake: newSignal()}
}

// Applied implements [group.Outbox]. A client's messages are sent before its reply, and mere events in the background.
func (o *Outbox) Applied(e group.Applied) {
	if e.Term != o.termNumber() {
		o.flush()
		o.begin(e)
	}
	o.add(e)
	if len(e.Events) > 0 && e.Term != 0 {
		if slices.ContainsFunc(e.Events, func(e fsm.Event) bool { return e.Class&fsm.EventPublished != 0 }) {
			o.flush()
		}
		tasks.Wake(o.wake)
	}
}

// termNumber returns the term in which this replica sends, or 0.
func (o *Outbox) termNumber() uint64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.term == nil {
		return 0
	}
	return o.term.number
}

// add puts the events of an entry into the backlog.
func (o *Outbox) add(e group.Applied) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.applied = e.Index
	if len(e.Events) > 0 {
		o.backlog.add(e.Index, e.Events, o.channels(), o.broker.cfg.Uptime())
		o.trim()
	}
}

// end returns the position up to which the backlog has the events.
func (o *Outbox) end() position {
	o.mu.Lock()
	defer o.mu.Unlock()
	return endOf(o.applied)
}

// begin starts or stops sending, from an entry on.
func (o *Outbox) begin(e group.Applied) {
	var t *term
	if e.Term != 0 {
		cursor := o.broker.deliver(stream{origin: o.origin, after: endOf(e.Index - 1)})
		t = &term{number: e.Term, delivered: cursor, destinations: map[*peer]*destination{}}
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.term = t
	tasks.Wake(o.wake)
}

// trim needs o.mu.
func (o *Outbox) trim() {
	sent, delivered := endOf(math.MaxUint64), endOf(math.MaxUint64)
	if t := o.term; t != nil {
		sent, delivered = t.delivered, t.delivered
		for _, d := range t.destinations {
			if (d.probing || d.streaming) && sent.after(d.passed) {
				sent = d.passed
			}
		}
	}
	o.broker.dropped.Add(int64(o.backlog.trim(sent, delivered)))
}

// Restored implements [group.Outbox].
func (o *Outbox) Restored(index, lastEvents uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.backlog, o.applied, o.term = backlog{floor: lastEvents}, index, nil
}

// Run implements [group.Outbox].
func (o *Outbox) Run(ctx context.Context) {
	defer o.broker.register(o)()
	defer o.flush()
	var delay <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-o.wake:
		case <-delay:
			delay = nil
			o.requestWatermark()
		}
		if again := o.flush(); again && delay == nil {
			delay = time.After(watermarkDelay)
		}
	}
}

// requestWatermark makes the next flush move all cursors to the last applied entry.
func (o *Outbox) requestWatermark() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.watermark = true
}

// takeWatermark returns the position of the watermark that is due, or the zero position.
func (o *Outbox) takeWatermark() position {
	o.mu.Lock()
	defer o.mu.Unlock()
	if !o.watermark {
		return position{}
	}
	o.watermark = false
	return endOf(o.applied)
}

// flush sends what it can. It reports whether a watermark must follow.
func (o *Outbox) flush() (again bool) {
	o.sending.Lock()
	defer o.sending.Unlock()
	o.mu.Lock()
	t := o.term
	o.mu.Unlock()
	switch {
	case t == nil || o.replaced():
		return false
	case !o.broker.cfg.Peers.Replicas.Running(): // it does not know the other nodes yet
		return true
	}

	upTo := o.takeWatermark()
	for _, p := range o.broker.members() {
		again = o.sendTo(t, p, upTo) || again
	}
	for after, parts := range o.batches(t, &t.delivered, upTo) {
		o.broker.deliver(stream{origin: o.origin, after: after, parts: parts})
	}
	o.mu.Lock()
	// Not by p.ctx, which also ends when this node stops: each reply would then cause a probe of every node.
	maps.DeleteFunc(t.destinations, func(p *peer, _ *destination) bool { return o.broker.peer(p.id) != p })
	o.trim()
	o.mu.Unlock()
	o.progress.Signal()
	return again
}

// batches yields the messages beyond *at, a broadcast at a time, each with the position before it. It advances *at only
// once the caller has handled a batch, so a break leaves that for the next call. It begins with a gap if events beyond
// *at are gone, and ends with a watermark if *at is then still before upTo. It needs o.sending.
func (o *Outbox) batches(t *term, at *position, upTo position) iter.Seq2[position, []part] {
	return func(yield func(position, []part) bool) {
		// Later entries are left to the next call, so that the other nodes get their turn.
		for end := o.end(); end.after(*at); {
			o.mu.Lock()
			after, entries, floor, current := *at, o.backlog.after(*at), o.backlog.floor, o.term == t
			o.mu.Unlock()
			parts := partsAfter(entries, after)
			if len(parts) == 0 && upTo.after(after) {
				parts = []part{{position: upTo}}
			}
			missed := position{index: floor, part: gapPart}
			gap := floor > 0 && missed.after(after)
			if gap {
				parts = slices.Insert(parts, 0, part{position: missed})
			}
			if !current || len(parts) == 0 {
				return
			}
			if !yield(after, parts) {
				return
			}
			if gap {
				o.broker.lost.Add(1) // the number is unknown
			}
			o.mu.Lock()
			*at = parts[len(parts)-1].position
			o.mu.Unlock()
		}
	}
}

// register lets the broker reach an outbox until the returned function is called.
func (b *Broker) register(o *Outbox) (unregister func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.outboxes = append(slices.Clip(b.outboxes), o)
	return func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.outboxes = slices.DeleteFunc(slices.Clone(b.outboxes), func(other *Outbox) bool { return other == o })
	}
}

func (b *Broker) allOutboxes() []*Outbox {
	b.mu.RLock()
	defer b.mu.RUnlock()
	return b.outboxes
}

// EventsChanged must be called after notify-keyspace-events has changed. It moves all cursors past the earlier entries,
// for which a replica that replays its log would derive events under the new setting.
func (b *Broker) EventsChanged() {
	for _, o := range b.allOutboxes() {
		o.requestWatermark()
		tasks.Wake(o.wake)
	}
}
