package pubsub

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"phonond/cluster/group"
	"phonond/redisproto"
	"phonond/redisproto/resp"
)

// publishTimeout is how long a publisher waits for the subscriber counts of other nodes.
const publishTimeout = time.Second

// peer is the broadcast state of another node.
type peer struct {
	id string
	// unresponsive is set if the node did not acknowledge the last broadcast. It still gets messages, but
	// publishers do not wait for it.
	unresponsive atomic.Bool
}

// others returns all other nodes, or none during startup.
func (b *Broker) others() []*peer {
	if !b.cfg.Peers.Started() {
		return nil
	}
	state := b.cfg.State.Load()
	b.mu.Lock()
	defer b.mu.Unlock()
	list := make([]*peer, 0, len(state.Nodes))
	for i := range state.Nodes {
		id := state.Nodes[i].ID
		if id == b.cfg.Peers.Self {
			continue
		}
		p := b.peers[id]
		if p == nil {
			p = &peer{id: id}
			b.peers[id] = p
		}
		list = append(list, p)
	}
	return list
}

// ack is a node's acknowledgement of a broadcast.
type ack struct {
	from   *peer
	counts []int // subscribers per message; nil if the node did not reply
}

// send sends messages to one node without blocking. If done is non-nil, it is called once and must not block.
func (b *Broker) send(p *peer, body []byte, messages int, done func(ack)) {
	b.cfg.Peers.Notify(p.id, body, func(out []byte, err error) {
		var counts []int
		if err == nil {
			counts, err = decodeCounts(out, messages)
		}
		if err != nil {
			b.Lost.Add(int64(messages))
		}
		p.unresponsive.Store(err != nil)
		if done != nil {
			done(ack{p, counts})
		}
	})
}

// Publish delivers messages to the subscribers on all nodes, at most once and in order per publisher. It
// returns the number of subscribers per message, counting only nodes that reply in time.
func (b *Broker) Publish(ctx context.Context, messages []redisproto.Message) []int {
	others := b.others()
	acks := make(chan ack, len(others))
	awaited := map[*peer]bool{}
	if len(others) > 0 {
		body := appendMessages(nil, messages)
		for _, p := range others {
			var done func(ack)
			if !p.unresponsive.Load() {
				awaited[p] = true
				done = func(c ack) { acks <- c }
			}
			b.send(p, body, len(messages), done)
		}
	}
	total := b.cfg.Server().Deliver(messages)
	if len(awaited) == 0 {
		return total
	}
	timeout := time.NewTimer(publishTimeout)
	defer timeout.Stop()
	for len(awaited) > 0 {
		select {
		case c := <-acks:
			delete(awaited, c.from)
			for i, n := range c.counts {
				total[i] += n
			}
		case <-timeout.C:
			for p := range awaited {
				p.unresponsive.Store(true)
			}
			return total
		case <-ctx.Done():
			return total
		}
	}
	return total
}

// broadcast is like Publish, but does not wait for subscriber counts.
func (b *Broker) broadcast(messages []redisproto.Message) {
	if others := b.others(); len(others) > 0 {
		body := appendMessages(nil, messages)
		for _, p := range others {
			b.send(p, body, len(messages), nil)
		}
	}
	b.cfg.Server().Deliver(messages)
}

// PublishFromScript broadcasts the messages that a script has published. It does not block.
func (b *Broker) PublishFromScript(messages []group.Message) {
	sent := make([]redisproto.Message, len(messages))
	for i, m := range messages {
		sent[i] = redisproto.Message{Shard: m.Shard, Channel: m.Channel, Payload: m.Payload}
	}
	b.broadcast(sent)
}

// receive delivers another node's broadcast to the local subscribers.
func (b *Broker) receive(in []byte) ([]byte, error) {
	messages, err := decodeMessages(in)
	if err != nil {
		return nil, err
	}
	return appendCounts(nil, b.cfg.Server().Deliver(messages)), nil
}

// Query runs a query about clients, such as PUBSUB CHANNELS, on all nodes. It returns the replies that arrive
// in time, the local one first.
func (b *Broker) Query(ctx context.Context, query [][]byte) []resp.Value {
	ctx, cancel := context.WithTimeout(ctx, publishTimeout)
	defer cancel()
	others := b.others()
	values := make([]*resp.Value, len(others))
	var all sync.WaitGroup
	for i, p := range others {
		all.Go(func() {
			out, err := b.cfg.Peers.Call(ctx, p.id, "pubsub", appendQuery(nil, query))
			if err != nil {
				return
			}
			if v, rest, err := resp.DecodeBinary(out); err == nil && len(rest) == 0 {
				values[i] = &v
			}
		})
	}
	answers := []resp.Value{b.cfg.Server().HandleQuery(query)}
	all.Wait()
	for _, v := range values {
		if v != nil {
			answers = append(answers, *v)
		}
	}
	return answers
}

// serveQuery handles a [Broker.Query] from another node.
func (b *Broker) serveQuery(in []byte) ([]byte, error) {
	query, err := decodeQuery(in)
	if err != nil {
		return nil, err
	}
	return b.cfg.Server().HandleQuery(query).AppendBinary(nil), nil
}
