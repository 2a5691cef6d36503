package client

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"phonond/client/internal/cell"
)

// A rejected row is set aside only if another one, the control, succeeds. It becomes a dead letter if the fault is its
// own, and is deferred to the next generation if the fault is the table's.

// errAllRejected means that the database has rejected every row, so nothing shows that the rows are at fault.
var errAllRejected = errors.New("all rows were rejected")

const (
	// deferredRows is how many rows one AGG.DEFER names. Even the longest keys then fit a request.
	deferredRows = 100
	// After longStreak rejected rows in succession, an earlier success proves nothing: the table may have failed since.
	longStreak = 8
	// retrySplits is how often the rows of a page that have failed before are halved, while the table is at fault.
	retrySplits = 32
)

// evidence is what an attempt has seen of the rows' successes and failures.
type evidence[K comparable, V any] struct {
	verified     bool            // a control has succeeded after all rows were rejected
	credit       int             // how many more rejections the last success is the control for
	uncontrolled []readRow[K, V] // rejected for their own fault, but without a control
	deferred     []any           // the cells of their keys
}

// controlled reports whether rejected rows may be set aside. Repeating a Store that writes outside the transaction would
// count its rows again.
func (a *rowsAttempt[K, V]) controlled() bool { return a.verified || a.credit > 0 || a.use.outside() }

func (a *rowsAttempt[K, V]) noteOutcome(rows []readRow[K, V], idle bool, rejection error) {
	if rejection == nil && !idle {
		a.credit = longStreak
	}
	if rejection == nil || len(rows) > 1 || errors.Is(rejection, errPermanent) {
		return
	}
	a.failedKeys.Store(rows[0].key(), true)
	if !isTablesFault(rejection) {
		if a.credit--; !a.controlled() {
			a.uncontrolled = append(a.uncontrolled, rows[0])
		}
	}
}

// byHistory separates the rows that have failed before from the other storable ones.
func (a *rowsAttempt[K, V]) byHistory(page []readRow[K, V]) (others, failed []readRow[K, V]) {
	none := true
	a.failedKeys.Range(func(_, _ any) bool { none = false; return false })
	if none {
		return storable(page), nil
	}
	for _, r := range storable(page) {
		if _, known := a.failedKeys.Load(r.key()); known {
			failed = append(failed, r)
		} else {
			others = append(others, r)
		}
	}
	return others, failed
}

// writer returns the function that writes rows in a transaction, and notes the outcome.
func (a *rowsAttempt[K, V]) writer(ctx context.Context, tx *guardedTx) writeRows[K, V] {
	return func(rows []readRow[K, V], _ string) (error, error) {
		idle, rejection, err := a.write(ctx, tx, rows, false)
		if rejection != nil && a.table != nil && len(rows) == 1 && isDuplicate(rejection) {
			idle, rejection, err = a.write(ctx, tx, rows, false) // another writer may have just inserted the key
		}
		if err == nil {
			a.noteOutcome(rows, idle, rejection)
		}
		return rejection, err
	}
}

// writePage writes the rows that have failed before apart, because finding each of them again would delay the others.
func (a *rowsAttempt[K, V]) writePage(ctx context.Context, tx *guardedTx, page []readRow[K, V]) error {
	others, failed := a.byHistory(page)
	write := a.writer(ctx, tx)
	if err := a.bisect(others, "", write); err != nil || len(failed) == 0 {
		return err
	}
	for stack, splits := [][]readRow[K, V]{failed}, 0; len(stack) > 0; {
		rows := stack[len(stack)-1]
		stack = stack[:len(stack)-1]
		a.deadline.Reset(a.o.StoreTimeout)
		switch rejected, err := write(rows, ""); {
		case err != nil:
			return err
		case rejected == nil:
		case len(rows) == 1 || splits >= retrySplits && isTablesFault(rejected):
			a.reject(rows, rejected)
		default:
			splits++
			stack = append(stack, sample([][]readRow[K, V]{rows[:len(rows)/2], rows[len(rows)/2:]}, 2)...)
		}
	}
	return nil
}

func (a *rowsAttempt[K, V]) reject(rows []readRow[K, V], err error) {
	for _, r := range rows {
		a.rejected = append(a.rejected, rejection{key: r.key(), err: err, doubtful: !errors.Is(err, errPermanent)})
	}
}

// storeControlled is like storeOrIsolate. Once all rows were rejected, each attempt tries only a few of them and the
// new rows, until one succeeds.
func (a *rowsAttempt[K, V]) storeControlled(ctx context.Context) (positions string, err error) {
	if a.refused.Load() != a.oldest {
		if positions, err = a.storeOrIsolate(ctx); !errors.Is(err, errAllRejected) {
			return positions, err
		}
		a.refused.Store(a.oldest)
	}
	if err := a.requireControl(ctx); err != nil {
		return "", err
	}
	a.verified = true
	return a.storeOrIsolate(ctx)
}

// requireControl returns the error of the generation's first row, unless some row succeeds.
func (a *rowsAttempt[K, V]) requireControl(ctx context.Context) error {
	later, err := a.cluster.call(ctx, "AGG.PEEK", a.cluster.schema.fields...)
	if err != nil {
		return err
	}
	page := a.readPage(ctx, "0")
	rows := storable(page.rows)
	if len(rows) == 0 {
		return page.err
	}
	p := prober[K, V]{rowsAttempt: a}
	_, failure, err := p.probe(ctx, rows[:1])
	if failure != nil {
		err = p.findControl(ctx, rows)
	}
	if !errors.Is(err, errInconclusive) {
		return err
	}
	cells, _ := later.([]any)
	if err := a.tryUntried(ctx, a.sorted(a.decode(cells))); a.controlled() || err != nil && !mayConcernRow(err) {
		return err
	}
	return failure // which is nil if another worker has stored the generation
}

// tryUntried writes the generation's rows and later ones that have not failed yet, until one succeeds. It rolls back.
func (a *rowsAttempt[K, V]) tryUntried(ctx context.Context, later []readRow[K, V]) error {
	tx, stored, err := a.begin(ctx)
	if err != nil {
		return err
	}
	defer tx.close(ctx)
	try := func(page []readRow[K, V]) error {
		untried, _ := a.byHistory(page)
		return a.bisect(untried, "", func(rows []readRow[K, V], path string) (error, error) {
			if stored || a.controlled() {
				return nil, nil
			}
			return a.writer(ctx, tx)(rows, path)
		})
	}
	if err := a.eachPage(ctx, try); err != nil {
		return err
	}
	return try(later)
}

// setAside takes the rejected rows out of the generation. That must precede the commit: if the process died just after
// that, the next attempt would skip the whole generation, and these rows would be lost.
func (a *rowsAttempt[K, V]) setAside(ctx context.Context, tx *guardedTx) error {
	if !a.controlled() && slices.ContainsFunc(a.rejected, func(r rejection) bool { return r.doubtful }) {
		return errAllRejected
	}
	// These have failed before the control, so the table may have been mended in between.
	again := map[string]bool{}
	for _, r := range a.uncontrolled {
		again[r.key()] = true
	}
	a.rejected = slices.DeleteFunc(a.rejected, func(r rejection) bool { return again[r.key] })
	if err := a.writePage(ctx, tx, a.sorted(a.uncontrolled)); err != nil {
		return err
	}
	a.uncontrolled = nil

	if err := a.deferRows(ctx); err != nil || len(a.rejected) == 0 {
		return err
	}
	for _, r := range a.cluster.c.pipelineRetrying(ctx, a.rejections()) {
		if r.err != nil {
			return r.err
		}
	}
	a.reportRejections()
	return nil
}

// deferRows defers the rejected rows for which the table is at fault.
func (a *rowsAttempt[K, V]) deferRows(ctx context.Context) error {
	waits := func(r rejection) bool { return isTablesFault(r.err) }
	first := slices.IndexFunc(a.rejected, waits)
	if first < 0 {
		return nil
	}
	var keys []any
	for _, r := range a.rejected {
		if waits(r) {
			keys = append(keys, r.key)
		}
	}
	reason := fmt.Errorf("%d rows of %s wait until the table is mended; the first has the key %.200s: %w",
		len(keys), a.cluster.schema.name, keyText(a.rejected[first].key), a.rejected[first].err)
	for some := range slices.Chunk(keys, deferredRows) {
		a.deadline.Reset(a.o.StoreTimeout)
		args := append([]any{a.token, errorCell(reason)}, some...)
		if _, err := a.cluster.call(ctx, "AGG.DEFER", args...); err != nil {
			return err
		}
	}
	a.rejected = slices.DeleteFunc(a.rejected, waits)
	a.deferred = append(a.deferred, keys...)
	a.cluster.report(fmt.Errorf("%w: %w", ErrPending, reason))
	return nil
}

// keyText returns the cell of a key for people to read.
func keyText(key string) string {
	parts := cell.Parts(nil, key)
	for i, part := range parts {
		_, parts[i] = cell.Split(part, false)
	}
	return fmt.Sprintf("%q", parts)
}

func (a *rowsAttempt[K, V]) rejections() (commands [][]any) {
	for _, r := range a.rejected {
		commands = append(commands, []any{"AGG.REJECT", a.cluster.schema.name, a.token, r.key, errorCell(r.err)})
	}
	return commands
}

func (a *rowsAttempt[K, V]) reportRejections() {
	a.cluster.report(fmt.Errorf("%w: %d rejected rows of %s, which \"phononctl records\" lists; the first: %w",
		ErrDeadLetter, len(a.rejected), a.cluster.schema.name, a.rejected[0].err))
	a.rejected = nil
}
