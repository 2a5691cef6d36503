package client

import (
	"cmp"
	"context"
	"strconv"
	"strings"

	"phonond/client/internal/wire"
)

// sourceState is what the cluster knows about a source.
type sourceState struct {
	name     string
	position Position      // of the last counted event; zero if the source has begun, but counted nothing
	head     []eventSample // of its first events, in order
	tail     []eventSample // of its last sampled event, or empty
}

// eventSample identifies the event at a position.
type eventSample struct {
	position Position
	hash     uint32
}

// listSources returns all sources that the cluster knows, by name. It waits while their positions are unconfirmed.
func (a *Aggregator[K, V]) listSources(ctx context.Context) ([]sourceState, error) {
	return parseSources(a.cluster.call(ctx, "AGG.SOURCES"))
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

// parseSamples parses "position:hash,position:hash", or "".
func parseSamples(text string) (samples []eventSample, _ error) {
	if text == "" {
		return nil, nil
	}
	for one := range strings.SplitSeq(text, ",") {
		position, digits, _ := strings.Cut(one, ":")
		at, positionErr := ParsePosition(position)
		hash, hashErr := strconv.ParseUint(digits, 16, 32)
		if positionErr != nil || hashErr != nil {
			return nil, wire.ErrBadReply
		}
		samples = append(samples, eventSample{position: at, hash: uint32(hash)})
	}
	return samples, nil
}
