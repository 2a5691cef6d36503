package aggregation

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"time"

	"phonond/scripts/lab/history"
)

// Reader returns the step function of a client that reads a source. Several may read the same one. One that is old
// sends the commands of 0.7.0.
func (w *Workload) Reader(rng *rand.Rand, source string, old bool) func(Do) error {
	position := unknown
	return func(do Do) (err error) {
		w.mu.Lock()
		defer w.mu.Unlock()
		if position == unknown || rng.IntN(30) == 0 { // the client has died, or has been told of another reader
			position, err = w.resume(do, source, old)
			return err
		}
		to := position + 1 + rng.IntN(20)
		var options, head []string
		for event := position + 1; event <= min(to, position+headSamples); event++ {
			head = append(head, sampleOf(event))
		}
		if !old {
			options = []string{"SAMPLES", strings.Join(head, ","), fmt.Sprintf("%08x", to)}
		}
		v, _, ok, err := w.send(do, w.addCall("SOURCE", source, source, formatPosition(position), position, to, options...)...)
		if !ok {
			return err // the next step sends events from the same position again
		}
		position = positionOf(v.Elems[1])
		if position > w.sources[source].position {
			w.sources[source] = acknowledgement{position: position, at: w.now()}
		}
		if v.Elems[0].Int == 0 && rng.IntN(2) == 0 {
			position = unknown
		}
		return err
	}
}

const (
	unknown     = -1 // in place of a position
	headSamples = 8
)

// resume returns the position of a source, and checks its fingerprint.
func (w *Workload) resume(do Do, source string, old bool) (position int, err error) {
	if old {
		v, _, ok, err := w.send(do, "AGG.POSITION", Name, source)
		if !ok {
			return unknown, err
		}
		return positionOf(v), err
	}

	v, _, ok, err := w.send(do, "AGG.SOURCES", Name, source)
	if !ok {
		return unknown, err
	}
	for _, s := range v.Elems {
		position = positionOf(s.Elems[1])
		for sample := range strings.FieldsFuncSeq(s.Elems[2].Str+","+s.Elems[3].Str, func(r rune) bool { return r == ',' }) {
			text, _, _ := strings.Cut(sample, ":")
			if event, _ := strconv.Atoi(text); sample != sampleOf(event) || event > position {
				w.violation("the source %s is at %d, and has the sample %s", source, position, sample)
			}
		}
	}
	if position > 0 {
		return position, err
	}
	if v, _, ok, err = w.send(do, "AGG.BEGIN", Name, source, "1"); strings.HasPrefix(v.Str, "MISMATCH ") {
		w.violation("a reader of %s that starts with its first event is refused: %s", source, v.Str)
	}
	if !ok {
		return unknown, err
	}
	return 0, err
}

// batch is a writer's events after from, up to and including to.
type batch struct {
	origin       string
	from, to     int
	sent         time.Duration
	acknowledged time.Duration // [history.Never] unless it was
	doubtful     int           // the attempts with an unknown outcome
}

// Writer returns the step function of a client without a source.
func (w *Workload) Writer(rng *rand.Rand, origin string) func(Do) error {
	var current *batch
	events, ids, previous := 0, 0, ""
	return func(do Do) error {
		w.mu.Lock()
		defer w.mu.Unlock()
		if rng.IntN(40) == 0 { // the client dies
			current, ids, previous = nil, ids+1, ""
		}
		if current == nil {
			current = &batch{
				origin:       origin,
				from:         events,
				to:           events + 1 + rng.IntN(20),
				sent:         w.now(),
				acknowledged: history.Never,
			}
			events = current.to
			w.batches = append(w.batches, current)
		}
		b := current
		v, outcome, ok, err := w.send(do, w.addCall("WRITER", fmt.Sprint(origin, "-", ids), origin, previous, b.from, b.to)...)
		switch {
		case outcome == history.Unknown, ok && rng.IntN(6) == 0: // the client acts as if the reply was lost
			b.doubtful++
		case !ok:
		case positionOf(v.Elems[1]) == b.to:
			b.acknowledged, current, previous = w.now(), nil, formatPosition(b.to)
		default: // the cluster has lost the writer's position
			ids, previous = ids+1, ""
			if b.doubtful > 0 {
				current = nil
			}
		}
		return err
	}
}
