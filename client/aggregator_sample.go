package client

import (
	"fmt"
	"hash/crc32"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"phonond/client/internal/wire"
)

// A position does not say which input it belongs to: a rotated file has the same line numbers as its predecessor. So
// the cluster keeps samples of a source's first events and of its last one, and a reader that passes those positions
// again compares its own events with them. The Python package follows the same rules: see testdata/samples.json.

// headSamples is how many of a source's first events the cluster keeps.
const headSamples = 8

// eventSample identifies the event at a position.
type eventSample struct {
	position Position
	hash     uint32
}

func (s eventSample) String() string { return fmt.Sprintf("%s:%08x", s.position.cell(), s.hash) }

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

// hashKeys returns the hash of an event. It leaves out the values, so that a program may gain a field, and it does not
// depend on the order of the keys.
func hashKeys[K comparable](parts keyParts, keys []K) (hash uint32) {
	seen := make(map[K]bool, len(keys))
	var encoded []byte
	for i, key := range keys {
		if !seen[key] {
			seen[key] = true
			encoded = parts.appendCell(encoded[:0], reflect.ValueOf(&keys[i]).Elem())
			hash += crc32.ChecksumIEEE(encoded)
		}
	}
	return hash
}

// sampler takes the samples of the batches of one source. It hashes only the events that are sampled.
type sampler[K comparable] struct {
	taken int      // the samples of the head since the source's position was read
	head  []string // those of the open batch
	// lastKeys are those of the open batch's last event. They are not copied: [source.event] keeps them until the source's
	// next event, which either enters the batch too, or follows a rewind, which seals it.
	lastKeys []K
}

// addToHead samples an event that enters the open batch.
func (s *sampler[K]) addToHead(parts keyParts, at Position, keys []K) {
	s.taken++
	s.head = append(s.head, eventSample{position: at, hash: hashKeys(parts, keys)}.String())
}

// endBatch returns the arguments of the option SAMPLES for the open batch.
func (s *sampler[K]) endBatch(parts keyParts) (head, tail string) {
	head, s.head = strings.Join(s.head, ","), nil
	return head, fmt.Sprintf("%08x", hashKeys(parts, s.lastKeys))
}

// comparison compares a reader's events with the cluster's samples.
//
// A reader of another file, whose positions are byte offsets, may have no event at a sampled position. But neither has
// the right reader once a log was compacted. So passing over a sample is a miss, and only a majority of misses counts.
// Samples before the reader's first event mean nothing, because Kafka drops old events.
type comparison struct {
	ahead        []eventSample // the samples that the reader has not reached, in order
	endOfHead    Position
	hits, misses int
}

func newComparison(state sourceState) comparison {
	c := comparison{ahead: slices.Clone(state.head)}
	if n := len(state.head); n > 0 {
		c.endOfHead = state.head[n-1].position
	}
	if len(state.tail) > 0 && state.tail[0].position.after(c.endOfHead) {
		c.ahead = append(c.ahead, state.tail[0])
	}
	return c
}

// reaches reports whether an event is at or after the next sample.
func (c *comparison) reaches(at Position) bool {
	return len(c.ahead) > 0 && !c.ahead[0].position.after(at)
}

// accepts compares an event with the samples that it reaches. first says whether it is the reader's first.
func (c *comparison) accepts(event eventSample, first bool) bool {
	for c.reaches(event.position) {
		next := c.ahead[0]
		c.ahead = c.ahead[1:]
		switch {
		case next == event:
			c.hits++
		case next.position == event.position:
			return false
		case !first:
			c.misses++
		}
		if c.misses > c.hits && (next.position == c.endOfHead || len(c.ahead) == 0) {
			return false
		}
	}
	return true
}

// supplement holds the samples that the cluster lacks if a source was begun by a client that took none. A reader that
// brings counted events from before the head takes them, and sends them once it has reached the counted position.
type supplement struct {
	counted   Position // zero if there is nothing to send
	knownFrom Position // where the cluster's head begins, or zero
	head      []string
	last      Position // of the head
	tail      string   // the hash of the event at counted, if the reader has one
}

func newSupplement(state sourceState) supplement {
	s := supplement{counted: state.position}
	if len(state.head) > 0 {
		s.knownFrom = state.head[0].position
	}
	return s
}

// beginAt drops the supplement unless the reader's first event is one that it is for.
func (s *supplement) beginAt(first Position) {
	if first.after(s.counted) || !s.knownFrom.IsZero() && !first.before(s.knownFrom) {
		*s = supplement{}
	}
}

// wants reports whether an event is to be sampled.
func (s *supplement) wants(at Position) bool {
	return at == s.counted || at.before(s.counted) && len(s.head) < headSamples
}

// take may get the same event again.
func (s *supplement) take(event eventSample) {
	if len(s.head) < headSamples && event.position != s.last {
		s.head, s.last = append(s.head, event.String()), event.position
	}
	if event.position == s.counted {
		s.tail = fmt.Sprintf("%08x", event.hash)
	}
}
