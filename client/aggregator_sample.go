package client

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"math"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"phonond/client/internal/cell"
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
	hash     eventHash
}

func (s eventSample) String() string { return fmt.Sprintf("%s:%s", s.position.cell(), s.hash) }

// parseSamples parses "position:hash,position:hash", or "".
func parseSamples(text string) (samples []eventSample, _ error) {
	if text == "" {
		return nil, nil
	}
	for one := range strings.SplitSeq(text, ",") {
		position, hash, _ := strings.Cut(one, ":")
		at, err := ParsePosition(position)
		if err != nil || len(hash) != keyDigits && len(hash) != 2*keyDigits {
			return nil, wire.ErrBadReply
		}
		samples = append(samples, eventSample{position: at, hash: eventHash(hash)})
	}
	return samples, nil
}

// eventHash has eight hexadecimal digits for an event's keys and, if the aggregator has sums, four for their names and
// four for their values. The values of other operators are left out, because they are often the time of reading.
type eventHash string

const keyDigits, nameDigits = 8, 4

// matches compares the values only if the sums have the same names, so that a program may gain a field.
func (h eventHash) matches(other eventHash) bool {
	const named = keyDigits + nameDigits
	sameSums := len(h) > named && len(other) > named && h[:named] == other[:named]
	return h == other || h[:keyDigits] == other[:keyDigits] && !sameSums
}

// hash does not depend on the order of the rows or of the fields.
func (e *rowsEvent[K]) hash(s *schema) eventHash {
	var keys, names, values uint32
	hasSums := false
	for i := range s.columns {
		if c := &s.columns[i]; c.operator == sumOperator {
			names, hasSums = names+crc32.ChecksumIEEE([]byte(c.name)), true
		}
	}
	seen := make(map[K]bool, len(e.keys))
	var encoded, summand []byte
	for n, key := range e.keys {
		encoded = s.key.appendCell(encoded[:0], reflect.ValueOf(&e.keys[n]).Elem())
		if !seen[key] {
			seen[key] = true
			keys += crc32.ChecksumIEEE(encoded)
		}
		for i := range s.columns {
			c := &s.columns[i]
			if number := c.summand(&e.values[n*len(s.columns)+i]); number != 0 {
				summand = append(append(summand[:0], encoded...), c.name...)
				summand = binary.BigEndian.AppendUint64(summand, math.Float64bits(number))
				values += crc32.ChecksumIEEE(summand)
			}
		}
	}
	if !hasSums {
		return eventHash(fmt.Sprintf("%08x", keys))
	}
	return eventHash(fmt.Sprintf("%08x%04x%04x", keys, uint16(names), uint16(values)))
}

// summand returns the float that is nearest to a sum's value, whatever its type, and 0 for another operator.
func (c *column) summand(v *value) float64 {
	switch {
	case c.operator != sumOperator || !v.present:
		return 0
	case c.tag == cell.Decimal:
		number, _ := strconv.ParseFloat(v.text, 64) // beyond the range it is infinite, as in Python
		return number
	case c.tag == cell.Float:
		return v.float
	}
	return float64(v.integer)
}

// sampler takes the samples of the batches of one source. It hashes only the events that are sampled.
type sampler[K comparable] struct {
	taken int      // the samples of the head since the source's position was read
	head  []string // those of the open batch
	// last is the open batch's last event. Its rows are not copied: [source.event] keeps them until the source's next
	// event, which either enters the batch too, or follows a rewind, which seals it.
	last rowsEvent[K]
}

// addToHead samples an event that enters the open batch.
func (s *sampler[K]) addToHead(schema *schema, at Position, e *rowsEvent[K]) {
	s.taken++
	s.head = append(s.head, eventSample{position: at, hash: e.hash(schema)}.String())
}

// endBatch returns the arguments of the option SAMPLES for the open batch.
func (s *sampler[K]) endBatch(schema *schema) (head, tail string) {
	head, s.head = strings.Join(s.head, ","), nil
	return head, string(s.last.hash(schema))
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
		case next.position == event.position && next.hash.matches(event.hash):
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
		s.tail = string(event.hash)
	}
}
