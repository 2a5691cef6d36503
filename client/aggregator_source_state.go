package client

import (
	"cmp"
	"context"

	"phonond/client/internal/wire"
)

// sourceState is what the cluster knows about a source.
type sourceState struct {
	name     string
	position Position      // of the last counted event; zero if the source has begun, but counted nothing
	head     []eventSample // of its first events, in order
	tail     []eventSample // of its last sampled event, or empty
}

// listSources returns all sources that the cluster knows, by name. It waits while their positions are unconfirmed.
func (a *Aggregator[K, V]) listSources(ctx context.Context) ([]sourceState, error) {
	return parseSources(a.cluster.call(ctx, "AGG.SOURCES"))
}

// source returns the state of one source, which is empty if the cluster does not know it.
func (a *aggregatorCluster) source(ctx context.Context, name string) (sourceState, error) {
	states, err := parseSources(a.call(ctx, "AGG.SOURCES", name))
	if len(states) == 0 {
		return sourceState{name: name}, err
	}
	return states[0], nil
}

// parseSources parses a reply of AGG.SOURCES, which has a list for each source: name, position or nil, head, tail.
func parseSources(reply any, err error) ([]sourceState, error) {
	lists, err := wire.Decode[[][]string](reply, err)
	if err != nil {
		return nil, err
	}
	states := make([]sourceState, len(lists))
	for i, list := range lists {
		if len(list) < 4 {
			return nil, wire.ErrBadReply
		}
		s := &states[i]
		s.name = list[0]
		var positionErr, headErr, tailErr error
		if list[1] != "" {
			s.position, positionErr = ParsePosition(list[1])
		}
		s.head, headErr = parseSamples(list[2])
		s.tail, tailErr = parseSamples(list[3])
		if err := cmp.Or(positionErr, headErr, tailErr); err != nil {
			return nil, err
		}
	}
	return states, nil
}
