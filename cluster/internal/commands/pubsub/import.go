package pubsub

import (
	"context"
	"errors"
	"sync"
	"time"

	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/tasks"
	"phonond/redisproto"
)

// This node keeps a copy of each peer's table of subscriber counts, from which PUBLISH counts its receivers. It may
// also withhold the messages that the peer has no subscriber for, but only under a lease: the peer's promise that, for
// a short time, it will confirm no subscription that the copy lacks.

const (
	// leaseHeld is how long after requesting a lease this node uses it. The margin covers clock drift.
	leaseHeld = leaseDuration * 9 / 10
	// renewAfter is the age of the last lease request at which publishing triggers another.
	renewAfter = leaseDuration / 2
	// watchInterval is the time between lease requests to a node that has subscribers or no current table here.
	// They detect that it has died, and prompt it to send its table.
	watchInterval = time.Second
)

// imported is the copy of a peer's table: the receiving end of its [export].
type imported struct {
	wake signal // triggers a lease request

	mu          sync.RWMutex
	table       table
	stream, seq uint64 // the last update applied
	// loading collects the table of a new stream. Scripts cannot wait for a count, so they use the previous table
	// until it is complete.
	loading  *table
	current  bool          // table is complete, and the peer has not refused a lease for it
	lost     bool          // the peer has failed a lease request, and sent nothing since
	watched  bool          // a lease request is scheduled
	askedAt  time.Duration // when a lease was last requested, by Config.Uptime
	leaseEnd time.Duration
}

// route returns the messages to send to the peer: all, unless it has granted a lease. If the table is current,
// route adds the peer's subscribers to total and sets counted.
func (in *imported) route(
	messages []redisproto.Message, total []int, now time.Duration,
) (wanted []redisproto.Message, counted bool) {
	in.mu.RLock()
	defer in.mu.RUnlock()
	if !in.current || in.lost {
		return messages, false
	}
	if now-in.askedAt >= renewAfter {
		tasks.Wake(in.wake)
	}
	leased := now < in.leaseEnd
	if !leased {
		wanted = messages
	}
	for i, m := range messages {
		n := in.table.count(m.Shard, m.Channel)
		total[i] += n
		if leased && n > 0 {
			wanted = append(wanted, m)
		}
	}
	return wanted, true
}

// count returns the last known number of the peer's receivers of a message.
func (in *imported) count(shard bool, channel string) int {
	in.mu.RLock()
	defer in.mu.RUnlock()
	if in.lost {
		return 0
	}
	return in.table.count(shard, channel)
}

// mayHaveSubscribers reports whether the peer answers, and is not known to be without subscribers.
func (in *imported) mayHaveSubscribers() bool {
	in.mu.RLock()
	defer in.mu.RUnlock()
	return !in.lost && (!in.current || !in.table.empty())
}

var (
	errOutOfSequence = errors.New("subscriber update out of sequence")
	errUnknownNode   = errors.New("subscriber update from an unknown node")
)

// apply applies the next update from the peer. Update 0 starts a new stream, whose counts are collected in in.loading.
// The first update without the flag more completes that table, and later ones change it in place.
func (in *imported) apply(u update) error {
	in.mu.Lock()
	defer in.mu.Unlock()
	switch {
	case u.seq == 0:
		t := newTable()
		in.loading = &t
		in.current = false
		in.leaseEnd = 0
	case u.stream != in.stream || u.seq != in.seq+1 || in.stream == 0:
		return errOutOfSequence
	}
	in.stream = u.stream
	in.seq = u.seq
	t := in.table
	if in.loading != nil {
		t = *in.loading
	}

	for _, c := range u.counts {
		t.set(c.Topic, c.count)
	}
	if in.loading != nil && !u.more {
		in.table = t
		in.loading = nil
		in.current = true
	}
	in.lost = in.lost && in.loading != nil // a lost peer counts again once its table is complete
	if !in.watched {
		tasks.Wake(in.wake)
	}
	return nil
}

// serveUpdate handles an update of another node's table.
func (b *Broker) serveUpdate(in []byte) ([]byte, error) {
	u, err := decodeUpdate(in)
	if err != nil {
		return nil, err
	}
	if b.peer(u.node) == nil { // the node has just joined, and gets no messages until this one knows of it
		ctx, cancel := context.WithTimeout(b.cfg.Peers.Ctx, replyTimeout)
		defer cancel()
		if _, err := b.cfg.State.Refresh(ctx); err != nil {
			return nil, err
		}
	}
	p := b.peer(u.node)
	if p == nil {
		return nil, errUnknownNode
	}
	// A node that has just started may have refused a dial. Delay its confirmation of a subscription until
	// messages can be sent to it.
	if delay := b.cfg.Peers.Peer(p.id).RedialDelay(); delay > 0 {
		tasks.Sleep(b.cfg.Peers.Ctx, delay)
	}
	b.noteReturn(p, u.seq == 0)
	return nil, p.imported.apply(u)
}

// leaseLoop requests leases from p. It is idle while p has no subscribers and nothing is published here.
func (b *Broker) leaseLoop(p *peer) {
	for {
		var next <-chan time.Time
		if b.renewLease(p) {
			next = time.After(watchInterval)
		}
		if !p.imported.wake.wait(p.ctx, next) {
			return
		}
	}
}

// renewLease requests one lease, and reports whether p needs to be watched.
func (b *Broker) renewLease(p *peer) (watch bool) {
	in := &p.imported
	in.mu.Lock()
	asked, stream := b.cfg.Uptime(), in.stream
	if in.loading != nil {
		stream = 0 // the peer grants no lease for stream 0, so the request only checks that it is alive
	}
	in.askedAt = asked
	in.watched = true
	select {
	case <-in.wake: // this request serves all earlier signals
	default:
	}
	in.mu.Unlock()

	ctx, cancel := context.WithTimeout(p.ctx, rpc.Timeout)
	defer cancel()
	request := appendStream(nil, b.cfg.Peers.Self, stream)
	reply, err := b.cfg.Peers.Call(ctx, p.id, methodLease, request)
	if errors.Is(err, groupapi.ErrUncertain) { // a broken connection does not mean that the node is dead
		reply, err = b.cfg.Peers.Call(ctx, p.id, methodLease, request)
	}
	p.unresponsive.Store(!b.cfg.Peers.Peer(p.id).Alive())
	if err == nil {
		b.noteReturn(p, false)
	}

	in.mu.Lock()
	defer in.mu.Unlock()
	// The reply does not apply to a new table that has arrived meanwhile.
	if stream == in.stream || in.loading != nil {
		in.lost = err != nil
	}
	if err == nil && stream != 0 && stream == in.stream {
		in.current = string(reply) == leaseGranted
		if in.current {
			// Count from before the request was sent, so that the lease ends here sooner than at the peer.
			in.leaseEnd = asked + leaseHeld
		}
	}
	in.watched = !in.current || in.lost || !in.table.empty()
	return in.watched
}
