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

// deferredRows is how many rows one AGG.DEFER names. Even the longest keys then fit a request.
const deferredRows = 100

// storeControlled is like storeOrIsolate. Once all rows were rejected, each attempt tries only a few, until one of them
// or a later row succeeds.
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
	a.controlled = true
	return a.storeOrIsolate(ctx)
}

// requireControl returns the error of the generation's first row, unless some row succeeds.
func (a *rowsAttempt[K, V]) requireControl(ctx context.Context) error {
	// If the later rows cannot be tried, a generation with one bad row must not hold them up for good.
	if later, err := a.cluster.callOptional(ctx, "AGG.PEEK", a.cluster.schema.fields...); later == nil {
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
	if errors.Is(err, errInconclusive) {
		return failure // which is nil if another worker has stored the generation
	}
	return err
}

// setAside takes the rejected rows out of the generation. That must precede the commit: if the process died just after
// that, the next attempt would skip the whole generation, and these rows would be lost.
func (a *rowsAttempt[K, V]) setAside(ctx context.Context) error {
	// A Store that writes outside the transaction is not repeated, because that would count its rows again.
	if !a.controlled && !a.use.outside() && slices.ContainsFunc(a.rejected, func(r rejection) bool { return r.doubtful }) {
		return errAllRejected
	}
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

// deferRows defers the rejected rows for which the table is at fault. If the cluster cannot, they stay rejected.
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
		if reply, err := a.cluster.callOptional(ctx, "AGG.DEFER", args...); reply == nil {
			return err
		}
	}
	a.rejected = slices.DeleteFunc(a.rejected, waits)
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
