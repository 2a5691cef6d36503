package pubsub

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/tasks"
	"phonond/fsm"
)

const (
	// A replica retains the events of the last retention, up to maxRetained bytes. A pause between two entries counts
	// as at most maxPause, so that a long election does not use up the time.
	retention, maxPause = 10 * time.Second, time.Second
	maxRetained         = 8 << 20
	// watermarkDelay is how long a node's position may lag behind the messages that were withheld from it. It bounds how
	// old a resent message can be for a new subscriber.
	watermarkDelay = 100 * time.Millisecond
)

// retained holds the events of one entry.
type retained struct {
	index    uint64
	events   []fsm.Event
	channels fsm.EventClass // which of the keyspace and keyevent channels were enabled
	size     int
	at       time.Duration // by [Outbox.clock]
}

// Outbox publishes the messages and events of one group's entries, in log order: see ADR 61.
//
// Every replica retains the latest ones. The leader sends them, and a new leader first resends all that it has. So each
// sender's stream has no gaps, and a node that delivers only what is beyond its [position] gets each message once,
// even while a deposed leader still sends.
type Outbox struct {
	Source
	channels func() fsm.EventClass
	wake     signal

	sending  sync.Mutex // held from taking entries until they are sent; acquired before mu
	withheld bool       // some node has not been sent the last position

	mu        sync.Mutex
	entries   []retained
	size      int
	clock     time.Duration // the sum of the pauses between entries
	addedAt   time.Duration // by Config.Uptime
	floor     uint64        // the events up to this entry are gone
	applied   uint64        // the last entry that was reported
	term      uint64        // the term in which this replica sends, or 0
	resendTo  uint64        // an earlier leader may have sent the entries up to this one
	unsent    int           // how many of the last entries are to be sent
	watermark bool          // one is due
	numbered  bool          // all nodes know positions
}

var _ group.Outbox = (*Outbox)(nil)

// Outbox returns the replica's outbox. channels returns the current notify-keyspace-events setting.
func (s Source) Outbox(channels func() fsm.EventClass) *Outbox {
	return &Outbox{Source: s, channels: channels, wake: newSignal()}
}

// Applied implements [group.Outbox]. A client's messages are sent before its reply, and mere events in the background.
func (o *Outbox) Applied(e group.Applied) {
	if e.Numbered && !o.numbered { // only this goroutine writes the field
		o.flush() // the earlier events have no positions
	}
	o.add(e)
	if e.Term == 0 {
		return
	}
	if slices.ContainsFunc(e.Events, func(e fsm.Event) bool { return e.Class&fsm.EventPublished != 0 }) {
		o.flush()
	}
	tasks.Wake(o.wake)
}

func (o *Outbox) add(e group.Applied) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if e.Numbered != o.numbered || !e.Numbered && o.unsent == 0 { // what has no position must not be resent
		o.entries, o.size, o.unsent, o.term = nil, 0, 0, 0
	}
	switch {
	case e.Term == 0:
		o.unsent = 0
	case e.Term != o.term && e.Numbered:
		o.unsent, o.resendTo, o.watermark = len(o.entries), e.Index-1, true
	}
	o.applied, o.term, o.numbered = e.Index, e.Term, e.Numbered
	if len(e.Events) == 0 {
		return
	}

	now := o.broker.cfg.Uptime()
	o.clock += min(now-o.addedAt, maxPause)
	o.addedAt = now
	r := retained{index: e.Index, events: e.Events, channels: o.channels(), at: o.clock}
	for _, event := range e.Events {
		r.size += sizeOfEvent(event)
	}
	o.entries = append(o.entries, r)
	o.size += r.size
	if o.term != 0 {
		o.unsent++
	}
	o.trim()
}

// trim drops the oldest entries, but never the newest.
func (o *Outbox) trim() {
	for len(o.entries) > 1 {
		oldest, unsent := o.entries[0], o.unsent == len(o.entries)
		if o.size <= maxRetained && (unsent || o.clock-oldest.at <= retention) {
			return
		}
		if unsent {
			o.unsent--
			o.broker.dropped.Add(int64(len(oldest.events)))
		}
		o.entries[0] = retained{}
		o.entries = o.entries[1:]
		o.size -= oldest.size
		o.floor = oldest.index
	}
}

// Restored implements [group.Outbox].
func (o *Outbox) Restored(index uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.entries, o.size, o.unsent, o.term, o.floor = nil, 0, 0, 0, index
}

// Run implements [group.Outbox].
func (o *Outbox) Run(ctx context.Context) {
	var delay <-chan time.Time
	for returned := o.broker.returned.Wait(); ; {
		select {
		case <-ctx.Done():
			o.flush()
			return
		case <-o.wake:
		case <-returned:
			returned = o.broker.returned.Wait()
			o.requestWatermark()
		case <-delay:
			delay = nil
			o.requestWatermark()
		}
		if again := o.flush(); again && delay == nil {
			delay = time.After(watermarkDelay)
		}
	}
}

func (o *Outbox) requestWatermark() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.watermark = true
}

// flush sends what is due. It reports whether a watermark must follow.
func (o *Outbox) flush() (again bool) {
	o.sending.Lock()
	defer o.sending.Unlock()
	o.mu.Lock()
	if leads := o.term != 0; !leads || !o.broker.cfg.Peers.Replicas.Running() { // a starting node sends nothing yet
		o.mu.Unlock()
		return leads
	}
	entries := slices.Clone(o.entries[len(o.entries)-o.unsent:])
	floor, applied, resendTo, watermark, numbered := o.floor, o.applied, o.resendTo, o.watermark, o.numbered
	o.unsent, o.watermark = 0, false
	o.mu.Unlock()

	if !numbered {
		for parts := range batches(entries) {
			o.broadcast(messagesOf(parts))
		}
		return false
	}
	old, _ := slices.BinarySearchFunc(entries, resendTo+1, func(r retained, index uint64) int { return cmp.Compare(r.index, index) })
	for parts := range batches(entries[:old]) {
		o.send(stream{origin: o.origin, resent: true, floor: floor, parts: parts})
	}
	for parts := range batches(entries[old:]) {
		o.send(stream{origin: o.origin, parts: parts})
	}
	if watermark {
		o.send(stream{origin: o.origin, parts: []part{{position: position{index: applied, part: lastPart}}}})
		o.withheld = false
	}
	return o.withheld
}

// send passes each node the messages that it may have subscribers for. A watermark has none, and goes to all.
func (o *Outbox) send(s stream) {
	b := o.broker
	if o.replaced() {
		return
	}
	for _, p := range b.others() {
		wanted := s
		wanted.parts = p.imported.filter(s.parts, b.cfg.Uptime())
		o.withheld = o.withheld || len(wanted.parts) < len(s.parts)
		if len(wanted.parts) > 0 {
			b.sendStream(p, wanted)
		}
	}
	b.deliver(s)
}
