package pubsub

import (
	"context"
	"slices"
	"sync/atomic"
	"time"
)

// peer is the Pub/Sub state of another node.
type peer struct {
	id       string
	ctx      context.Context // canceled when the node is removed, or this one has closed its clients
	stop     context.CancelFunc
	export   export   // this node's table, on its way to the peer
	imported imported // the peer's table

	inFlight atomic.Int64 // bytes of unacknowledged broadcasts
	// unresponsive is set if the node did not reply to the last broadcast or lease request. It still gets
	// messages, but publishers do not wait for it.
	unresponsive atomic.Bool
	lagging      atomic.Bool // a [destination] has failed
}

// SetNodes sets the members of the cluster, which may include this node.
func (b *Broker) SetNodes(ids []string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.cfg.Tasks.Ctx.Err() != nil {
		return
	}
	var peers []*peer
	for _, p := range b.members() {
		if slices.Contains(ids, p.id) {
			peers = append(peers, p)
		} else {
			p.stop()
		}
	}
	for _, id := range ids {
		if id != b.cfg.Peers.Self && b.peer(id) == nil {
			peers = append(peers, b.startPeer(id))
		}
	}
	b.peers.Store(&peers)
}

func (b *Broker) startPeer(id string) *peer {
	p := &peer{
		id:       id,
		export:   export{wake: newSignal(), leaseEnd: b.priorLeaseEnd},
		imported: imported{wake: newSignal()},
	}
	p.ctx, p.stop = context.WithCancel(b.cfg.Peers.Ctx)
	for _, loop := range []func(*peer){b.exportLoop, b.leaseLoop} {
		b.cfg.Tasks.Go(func() {
			select {
			case <-b.started:
				loop(p)
			case <-p.ctx.Done():
			}
		})
	}
	return p
}

// Nodes returns the number of nodes, including this one.
func (b *Broker) Nodes() int { return 1 + len(b.members()) }

// members returns all other nodes.
func (b *Broker) members() []*peer {
	if peers := b.peers.Load(); peers != nil {
		return *peers
	}
	return nil
}

// others returns all other nodes, or none during startup.
func (b *Broker) others() []*peer {
	if !b.cfg.Peers.Replicas.Running() {
		return nil
	}
	return b.members()
}

// peer returns the node with the given id, or nil.
func (b *Broker) peer(id string) *peer {
	for _, p := range b.members() {
		if p.id == id {
			return p
		}
	}
	return nil
}

// signal wakes one goroutine, through [tasks.Wake]. Signals that arrive while it is busy are merged into one.
type signal chan struct{}

func newSignal() signal { return make(signal, 1) }

// wait waits for a signal, for timeout unless it is nil, or until ctx is done, in which case it returns false.
func (s signal) wait(ctx context.Context, timeout <-chan time.Time) bool {
	select {
	case <-s:
	case <-timeout:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}
