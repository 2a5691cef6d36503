package cluster

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"phonond/cluster/rpc"
	"phonond/redisproto"
	"phonond/redisproto/resp"
)

// publishTimeout is how long a publisher waits for other nodes to report their numbers of subscribers.
const publishTimeout = time.Second

// bus delivers messages to the subscribers on all nodes: each message at most once, and the messages of
// one publisher in order.
type bus struct {
	node  *Node
	mu    sync.Mutex
	peers map[string]*peer
	// lost counts the messages that a node has not confirmed, once for each such node. dropped counts
	// the key events that came too fast to be published.
	lost, dropped atomic.Int64
}

// peer is another node that messages are sent to.
type peer struct {
	id string
	// away is set when the node has not confirmed the last messages. It still gets the next ones, but
	// no publisher waits for it.
	away atomic.Bool
}

func newBus(n *Node) *bus { return &bus{node: n, peers: map[string]*peer{}} }

// others returns the nodes to send to, and the router that sends. There are none until this node runs.
func (b *bus) others() (*rpc.Peers, []*peer) {
	r := b.node.running.Load()
	if r == nil {
		return nil, nil
	}
	state := r.state.Load()
	b.mu.Lock()
	defer b.mu.Unlock()
	list := make([]*peer, 0, len(state.Nodes))
	for i := range state.Nodes {
		id := state.Nodes[i].ID
		if id == b.node.self.ID {
			continue
		}
		p := b.peers[id]
		if p == nil {
			p = &peer{id: id}
			b.peers[id] = p
		}
		list = append(list, p)
	}
	return r.peers, list
}

// confirmation is a node's answer to messages.
type confirmation struct {
	from   *peer
	counts []int // subscribers that got each message; nil if the node did not answer
}

// send sends messages to a node without blocking. It calls done once, unless done is nil; done must not
// block.
func (b *bus) send(r *rpc.Peers, p *peer, body []byte, messages int, done func(confirmation)) {
	r.Notify(p.id, body, func(out []byte, err error) {
		var counts []int
		if err == nil {
			counts, err = decodeCounts(out, messages)
		}
		if err != nil {
			b.lost.Add(int64(messages))
		}
		p.away.Store(err != nil)
		if done != nil {
			done(confirmation{p, counts})
		}
	})
}

// publish sends messages to all nodes. It returns how many subscribers got each message, counting only
// the nodes that answer in time.
func (b *bus) publish(ctx context.Context, messages []redisproto.Message) []int {
	r, others := b.others()
	confirmed := make(chan confirmation, len(others))
	awaited := map[*peer]bool{}
	if len(others) > 0 {
		body := appendMessages(nil, messages)
		for _, p := range others {
			var done func(confirmation)
			if !p.away.Load() {
				awaited[p] = true
				done = func(c confirmation) { confirmed <- c }
			}
			b.send(r, p, body, len(messages), done)
		}
	}
	total := b.node.resp.Deliver(messages)
	if len(awaited) == 0 {
		return total
	}
	timeout := time.NewTimer(publishTimeout)
	defer timeout.Stop()
	for len(awaited) > 0 {
		select {
		case c := <-confirmed:
			delete(awaited, c.from)
			for i, n := range c.counts {
				total[i] += n
			}
		case <-timeout.C:
			for p := range awaited {
				p.away.Store(true)
			}
			return total
		case <-ctx.Done():
			return total
		}
	}
	return total
}

// spread sends messages to all nodes without waiting for any of them.
func (b *bus) spread(messages []redisproto.Message) {
	if r, others := b.others(); len(others) > 0 {
		body := appendMessages(nil, messages)
		for _, p := range others {
			b.send(r, p, body, len(messages), nil)
		}
	}
	b.node.resp.Deliver(messages)
}

// receive delivers messages from another node to the subscribers here.
func (b *bus) receive(in []byte) ([]byte, error) {
	messages, err := decodeMessages(in)
	if err != nil {
		return nil, err
	}
	return appendCounts(nil, b.node.resp.Deliver(messages)), nil
}

// ask asks all nodes about their clients.
func (b *bus) ask(ctx context.Context, question [][]byte) []resp.Value {
	ctx, cancel := context.WithTimeout(ctx, publishTimeout)
	defer cancel()
	r, others := b.others()
	values := make([]*resp.Value, len(others))
	var all sync.WaitGroup
	for i, p := range others {
		all.Go(func() {
			out, err := r.Call(ctx, p.id, "pubsub", appendQuestion(nil, question))
			if err != nil {
				return
			}
			if v, rest, err := resp.DecodeBinary(out); err == nil && len(rest) == 0 {
				values[i] = &v
			}
		})
	}
	answers := []resp.Value{b.node.resp.HandleQuery(question)}
	all.Wait()
	for _, v := range values {
		if v != nil {
			answers = append(answers, *v)
		}
	}
	return answers
}

// answer answers such a question of another node.
func (b *bus) answer(in []byte) ([]byte, error) {
	question, err := decodeQuestion(in)
	if err != nil {
		return nil, err
	}
	return b.node.resp.HandleQuery(question).AppendBinary(nil), nil
}
