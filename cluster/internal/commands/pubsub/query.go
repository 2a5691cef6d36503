package pubsub

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"

	"phonond/cluster/internal/peer/gossip"
	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/tasks"
	"phonond/redisproto/resp"
)

// Query runs a query about clients, such as PUBSUB CHANNELS, on all nodes. It returns the replies that arrive
// in time, the local one first, and an error reply unless they cover all clients.
func (b *Broker) Query(ctx context.Context, query [][]byte) (answers []resp.Value, incomplete resp.Value) {
	answers = []resp.Value{b.cfg.Server.Get().HandleQuery(query)}
	if !b.cfg.Peers.Replicas.Running() {
		return answers, resp.Err("TRYAGAIN this node is starting, so the clients of other nodes are unknown")
	}
	ctx, cancel := context.WithTimeout(ctx, replyTimeout)
	defer cancel()
	others := b.members()
	var silent []string
	replies := tasks.Map(others, func(p *peer) answer { return b.ask(ctx, p.id, query) })
	for i, a := range replies {
		switch {
		case a.err == nil:
			answers = append(answers, a.value)
		case !errors.Is(a.err, rpc.ErrStopped):
			silent = append(silent, others[i].id)
		}
	}
	if len(silent) > 0 && !b.mayOmit(query, silent) {
		incomplete = resp.Err("TRYAGAIN the reply would be incomplete: no answer from node " +
			strings.Join(silent, ", ") + ", which may have clients")
	}
	return answers, incomplete
}

// mayOmit reports whether a reply counts as complete without the silent nodes.
//
// It does for CLIENT if they are a minority that no node hears from, because their clients cannot use the cluster.
// Without this exception, the job queue RQ could start no worker while a machine is off, since its workers list the
// clients when they start. There is no exception for PUBSUB: a program may use a subscription as a lock, and would take
// a missing subscriber for a free lock.
func (b *Broker) mayOmit(query [][]byte, silent []string) bool {
	minority := 2*len(silent) < len(b.members())+1
	return bytes.EqualFold(query[0], []byte("CLIENT")) && minority && !slices.ContainsFunc(silent, b.aliveInGossip)
}

type answer struct {
	value resp.Value
	err   error
}

func (b *Broker) ask(ctx context.Context, node string, query [][]byte) answer {
	out, err := b.cfg.Peers.Ask(ctx, node, "pubsub", appendQuery(nil, query))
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

// aliveInGossip reports whether any node hears from node, as far as gossip knows.
func (b *Broker) aliveInGossip(node string) bool {
	return slices.ContainsFunc(b.cfg.Gossip.Get().Members(), func(m gossip.Member) bool {
		return m.ID == node && m.Alive
	})
}
