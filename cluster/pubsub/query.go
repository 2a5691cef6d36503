package pubsub

import (
	"context"
	"sync"

	"phonond/redisproto/resp"
)

// Query runs a query about clients, such as PUBSUB CHANNELS, on all nodes. It returns the replies that arrive
// in time, the local one first.
func (b *Broker) Query(ctx context.Context, query [][]byte) []resp.Value {
	ctx, cancel := context.WithTimeout(ctx, replyTimeout)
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
