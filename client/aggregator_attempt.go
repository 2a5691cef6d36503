package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/client/internal/sqltable"
	"phonond/client/internal/wire"
)

// rowsAttempt is one attempt to store a generation. Once the claim is lost, the cluster refuses its commands.
type rowsAttempt[K comparable, V any] struct {
	*storer[K, V]
	rowsClaim
	deadline *time.Timer // cancels the attempt after StoreTimeout; restarted for each page and each write
	rejected []rejection // not reported to the cluster yet
	// culprits are the rows that probes have found at fault, by their key's cell.
	culprits map[string]error
	layout   *sqltable.Layout // of the table, once the attempt has read it
	evidence[K, V]
}

// rejection is a row that cannot be stored.
type rejection struct {
	key string // as the cluster encodes it
	err error
	// doubtful means that the database may reject all rows in this way.
	doubtful bool
}

// writeRows stores either all rows or none. It returns a rejection if some row is at fault, and err for any other
// failure. path says which part of a bisection the rows are: "" is the whole, "0" its first half, "01" the second half
// of that, and so on.
type writeRows[K comparable, V any] func(rows []readRow[K, V], path string) (rejection, err error)

// run stores the generation, and tells the cluster. An earlier attempt may have stored it already. In an SQL database,
// the [guard] row detects that. Without one, it is up to StoreOnce and its idempotency key.
func (a *rowsAttempt[K, V]) run(ctx context.Context) error {
	if a.guard == nil {
		return a.storeUnguarded(ctx)
	}
	positions, err := a.storeControlled(ctx)
	if err != nil {
		return err
	}
	a.failedKeys.Clear()
	for _, key := range a.deferred {
		a.failedKeys.Store(key, true)
	}
	if !a.unconfirmed {
		positions = ""
	}
	return a.done(ctx, positions)
}

func (a *rowsAttempt[K, V]) done(ctx context.Context, positions string) error {
	_, err := a.cluster.call(ctx, "AGG.DONE", a.token, positions)
	// NOCLAIM is harmless. Either this is a retry of an AGG.DONE that was applied, or the claim was lost, and the next
	// worker will find that the generation is stored.
	if redis.HasErrorPrefix(err, "NOCLAIM") {
		return nil
	}
	return err
}

// storeGuarded stores the generation in one SQL transaction, and returns the sources' positions in the database. It
// locks the guard before it reads any rows. Otherwise it could store a row that another attempt is about to make a dead
// letter.
func (a *rowsAttempt[K, V]) storeGuarded(ctx context.Context) (positions string, _ error) {
	a.rejected, a.uncontrolled = nil, nil
	tx, stored, err := a.begin(ctx)
	if err != nil {
		return "", err
	}
	defer tx.close(ctx)
	if stored {
		return tx.positions, nil
	}

	err = a.eachPage(ctx, func(page []readRow[K, V]) error {
		a.rejectUnfit(page)
		if err := a.writePage(ctx, tx, page); err != nil || !a.controlled() {
			return err
		}
		return a.setAside(ctx, tx)
	})
	if err == nil {
		err = a.setAside(ctx, tx)
	}
	if err != nil {
		return "", err
	}

	// The positions pass deferred rows, so the binding must hold them. And another aggregator may have stored the same
	// source meanwhile: the locks on the table's rows have waited for its commit.
	changed, err := tx.readBindings(ctx)
	if err != nil {
		return "", err
	}
	if changed || len(a.deferred) > 0 {
		if _, err := a.judge(ctx, tx); err != nil {
			return "", err
		}
	}
	return tx.next.positions, tx.commit(ctx, a.fence)
}

// storeUnguarded stores the generation with StoreOnce. An idempotency key must stand for the same rows in every
// attempt, so the rows are read in full and sorted. For the same reason AGG.REJECT, which removes a row from the
// generation, is sent only at the end, in one transaction with AGG.DONE.
func (a *rowsAttempt[K, V]) storeUnguarded(ctx context.Context) error {
	// No guard would show that the other workers have been given a database meanwhile.
	if _, err := a.cluster.call(ctx, "AGG.BIND", unguardedDestination); err != nil {
		return err
	}

	var all []readRow[K, V]
	err := a.eachPage(ctx, func(page []readRow[K, V]) error {
		a.rejectUnfit(page)
		all = append(all, page...)
		return nil
	})
	if err != nil {
		return err
	}

	// A row with an absent field keeps its place, so that the halves are those of a worker that can store it.
	all = slices.DeleteFunc(all, func(r readRow[K, V]) bool { return r.err != nil && !errors.Is(r.err, errAbsent) })
	slices.SortFunc(all, func(x, y readRow[K, V]) int { return cmp.Compare(x.key(), y.key()) })
	split, err := a.readSplits(ctx)
	if err != nil {
		return err
	}
	err = a.bisect(all, "", func(rows []readRow[K, V], path string) (rejection, err error) {
		if split[path] {
			return errSplit, nil
		}
		if whole := path[:max(len(path)-1, 0)]; path != "" && !split[whole] {
			if _, err := a.cluster.call(ctx, "AGG.SPLIT", a.token, whole); err != nil {
				return nil, err
			}
			split[whole] = true
		}
		key := fmt.Sprintf("%d:%s:%d", a.cluster.c.options.DB, a.cluster.schema.name, a.oldest)
		if path != "" {
			key += ":" + path
		}
		err = a.o.StoreOnce(ctx, key, decoded(rows))
		if errors.Is(err, errPermanent) {
			return err, nil
		}
		return nil, err
	})
	if err != nil {
		return err
	}

	if len(a.rejected) == 0 {
		return a.done(ctx, "")
	}
	_, err = a.cluster.c.redis.TxPipelined(ctx, func(p redis.Pipeliner) error {
		for _, args := range append(a.rejections(), []any{"AGG.DONE", a.cluster.schema.name, a.token, ""}) {
			p.Do(ctx, args...)
		}
		return nil
	})
	if err == nil {
		a.reportRejections()
	}
	return Classify(err)
}

var errSplit = errors.New("an earlier attempt has halved these rows")

// readSplits returns the paths of the rows that earlier attempts have halved. StoreOnce must not get those again: it
// might take them now, although it has stored a half under another key.
func (a *rowsAttempt[K, V]) readSplits(ctx context.Context) (map[string]bool, error) {
	paths, err := wire.Decode[[]string](a.cluster.call(ctx, "AGG.SPLIT", a.token))
	split := make(map[string]bool, len(paths))
	for _, path := range paths {
		split[path] = true
	}
	return split, err
}

// rejectUnfit rejects the rows that have an error.
func (a *rowsAttempt[K, V]) rejectUnfit(page []readRow[K, V]) {
	for _, r := range page {
		if r.err != nil {
			a.rejected = append(a.rejected, rejection{key: r.key(), err: r.err})
		}
	}
}

// bisect writes rows. After a rejection, it halves them until it has found the rows at fault.
func (a *rowsAttempt[K, V]) bisect(page []readRow[K, V], path string, write writeRows[K, V]) error {
	rows := storable(page)
	if len(rows) == 0 {
		return nil
	}
	a.deadline.Reset(a.o.StoreTimeout)
	rejected, err := write(rows, path)
	switch {
	case err != nil || rejected == nil:
		return err
	case len(page) == 1:
		a.reject(page, rejected)
		return nil
	}

	if err := a.bisect(page[:len(page)/2], path+"0", write); err != nil {
		return err
	}
	return a.bisect(page[len(page)/2:], path+"1", write)
}
