package pubsub

import (
	"context"
	"errors"
	"time"

	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/tasks"
	"phonond/redisproto"
	"phonond/redisproto/resp"
)

// omitAfter is how long the subscribers of a silent node still count. A program may use a subscription as a lock, so a
// node that only pauses must keep them; but other programs wait for an answer from each subscriber.
const omitAfter = 30 * time.Second

// Query runs a query about clients, such as PUBSUB CHANNELS, on all nodes, and returns the replies, the local one
// first. silent lists the nodes that may be running, but have not answered. Their tables answer for them if they can.
func (b *Broker) Query(ctx context.Context, query [][]byte) (answers []resp.Value, silent []string, errReply resp.Value) {
	if !b.cfg.Peers.Replicas.Running() {
		return nil, nil, resp.Err("TRYAGAIN this node is starting, so the clients of other nodes are unknown")
	}
	answers = []resp.Value{b.cfg.Server.Get().HandleQuery(query)}
	timeout := replyTimeout
	if redisproto.NeedsAllNodes(query) {
		timeout = rpc.StoppedTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	others := b.members()
	for i, a := range tasks.Map(others, func(p *peer) answer { return b.ask(ctx, p.id, query) }) {
		switch p := others[i]; {
		case a.err == nil:
			answers = append(answers, a.value)
		case !errors.Is(a.err, rpc.ErrStopped):
			silent = append(silent, p.id)
			if v := p.imported.answer(query); !v.IsError() && !b.cfg.Peers.Peer(p.id).SilentFor(omitAfter) {
				answers = append(answers, v)
			}
		}
	}
	return answers, silent, errReply
}

// answer answers a query from the peer's last complete table. It returns an error reply unless the query is about
// subscribers.
func (in *imported) answer(query [][]byte) resp.Value {
	in.mu.RLock()
	defer in.mu.RUnlock()
	return redisproto.AnswerPubSub(query, in.table)
}

type answer struct {
	value resp.Value
	err   error
}

func (b *Broker) ask(ctx context.Context, node string, query [][]byte) answer {
	out, err := b.cfg.Peers.Ask(ctx, node, "pubsub", appendQuery(nil, query), replyTimeout)
	if err != nil {
		return answer{err: err}
	}
	v, rest, err := resp.DecodeBinary(out)
	if err == nil && len(rest) > 0 {
		err = errors.New("trailing bytes after the reply")
	}
	return answer{value: v, err: err}
}

// serveQuery handles a [Broker.Query] from another node.
func (b *Broker) serveQuery(in []byte) ([]byte, error) {
	query, err := decodeQuery(in)
	if err != nil {
		return nil, err
	}
	return b.cfg.Server.Get().HandleQuery(query).AppendBinary(nil), nil
}
