package pubsub

import (
	"context"
	"maps"
	"math/rand/v2"
	"time"

	"phonond/cluster/internal/tasks"
	"phonond/redisproto"
)

// Every peer keeps a copy of this node's table of subscriber counts, so that it need not send messages that nobody here
// subscribes to. A stale copy would then lose the messages for a new subscriber. So a peer may filter messages only
// while it holds a lease from this node, and sends all messages otherwise.
//
// Before this node confirms a subscription, it waits until each peer has acknowledged the new count. If a peer does not
// respond, this node stops renewing its lease, and waits for that to expire instead.

const (
	// leaseDuration is how long after granting a lease this node assumes that the holder filters messages.
	leaseDuration = time.Second
	// startTimeout is how long a subscription waits for this node to start. It outlasts any lease of the previous run.
	startTimeout = 30 * time.Second
	// reopenInterval is the delay before a stream that could not be established is tried again.
	reopenInterval = time.Second
	// maxUpdate is the size in bytes at which an update is split. Each topic counts as its name plus topicCost.
	maxUpdate = 8 << 20
	topicCost = 8
	// maxEnded limits the bytes of ended subscriptions that wait for an update. Each counts as its name plus endedCost.
	maxEnded  = 4 << 20
	endedCost = 64
)

// export sends this node's table to one peer, as a stream of numbered updates with one in flight. Any error ends
// the stream, and the next one starts with the whole table, so no update is ever repeated or skipped.
//
// Invariant: while the peer holds a lease, its copy has every change for which [Broker.Announce] has returned.
//
// Broker.mu guards the fields. acked and skipped are values of Broker.version.
type export struct {
	wake     signal
	stream   uint64                   // the id of the open stream; 0 if there is none
	unsent   map[redisproto.Topic]int // the counts for the next update; nil without a stream
	ended    int                      // the size of the topics in unsent that have lost their last subscriber
	acked    uint64                   // the peer has all changes up to this one
	skipped  uint64                   // Announce gave up on this change; no lease is granted until it is acked
	leaseEnd time.Duration            // when the peer's lease has expired, by Config.Uptime
	stalled  bool                     // the peer is not acknowledging, so Announce waits only for its lease
	progress tasks.Broadcast          // signalled when acked or stalled is set
}

func (e *export) setStalled(stalled bool) {
	e.stalled = stalled
	e.progress.Signal()
}

// record adds a count to the next update. Ended subscriptions are charged to no client, so if too many of them wait for
// a slow peer, record ends the stream instead.
func (e *export) record(t redisproto.Topic, count int) {
	if e.unsent == nil {
		return
	}
	e.unsent[t] = count
	if count > 0 {
		return
	}
	if e.ended += len(t.Name) + endedCost; e.ended > maxEnded {
		e.stream, e.unsent = 0, nil
		tasks.Wake(e.wake)
	}
}

// SetSubscribers records the number of this node's subscribers of t, for the next [Broker.Announce].
func (b *Broker) SetSubscribers(t redisproto.Topic, count int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if count > b.local.Count(t) {
		b.startDeadline = b.cfg.Uptime() + startTimeout
	}
	b.local.set(t, count)
	b.version++
	for _, p := range b.members() {
		p.export.record(t, count)
	}
}

// Announce sends the recorded subscriber counts to the other nodes. It waits until each node has acknowledged them or
// has no lease left, which takes at most replyTimeout plus leaseDuration once this node has started. It returns
// false if the node stops without having started, so that no subscription may be confirmed.
func (b *Broker) Announce(ctx context.Context) (ok bool) {
	if !b.awaitStart(ctx) {
		return false
	}
	b.mu.RLock()
	version := b.version
	peers := b.members()
	for _, p := range peers {
		if len(p.export.unsent) > 0 {
			tasks.Wake(p.export.wake)
		}
	}
	b.mu.RUnlock()
	now := b.cfg.Uptime()
	for _, p := range peers {
		deadline := now + replyTimeout
		if b.cfg.Peers.Silent(p.id) {
			deadline = now
		}
		b.awaitPeer(ctx, p, version, deadline)
	}
	return true
}

// awaitStart delays the confirmation of new subscriptions, because no message can reach a node that has not started.
// It returns false if the node stops first.
func (b *Broker) awaitStart(ctx context.Context) (ok bool) {
	b.mu.RLock()
	left, idle := b.startDeadline-b.cfg.Uptime(), b.local.empty()
	b.mu.RUnlock()
	if idle || left <= 0 {
		return true
	}
	select {
	case <-b.started: // decides even if the node is stopping too
		return true
	default:
	}
	select {
	case <-b.started:
	case <-time.After(left):
	case <-ctx.Done():
	case <-b.cfg.Tasks.Ctx.Done():
		return false
	}
	return true
}

// awaitPeer waits until p has acknowledged version. After the deadline, it waits only for p's lease to expire.
func (b *Broker) awaitPeer(ctx context.Context, p *peer, version uint64, deadline time.Duration) {
	for ctx.Err() == nil {
		b.mu.Lock()
		left := p.export.remaining(version, b.cfg.Uptime(), deadline)
		progress := p.export.progress.Wait()
		b.mu.Unlock()
		if left <= 0 {
			return
		}
		select {
		case <-progress:
		case <-time.After(left):
		case <-ctx.Done():
		}
	}
}

// remaining returns how much longer to wait for the acknowledgement of version. When it gives up, it stops the
// renewal of the lease.
func (e *export) remaining(version uint64, now, deadline time.Duration) time.Duration {
	switch {
	case e.acked >= version:
		return 0
	case e.stalled:
	case now < deadline:
		return deadline - now
	default:
		e.setStalled(true)
	}
	e.skipped = max(e.skipped, version)
	return e.leaseEnd - now
}

// serveLease handles a lease request from another node. It refuses, with an empty reply, if the peer's copy is not from
// the open stream, or lacks a change that Announce has stopped waiting for.
func (b *Broker) serveLease(in []byte) ([]byte, error) {
	node, stream, err := decodeLeaseRequest(in)
	p := b.peer(node)
	if err != nil || p == nil {
		return nil, err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	e := &p.export
	if stream == 0 || stream != e.stream || e.acked < e.skipped {
		tasks.Wake(e.wake) // if the peer has lost the stream, the next update fails and a new stream is opened
		return nil, nil
	}
	e.leaseEnd = b.cfg.Uptime() + leaseDuration
	return []byte(leaseGranted), nil
}

// exportLoop keeps a stream to p open.
func (b *Broker) exportLoop(p *peer) {
	for p.ctx.Err() == nil {
		established := b.runStream(p)
		b.mu.Lock()
		p.export.stream = 0
		p.export.unsent = nil
		if !established {
			p.export.setStalled(true)
		}
		b.mu.Unlock()
		if !established {
			p.export.wake.wait(p.ctx, time.After(reopenInterval))
		}
	}
	// A stopping node may still confirm subscriptions, and the peer's lease outlives the stream.
	b.mu.Lock()
	defer b.mu.Unlock()
	p.export.setStalled(true)
}

// runStream opens a stream and sends updates until one fails. It reports whether p received the whole table.
func (b *Broker) runStream(p *peer) (established bool) {
	e := &p.export
	// Setting the lowest bit keeps the random id from being 0, which means no stream.
	u := update{node: b.cfg.Peers.Self, stream: rand.Uint64() | 1, more: true}
	send := func() bool {
		_, err := b.cfg.Peers.CallOnce(p.ctx, p.id, methodUpdate, appendUpdate(nil, u))
		u.seq++
		u.counts = nil
		return err == nil
	}
	if !send() { // update 0 is empty, so that an unreachable node does not cost a copy of the table
		return false
	}
	b.mu.Lock()
	e.stream = u.stream
	e.unsent, e.ended = maps.Clone(b.local.counts), 0
	e.setStalled(false)
	b.mu.Unlock()
	// The first pass sends the whole table, and each later one the counts that have changed.
	for {
		b.mu.Lock()
		counts, version := e.unsent, b.version
		if counts == nil { // see [export.record]
			b.mu.Unlock()
			return established
		}
		e.unsent, e.ended = map[redisproto.Topic]int{}, 0
		b.mu.Unlock()
		size := 0
		for t, count := range counts {
			if size >= maxUpdate {
				u.more = true
				size = 0
				if !send() {
					return established
				}
			}
			u.counts = append(u.counts, topicCount{Topic: t, count: count})
			size += len(t.Name) + topicCost
		}
		u.more = false
		if !send() {
			return established
		}
		established = true
		b.mu.Lock()
		e.acked = version
		e.setStalled(false)
		b.mu.Unlock()
		if !e.wake.wait(p.ctx, nil) {
			return true
		}
	}
}
