//go:build unix

package merging

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"phonond/scripts/lab/e2e/exactlyonce/rig"
)

const (
	randomWorkers = 3
	randomRecords = 8
	// faultOdds is the average number of injection points that a worker passes between two faults.
	faultOdds = 40
	// minFaults keeps an experiment on a busy machine from finishing before any fault was injected.
	minFaults = 5
	// maxCrashes is how many workers must lose their session while storing a record to make it a dead letter.
	maxCrashes = 5
)

// random is an experiment in which workers add events to a few records, evict and expire them, and suffer
// faults at random points, including during the recovery from earlier faults.
type random struct {
	*experiment
	duration time.Duration
	// nodelists enables the faults that delete phonon's hash of reference holders (the .nodelist key). If a
	// deleted holder then dies, its updates stay in the cluster until the record is used again. Such an
	// experiment therefore touches every record at the end, and cannot detect leftover updates.
	nodelists bool

	state     sync.Mutex
	armed     bool
	faults    int
	injecting sync.WaitGroup
}

func newRandom(s settings, duration time.Duration, nodelists bool) *random {
	s.size = randomRecords / 2
	s.soft = 100 * time.Millisecond
	s.hard = 400 * time.Millisecond
	return &random{experiment: newExperiment(s), duration: duration, nodelists: nodelists, armed: true}
}

func (r *random) name() string {
	if r.nodelists {
		return "random+" + faultNodelist
	}
	return "random"
}

func (r *random) run(ctx context.Context) verdict {
	injecting, cancel := context.WithCancel(ctx)
	r.reach = func(w *worker, p point, l *rig.Link) func() { return r.pauseAt(injecting, w, p, l) }
	stop := func() {
		r.state.Lock()
		r.armed = false
		r.state.Unlock()
		cancel()
		r.injecting.Wait()
	}
	return r.experiment.run(ctx, func(ctx context.Context) error { return r.scenario(ctx, stop) }, stop)
}

func (r *random) pauseAt(ctx context.Context, w *worker, p point, l *rig.Link) (pause func()) {
	f := faults[rand.N(len(faults))]
	client := r.client
	if client == rig.Asyncio && f.applies(rig.Go, p) { // asyncio gets every fault except those for signal handlers
		client = rig.Go
	}
	if rand.N(faultOdds) > 0 || !f.applies(client, p) || strings.HasSuffix(f.name, faultNodelist) && !r.nodelists {
		return nil
	}
	r.state.Lock()
	defer r.state.Unlock()
	if !r.armed || w.Exited() || w.faulty.Swap(true) {
		return nil
	}
	r.faults++
	r.injecting.Add(1)
	return func() {
		defer r.injecting.Done()
		defer w.faulty.Store(false)
		f.inject(ctx, w, p, l)
	}
}

func randomRecord(i int) string { return fmt.Sprint("r", i) }

func (r *random) scenario(ctx context.Context, stopFaults func()) error {
	errs := make(chan error, randomWorkers)
	end := time.Now().Add(r.duration)
	for i := range randomWorkers {
		go func() { errs <- r.drive(ctx, i, end) }()
	}
	var first error
	for range randomWorkers {
		if err := <-errs; first == nil {
			first = err
		}
	}
	stopFaults()
	if first != nil {
		return first
	}
	// Start a new worker to store abandoned updates. In Python it does so only after using its cache.
	last, err := r.startWorker(ctx, "last")
	if err != nil {
		return err
	}
	records := []string{"last"}
	for i := 0; r.nodelists && i < randomRecords; i++ {
		records = append(records, randomRecord(i))
	}
	if err := last.set(ctx, records...); err != nil {
		return err
	}
	if err := r.each(ctx, (*worker).flush); err != nil {
		return err
	}
	// Dead letters are handled only after the wait, when no earlier attempt can still reach the database.
	err = r.awaitClean(ctx, r.timeout)
	if _, stranded := errors.AsType[strandedError](err); !stranded {
		return err
	}
	if err := r.handleDeadLetters(ctx); err != nil {
		return err
	}
	return r.awaitClean(ctx, r.timeout)
}

// handleDeadLetters does what the manual asks of an operator: it drops the dead letters that are in the database, and
// retries the others. The faults explain only those of maxCrashes crashes; any other stays, and fails the experiment.
func (r *random) handleDeadLetters(ctx context.Context) error {
	for i := range randomRecords {
		record := randomRecord(i)
		rows, err := r.call(ctx, "REF.INSPECT", r.prefix()+record)
		if err != nil {
			return err
		}
		for _, row := range rows.Elems {
			if row.Field("state").Str != "dead" || row.Field("crashes").Int < maxCrashes {
				continue
			}
			command, generation := "REF.RETRY", row.Field("generation").Int
			if r.database.has(record, uint64(generation)) {
				command = "REF.DROP"
			}
			r.logf("operator: %s %s %d", command, record, generation)
			if _, err := r.call(ctx, command, r.prefix()+record, fmt.Sprint(generation)); err != nil {
				return err
			}
		}
	}
	return nil
}

// over reports whether the experiment has run for long enough.
func (r *random) over(end time.Time) bool {
	r.state.Lock()
	defer r.state.Unlock()
	return r.faults >= minFaults && time.Now().After(end)
}

// drive keeps a worker busy, and replaces it whenever it exits.
func (r *random) drive(ctx context.Context, slot int, end time.Time) (err error) {
	var w *worker
	for started := 0; err == nil && !r.over(end); {
		switch {
		case w == nil || w.Exited():
			started++
			w, err = r.startWorker(ctx, fmt.Sprintf("worker%d.%d", slot, started))
		case rand.N(8) == 0:
			err = w.flush(ctx)
		default:
			err = w.set(ctx, randomRecord(rand.N(randomRecords)), randomRecord(rand.N(randomRecords)))
			time.Sleep(rand.N(r.soft / 2)) // the pause lets some cached updates reach their soft expiry
		}
	}
	return err
}
