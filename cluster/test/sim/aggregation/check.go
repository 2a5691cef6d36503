package aggregation

import (
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"phonond/scripts/lab/history"
)

// Drainer returns a function that takes a step towards storing everything, dead letters too. It returns nil once
// nothing is left, and records the sources' final positions. No other client may be running.
func (w *Workload) Drainer() (step func(Do) error, positions map[string]int) {
	s := &storer{Workload: w, rng: rand.New(rand.NewPCG(0, 0)), name: "drainer", flawless: true}
	positions = map[string]int{}
	unfinished := errors.New("the aggregator has unstored rows")
	return func(do Do) error {
		w.mu.Lock()
		defer w.mu.Unlock()
		if err := s.step(do); err != nil || !s.idle {
			return errors.Join(unfinished, err)
		}
		s.idle = false
		if matches, err := s.checkIdle(do); !matches {
			return errors.Join(unfinished, err)
		}
		info, _, ok, err := w.send(do, "AGG.INFO", Name)
		if ok && info.Field("dead-letters").Int > 0 {
			return errors.Join(unfinished, s.retryDeadLetters(do))
		}
		if !ok || info.Field("rows").Int > 0 {
			return errors.Join(unfinished, err)
		}
		for pair := range slices.Chunk(info.Field("sources").Elems, 2) {
			positions[pair[0].Str] = positionOf(pair[1])
		}
		return nil
	}, positions
}

// Check compares the database with the events, after everything has been stored. It returns how many events it has
// found counted exactly once, as they must be.
//
// Each event of a source is counted once if it is at or below the source's position, and otherwise not at all. That
// holds through recoveries, restores and replays too. Those may lose a writer's events and dead letters, and repeat a writer's
// resent events and retried dead letters.
func (w *Workload) Check(positions map[string]int) (exact int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	count := func(origin string, event int, least, most int64) {
		key := keyOf(origin, event)
		if w.setAsideAtLoss(key, history.Never) {
			return
		}
		switch times := w.db.rows[key].n >> digitOf(event) & 15; {
		case times < least || times > most:
			w.violation("event %d of %s is counted %d times, want %d to %d", event, origin, times, least, most)
		case least == 1 && most == 1:
			exact++
		}
	}
	for _, key := range slices.Sorted(maps.Keys(w.db.rows)) {
		source, _, _ := strings.Cut(key, "/")
		if _, known := positions[source]; !known && !slices.ContainsFunc(w.batches, func(b *batch) bool { return b.origin == source }) {
			positions[source] = 0
		}
	}
	for _, source := range slices.Sorted(maps.Keys(positions)) {
		position := positions[source]
		for event := 1; event <= max(position, w.sources[source].position)+100; event++ {
			want := int64(0)
			if event <= position {
				want = 1
			}
			count(source, event, want, want)
		}
		w.checkOperators(source, position)
	}
	for _, source := range slices.Sorted(maps.Keys(w.sources)) {
		if acked := w.sources[source]; positions[source] < acked.position && !w.mayBeLost(0, acked.at) {
			w.violation("the source %s is at %d, but position %d was acknowledged", source, positions[source], acked.position)
		}
	}
	for _, at := range w.mismatches {
		if !slices.ContainsFunc(w.losses, func(l Loss) bool { return 0 < l.From && l.From <= at && at <= l.Until }) {
			w.violation("at %v, the guard of an untouched database was a mismatch", at)
		}
	}
	for _, b := range w.batches {
		least, most := int64(0), int64(1)
		if exposed := w.mayBeLost(b.sent, b.acknowledged); exposed {
			most += int64(b.doubtful)
		} else if b.acknowledged != history.Never {
			least = 1
		}
		for event := b.from + 1; event <= b.to; event++ {
			count(b.origin, event, least, most)
		}
	}
	return exact
}

// setAsideAtLoss reports whether a loss before a time can have dropped or repeated a key's dead letter, or its deferred
// row if the guard has been written without its binding.
func (w *Workload) setAsideAtLoss(key string, until time.Duration) bool {
	at, ok := w.rejected[key]
	if !ok {
		at, ok = w.deferred[key]
		ok = ok && w.unboundAt >= at
	}
	return ok && w.mayBeLost(at, until)
}

// mayBeLost reports whether a loss can have affected a write between two times.
func (w *Workload) mayBeLost(sent, acknowledged time.Duration) bool {
	return slices.ContainsFunc(w.losses, func(l Loss) bool { return acknowledged >= l.From && sent <= l.Until })
}

// checkOperators checks the fields that hold the lowest, the highest and the latest event of each key of a source.
func (w *Workload) checkOperators(source string, position int) {
	for first := 1; first <= position; first += eventsPerKey {
		key := keyOf(source, first)
		last := int64(min(first+eventsPerKey-1, position))
		if w.setAsideAtLoss(key, history.Never) {
			continue
		}
		got := w.db.rows[key]
		if want := (row{n: got.n, low: int64(first), high: last, latest: last}); got != want {
			w.violation("the row %s is %+v, want %+v", key, got, want)
		}
	}
}
