package aggregation

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/lab/history"
)

// reading is the live total of a key, as a client has computed it.
type reading struct {
	origin        string
	first         int // the key's first event
	total         int64
	countsLetters bool
	began, ended  time.Duration
	// The source's events up to these were acknowledged before the call, and sent by its end.
	acknowledged, sent int
}

// Getter returns the step function of a client that reads live totals, as docs/reference/commands.md describes. It
// reads the database one step after the cluster, so that generations are stored in between.
func (w *Workload) Getter(rng *rand.Rand, origins ...string) func(Do) error {
	var r reading
	var unstored []resp.Value // the reply to AGG.GET
	return func(do Do) error {
		w.mu.Lock()
		defer w.mu.Unlock()
		reply := unstored
		unstored = nil
		if reply != nil {
			return w.finishReading(do, r, reply)
		}

		r = reading{origin: origins[rng.IntN(len(origins))], began: w.now()}
		r.acknowledged = w.sources[r.origin].position
		r.first = max(w.sent[r.origin]/eventsPerKey-rng.IntN(12), 0)*eventsPerKey + 1
		v, _, ok, err := w.send(do, r.command()...)
		if ok {
			unstored = v.Elems
		}
		return err
	}
}

func (r reading) key() string { return keyOf(r.origin, r.first) }

func (r reading) command() []string { return []string{"AGG.GET", Name, r.key(), "FIELDS", "1", "n"} }

// finishReading adds the table's row to the unstored ones, and records the total unless the guard does not match.
func (w *Workload) finishReading(do Do, r reading, reply []resp.Value) error {
	guard := w.db.generation
	r.total = w.db.rows[r.key()].n
	covered := false
	for _, row := range reply[3].Elems {
		covered = covered || row.Elems[0].Int <= guard
		if row.Elems[0].Int > guard {
			n, _ := strconv.ParseInt(row.Elems[1].Str, 10, 64)
			r.total += n
		}
	}

	if r.countsLetters = len(reply) > 6; r.countsLetters {
		for _, letter := range reply[6].Elems {
			n, _ := strconv.ParseInt(letter.Elems[1].Str, 10, 64)
			r.total += n
		}
	}

	open := reply[1].Int
	if covered || guard >= open {
		later, _, ok, err := w.send(do, r.command()...)
		if !ok || lastMove(later.Elems) != lastMove(reply) {
			return err
		}
		open = later.Elems[1].Int
	}
	switch {
	case guard >= reply[0].Int && guard < open && (guard == 0 || guard >= reply[4].Int):
		r.ended, r.sent = w.now(), w.sent[r.origin]
		w.readings = append(w.readings, r)
	case w.sabotages == 0:
		w.mismatches = append(w.mismatches, r.began)
	}
	return nil
}

func lastMove(reply []resp.Value) int64 {
	if len(reply) > 5 {
		return reply[5].Int
	}
	return 0
}

// CheckReadings checks that no live total has counted an event twice, counted one that was not sent yet, or missed one
// that was acknowledged before. It returns the number of totals for which it could check all three.
func (w *Workload) CheckReadings() (complete int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, r := range w.readings {
		if _, rejected := w.rejected[r.key()]; rejected && !r.countsLetters || w.setAsideAtLoss(r.key(), r.ended) {
			continue
		}
		lossless := !w.mayBeLost(0, r.ended)
		for event := r.first; event < r.first+eventsPerKey; event++ {
			least, most := w.boundsOf(r, event)
			if !lossless {
				least = 0
			}
			if times := r.total >> digitOf(event) & 15; times < least || times > most {
				w.violation("from %v to %v, the live total of %s counts event %d %d times, want %d to %d",
					r.began, r.ended, r.key(), event, times, least, most)
			}
		}
		if lossless {
			complete++
		}
	}
	return complete
}

// boundsOf returns how often a reading may count an event if nothing is lost.
func (w *Workload) boundsOf(r reading, event int) (least, most int64) {
	i := slices.IndexFunc(w.batches, func(b *batch) bool { return b.origin == r.origin && b.from < event && event <= b.to })
	switch {
	case event > r.sent:
		return 0, 0
	case i < 0 && event <= r.acknowledged:
		return 1, 1
	case i < 0:
		return 0, 1
	}
	b := w.batches[i]
	most = 1
	if w.mayBeLost(b.sent, b.acknowledged) {
		most += int64(b.doubtful)
	}
	if b.acknowledged != history.Never && b.acknowledged < r.began {
		least = 1
	}
	return least, most
}
