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
)

// probeBackoff keeps a broken Store from being probed at every attempt.
type probeBackoff struct {
	mu    sync.Mutex
	pause time.Duration
	until time.Time
}

func (b *probeBackoff) due() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return time.Now().After(b.until)
}

func (b *probeBackoff) extend() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.pause = min(max(2*b.pause, minProbePause), maxProbePause)
	b.until = time.Now().Add(b.pause)
}

func (b *probeBackoff) reset() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.pause = 0
	b.until = time.Time{}
}

func mayConcernRow(err error) bool {
	return (errors.Is(err, errStore) || errors.Is(err, errCommit)) && !isGlobal(err)
}

// storeOrIsolate is like storeGuarded. If that fails twice with an error that a row may have caused, it finds such
// rows, and stores the others.
func (a *rowsAttempt[K, V]) storeOrIsolate(ctx context.Context) (positions string, err error) {
	positions, err = a.storeGuarded(ctx)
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
type prober[K Key, V any] struct {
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
	reply, err := p.cluster.callOptional(ctx, "AGG.PEEK", p.cluster.schema.fields...)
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

	// The row must fail before and after a success of the control. An outage that begins or ends meanwhile does not.
	if _, failure, err = p.probe(ctx, p.control); err != nil {
		return err
	} else if failure != nil {
		return errInconclusive
	}
	if _, failure, err = p.probe(ctx, rows); failure != nil {
		p.culprits[rows[0].key()] = failure
	}
	return err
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
