package client

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// No list of errors is complete, and some errors end the transaction, so that a savepoint cannot undo them. The rows
// behind such a failure are found by probes: transactions that store some rows, and always roll back. A row is at
// fault only if it fails while another one, the control, succeeds. So an outage or a broken Store makes no dead letter.

// Marks of the failures that a row may have caused.
var (
	errStore  = errors.New("store")
	errCommit = errors.New("commit")
)

// errInconclusive ends the probes of an attempt, which then fails with its original error.
var errInconclusive = errors.New("inconclusive")

const (
	// controlProbes is how many rows are tried as the control. If there are enough others, only half of them are from
	// the failing generation.
	controlProbes = 8
	// The pause in probing after it has found nothing doubles between these limits.
	minProbePause = time.Second
	maxProbePause = time.Minute
	// retryPause is the pause between the transactions of a worker that leaves, until it may probe.
	retryPause = 500 * time.Millisecond
	// A row is at fault if it fails alone this many times, each followed by a success of the control. Once an attempt
	// has found manyCulprits, chance is an unlikely cause, and fewer times suffice.
	confirmations, briefConfirmations = 4, 2
	manyCulprits                      = 8
)

// probeDelay is how long a generation must have kept failing before it is probed, because a row may fail only for a
// moment, as when Store looks up something that is about to be created. Tests shorten it, also in docs/examples.
var probeDelay = 3 * time.Second

// probeSchedule keeps a passing failure from being probed at all, and a broken Store at every attempt.
type probeSchedule struct {
	delay time.Duration

	mu         sync.Mutex
	generation int64 // the one that fails, or 0
	since      time.Time
	pause      time.Duration
	until      time.Time
}

// noteFailure returns how much longer the generation must fail before it is probed.
func (s *probeSchedule) noteFailure(generation int64) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.generation != generation {
		s.generation = generation
		s.since = time.Now()
	}
	return s.delay - time.Since(s.since)
}

func (s *probeSchedule) due() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return time.Now().After(s.until)
}

func (s *probeSchedule) extend() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pause = min(max(2*s.pause, minProbePause), maxProbePause)
	s.until = time.Now().Add(s.pause)
}

func (s *probeSchedule) reset() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.generation = 0
	s.pause = 0
	s.until = time.Time{}
}

func mayConcernRow(err error) bool {
	return (errors.Is(err, errStore) || errors.Is(err, errCommit)) && !isGlobal(err)
}

// storeOrIsolate is like storeGuarded. If that keeps failing with an error that a row may have caused, it finds such
// rows, and stores the others.
func (a *rowsAttempt[K, V]) storeOrIsolate(ctx context.Context) (positions string, err error) {
	positions, err = a.storeGuarded(ctx)
	for mayConcernRow(err) && !a.use.outside() {
		wait := min(a.probing.noteFailure(a.oldest), retryPause)
		if wait <= 0 {
			break
		}
		a.deadline.Reset(wait + a.o.StoreTimeout)
		if !a.left.Load() || !pause(ctx, wait) { // a worker that stays makes further attempts
			return "", err
		}
		positions, err = a.storeGuarded(ctx)
	}
	if !mayConcernRow(err) || a.use.outside() || !a.probing.due() && !a.left.Load() {
		return positions, err
	}
	a.culprits = map[string]error{}
	for {
		positions, err = a.storeGuarded(ctx)
		if !mayConcernRow(err) {
			return positions, err
		}
		known := len(a.culprits)
		p := prober[K, V]{rowsAttempt: a, atCommit: errors.Is(err, errCommit)}
		if failure := p.isolate(ctx); failure != nil && !errors.Is(failure, errInconclusive) {
			return "", failure
		}
		if len(a.culprits) == known {
			a.probing.extend()
			return "", err
		}
	}
}

// prober finds the rows of a generation that are at fault, and adds them to the attempt's culprits.
type prober[K comparable, V any] struct {
	*rowsAttempt[K, V]
	atCommit bool            // the transaction has failed only at its commit
	control  []readRow[K, V] // one row, once it is found
}

func (p *prober[K, V]) isolate(ctx context.Context) error {
	return p.eachPage(ctx, func(page []readRow[K, V]) error {
		page = storable(page)
		if len(page) == 0 {
			return nil
		}
		if p.control == nil {
			if err := p.findControl(ctx, page); err != nil {
				return err
			}
		}
		return p.search(ctx, page)
	})
}

// findControl looks for a row that can be stored. It also tries rows of the open generation, so that a generation with
// only bad rows does not block the later ones.
func (p *prober[K, V]) findControl(ctx context.Context, page []readRow[K, V]) error {
	reply, err := p.cluster.call(ctx, "AGG.PEEK", p.cluster.schema.fields...)
	if err != nil {
		return err
	}
	cells, _ := reply.([]any)
	later := storable(p.blame(p.decode(cells)))
	candidates := sample(page, max(controlProbes/2, controlProbes-len(later)))
	candidates = append(candidates, sample(later, controlProbes-len(candidates))...)

	for row := range slices.Chunk(candidates, 1) {
		idle, failure, err := p.probe(ctx, row)
		switch {
		case err != nil:
			return err
		case failure != nil:
		case !idle: // a row that Store skips would succeed even if Store is broken
			p.control = row
			return nil
		case p.use.outside():
			return errInconclusive
		}
	}
	return errInconclusive
}

// sample returns up to n random elements, so that repeated attempts try different ones.
func sample[T any](from []T, n int) (some []T) {
	for _, i := range rand.Perm(len(from))[:min(n, len(from))] {
		some = append(some, from[i])
	}
	return some
}

// search halves rows until it has found those that fail alone.
func (p *prober[K, V]) search(ctx context.Context, rows []readRow[K, V]) error {
	_, failure, err := p.probe(ctx, rows)
	if err != nil || failure == nil {
		return err
	}
	if len(rows) > 1 {
		if err := p.search(ctx, rows[:len(rows)/2]); err != nil {
			return err
		}
		return p.search(ctx, rows[len(rows)/2:])
	}
	return p.confirm(ctx, rows)
}

// confirm makes a culprit of a row that has just failed alone, if it goes on failing while the control succeeds.
// Neither an outage nor a Store that fails at random is likely to do that.
func (p *prober[K, V]) confirm(ctx context.Context, row []readRow[K, V]) error {
	times := confirmations
	if len(p.culprits) >= manyCulprits {
		times = briefConfirmations
	}
	var fault error
	for failures := 1; ; failures++ {
		_, failure, err := p.probe(ctx, p.control)
		switch {
		case err != nil:
			return err
		case failure != nil:
			return errInconclusive
		case failures == times:
			p.culprits[row[0].key()] = fault
			return nil
		}
		if _, fault, err = p.probe(ctx, row); fault == nil {
			return err
		}
	}
}

// probe stores rows in a new transaction, and rolls back. It returns a failure if the rows may have caused it, and err
// otherwise. See [rowsAttempt.write] for idle.
func (p *prober[K, V]) probe(ctx context.Context, rows []readRow[K, V]) (idle bool, failure, _ error) {
	tx, stored, err := p.begin(ctx)
	if err != nil {
		return false, nil, err
	}
	defer tx.close(ctx)
	if stored { // by another worker
		return false, nil, errInconclusive
	}

	before, err := p.violations(ctx, tx)
	if err != nil {
		return false, nil, err
	}
	idle, failure, err = p.write(ctx, tx, rows, p.table == nil)
	if mayConcernRow(err) {
		return idle, err, nil
	}
	if failure != nil || err != nil {
		return idle, failure, err
	}
	after, err := p.violations(ctx, tx)
	if after > before {
		failure = errors.New("the row violates a deferred FOREIGN KEY constraint")
	}
	return idle, failure, err
}

// violations counts the violated foreign keys, which SQLite may check only at the commit. That reads whole tables, so
// it is done only after a commit has failed.
func (p *prober[K, V]) violations(ctx context.Context, tx *guardedTx) (n int, err error) {
	if p.atCommit && tx.dialect == sqlite {
		err = tx.QueryRowContext(ctx, "SELECT count(*) FROM pragma_foreign_key_check").Scan(&n)
	}
	return n, err
}
