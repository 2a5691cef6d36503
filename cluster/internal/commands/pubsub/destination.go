package pubsub

import (
	"slices"
	"time"

	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/tasks"
)

// streamWindow is how many bytes of a group's messages may be in flight to one node.
const streamWindow = 4 << 20

// restartDelay paces the streams to a node that answers lease requests but refuses broadcasts, as after a recovery.
const restartDelay = 100 * time.Millisecond

// destination is a leader's stream to another node. Any error ends it, and [Broker.noteReturn] starts the next.
// Outbox.mu guards the fields. While it streams, only the holder of Outbox.sending writes passed, and uses sent.
type destination struct {
	probing   bool     // the node is expected to report its cursor, and may need any message
	streaming bool     // the node has reported its cursor, and nothing has failed since
	passed    position // the messages up to here were sent or withheld
	sent      position
	awaited   position // that of the last message for which the node may have a subscriber
	acked     position
	inFlight  int
	waiting   int // the size of the batch that did not fit into the window
}

// hasRoom reports whether the next batch may be sent. One that exceeds the window travels alone, because
// [rpc.Peers.Notify] could refuse it behind others.
func (d *destination) hasRoom() bool { return d.inFlight == 0 || d.inFlight+d.waiting < streamWindow }

// noteReturn restarts the streams to a node that answers again after a failed broadcast, or may have restarted.
func (b *Broker) noteReturn(p *peer, restarted bool) {
	if p.lagging.Swap(false) || restarted {
		for _, o := range b.allOutboxes() {
			o.probe(p)
		}
	}
}

// probe starts a stream by asking a node for its cursor. A node that has none starts from this node's.
func (o *Outbox) probe(p *peer) {
	silent := o.broker.cfg.Peers.Silent(p.id)
	o.mu.Lock()
	if o.term == nil {
		o.mu.Unlock()
		return
	}
	d, from := &destination{probing: !silent}, o.term.delivered
	o.term.destinations[p] = d
	o.mu.Unlock()
	o.notify(p, d, appendNumbered(nil, stream{origin: o.origin, after: from}), func() {
		// A cursor beyond this log may be in that of a removed group, and becomes void once the node learns of this one.
		if d.acked.after(from) && d.acked.index > o.applied {
			d.acked = from
		}
		d.streaming, d.passed, d.sent = true, d.acked, d.acked
		o.watermark = true
		tasks.Wake(o.wake)
	})
}

// notify sends a broadcast. It calls acknowledged, unless that is nil, under o.mu.
func (o *Outbox) notify(p *peer, d *destination, body []byte, acknowledged func()) {
	size := len(body) + broadcastCost
	o.mu.Lock()
	d.inFlight += size
	o.mu.Unlock()
	o.broker.cfg.Peers.Notify(p.id, o.origin, body, func(reply []byte, err error) {
		defer o.progress.Signal()
		o.mu.Lock()
		defer o.mu.Unlock()
		if !d.hasRoom() {
			tasks.Wake(o.wake)
		}
		d.inFlight -= size
		d.probing = false
		if err == nil {
			d.acked, err = decodePosition(reply)
		}
		if err != nil {
			d.streaming = false
			p.lagging.Store(true)
			// Lease requests find out when the node answers again.
			time.AfterFunc(restartDelay, func() { tasks.Wake(p.imported.wake) })
		} else if acknowledged != nil {
			acknowledged()
		}
	})
}

// admit reports whether parts may be sent now. If they lack room, an acknowledgement causes another flush.
func (o *Outbox) admit(d *destination, parts []part, awaited bool) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	d.waiting = 0
	for _, p := range parts {
		d.waiting += p.size
	}
	if !d.streaming || !d.hasRoom() {
		return false
	}
	d.waiting = 0
	if awaited {
		d.awaited = parts[len(parts)-1].position
	}
	return true
}

// sendTo sends a node the messages that it may have subscribers for, as far as its window allows. It reports whether it
// has withheld the last ones.
func (o *Outbox) sendTo(t *term, p *peer, upTo position) (withheld bool) {
	o.mu.Lock()
	d := t.destinations[p]
	ready := d != nil && d.streaming && d.hasRoom()
	o.mu.Unlock()
	if d == nil {
		o.probe(p)
	}
	if !ready {
		return false
	}

	send := func(parts []part, awaited bool) (sent bool) {
		if !o.admit(d, parts, awaited) {
			return false
		}
		s := stream{origin: o.origin, after: d.sent, parts: parts}
		d.sent = parts[len(parts)-1].position
		body := appendNumbered(nil, s)
		if len(body) > rpc.MaxNotification { // it would fail again in each stream
			last := &parts[len(parts)-1] // only that can be large
			o.broker.lost.Add(int64(len(last.messages)))
			last.messages = nil
			body = appendNumbered(nil, s)
		}
		o.notify(p, d, body, nil)
		return true
	}
	for _, parts := range o.batches(t, &d.passed, upTo) {
		if wanted, awaited := o.broker.filter(p, parts); len(wanted) > 0 && !send(wanted, awaited) {
			return false
		}
	}
	if upTo.after(d.sent) && d.passed.after(d.sent) {
		send([]part{{position: d.passed}}, false)
	}
	return d.passed.after(d.sent)
}

// filter returns the watermarks and the messages to send to a node, and whether it may have subscribers for them.
func (b *Broker) filter(p *peer, parts []part) (wanted []part, awaited bool) {
	for _, each := range parts {
		if len(each.messages) > 0 {
			counts, counted := make([]int, len(each.messages)), false
			if each.messages, counted = p.imported.route(each.messages, counts, b.cfg.Uptime()); len(each.messages) == 0 {
				continue
			}
			awaited = awaited || !counted || slices.Max(counts) > 0
		}
		wanted = append(wanted, each)
	}
	return wanted, awaited
}

// AfterDelivery implements [group.Outbox]. It waits for at most replyTimeout.
func (o *Outbox) AfterDelivery(done func()) {
	end := o.lastPosition()
	if o.hasDelivered(end) {
		done()
		return
	}
	go func() {
		defer done()
		timeout := time.After(replyTimeout)
		for progress := o.progress.Wait(); !o.hasDelivered(end); progress = o.progress.Wait() {
			select {
			case <-progress:
			case <-timeout:
				return
			}
		}
	}()
}

func (o *Outbox) lastPosition() position {
	o.mu.Lock()
	defer o.mu.Unlock()
	if entries := o.backlog.entries; len(entries) > 0 {
		return endOf(entries[len(entries)-1].index)
	}
	return position{}
}

// hasDelivered reports whether the reachable nodes with subscribers have the messages up to end.
func (o *Outbox) hasDelivered(end position) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.term == nil {
		return true
	}
	for p, d := range o.term.destinations {
		if d.probing && p.imported.mayHaveSubscribers() {
			return false
		}
		if d.streaming && end.after(d.acked) && (d.awaited.after(d.acked) || end.after(d.passed)) {
			return false
		}
	}
	return true
}
