package pubsub

import (
	"context"
	"time"

	"phonond/cluster/internal/group/scripts"
	"phonond/cluster/internal/peer/rpc"
	"phonond/redisproto"
)

// PUBLISH replies with the number of receivers on all nodes. To save a round trip, each node keeps a copy of every
// other node's table of subscriber counts ([imported]). Where that copy is not current, the publisher waits for the
// node's acknowledgement, which carries the counts.

const (
	// replyTimeout is how long a client waits for a silent node.
	replyTimeout = time.Second
	// window is how many bytes may be in flight to a node before publishers wait for their acknowledgements. It
	// is well below the limit at which [rpc.Peers.Notify] drops messages. Each broadcast counts as its length plus
	// broadcastCost.
	window        = 1 << 20
	broadcastCost = 128
)

// pendingAck is a broadcast whose acknowledgement the publisher must wait for.
type pendingAck struct {
	from    *peer
	counts  chan []int // receives the subscribers per message, or nil after an error
	counted bool       // the node's subscribers have been counted from its table
}

// send sends each other node the messages that it may have subscribers for, without blocking. It returns the
// subscribers per message on the nodes with a current table, and the acknowledgements to wait for: those of the
// remaining nodes, and of nodes whose window is full.
func (b *Broker) send(origin rpc.Origin, messages []redisproto.Message) (total []int, pending []pendingAck) {
	total = make([]int, len(messages))
	var all []byte // the encoding of all messages, shared between nodes
	for _, p := range b.others() {
		wanted, counted := p.imported.route(messages, total, b.cfg.Uptime())
		var body []byte
		switch {
		case len(wanted) == 0:
			continue
		case len(wanted) < len(messages):
			body = appendMessages(nil, wanted)
		case all == nil:
			all = appendMessages(nil, messages)
			fallthrough
		default:
			body = all
		}
		n := len(wanted)
		size := int64(len(body) + broadcastCost)
		var ack chan []int
		windowFull := p.inFlight.Add(size) > window
		needsAck := windowFull || !counted
		if needsAck && !p.unresponsive.Load() {
			ack = make(chan []int, 1)
			pending = append(pending, pendingAck{from: p, counts: ack, counted: counted})
		}
		b.cfg.Peers.Notify(p.id, origin, body, func(out []byte, err error) {
			p.inFlight.Add(-size)
			var counts []int
			if err == nil {
				counts, err = decodeCounts(out, n)
			}
			if err != nil {
				counts = nil
				b.lost.Add(int64(n))
			}
			p.unresponsive.Store(err != nil)
			if ack != nil {
				ack <- counts
			}
		})
	}
	return total, pending
}

// Publish delivers messages to the subscribers on all nodes, at most once and in order per publisher, and returns
// the number of subscribers per message. It waits only for nodes that have no current table here, or that cannot
// keep up. Other nodes drop the messages if they know that a recovery has replaced origin.
func (b *Broker) Publish(ctx context.Context, origin rpc.Origin, messages []redisproto.Message) []int {
	total, pending := b.send(origin, messages)
	add(total, b.cfg.Server.Get().Deliver(messages))
	if len(pending) == 0 {
		return total
	}
	deadline := time.Now().Add(replyTimeout)
	for _, a := range pending {
		counts := b.awaitAck(ctx, a, deadline)
		if !a.counted {
			add(total, counts)
		}
	}
	return total
}

// Flush waits until the responsive nodes have the messages that [Broker.Publish] has sent so far.
func (b *Broker) Flush(ctx context.Context) {
	var pending []pendingAck
	for _, p := range b.others() {
		if p.inFlight.Load() > 0 && !p.unresponsive.Load() {
			ack := make(chan []int, 1)
			pending = append(pending, pendingAck{from: p, counts: ack})
			b.cfg.Peers.Notify(p.id, rpc.Origin{}, appendMessages(nil, nil), func([]byte, error) { ack <- nil })
		}
	}
	deadline := time.Now().Add(replyTimeout)
	for _, a := range pending {
		b.awaitAck(ctx, a, deadline)
	}
}

func add(total, counts []int) {
	for i, n := range counts {
		total[i] += n
	}
}

// awaitAck returns the counts of an acknowledgement, or nil if there is none. It waits beyond the deadline while
// the node keeps replying, since the broadcast is then only queued behind others.
func (b *Broker) awaitAck(ctx context.Context, a pendingAck, deadline time.Time) []int {
	timeout := time.NewTimer(time.Until(deadline))
	defer timeout.Stop()
	for {
		select {
		case counts := <-a.counts:
			return counts
		case <-ctx.Done():
			return nil
		case <-timeout.C:
		}
		if len(a.counts) == 0 && !b.cfg.Peers.Peer(a.from.id).Alive() {
			a.from.unresponsive.Store(true)
			return nil
		}
		timeout.Reset(replyTimeout)
	}
}

// Subscribers returns how many clients would receive the message of a script or transaction, according to the tables.
// It does not block.
func (b *Broker) Subscribers(m scripts.Message) int {
	b.mu.RLock()
	n := b.local.count(m.Shard, m.Channel)
	b.mu.RUnlock()
	for _, p := range b.others() {
		n += p.imported.count(m.Shard, m.Channel)
	}
	return n
}

// receive delivers another node's broadcast to the local subscribers.
func (b *Broker) receive(in []byte) ([]byte, error) {
	if isNumbered(in) {
		s, err := decodeNumbered(in)
		if err != nil {
			return nil, err
		}
		return appendPosition(nil, b.deliver(s)), nil
	}
	messages, err := decodeMessages(in)
	if err != nil {
		return nil, err
	}
	return appendCounts(nil, b.cfg.Server.Get().Deliver(messages)), nil
}
