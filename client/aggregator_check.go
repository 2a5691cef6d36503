package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"phonond/client/internal/wire"
)

// The database may not be the one that the cluster has last written: it may be restored, replaced, or shared with
// another cluster or aggregator. Only the cluster knows what the guard and the bindings must say, so it judges them.

// The verdicts of AGG.GUARD, besides the error MISMATCH.
const (
	verdictStore   = "store"
	verdictStored  = "stored"
	verdictSuspect = "suspect" // the cluster has queued an empty generation, whose attempt gets the verdict
)

const (
	// startCheckTime limits a start check, because Close waits for it.
	startCheckTime = 3 * time.Second
	// startCheckInterval is the pause after a start check that has failed.
	startCheckInterval = 30 * time.Second
)

// startCheck is the state of the one check that a worker makes if it finds nothing to store. Without it, a program that
// reads its source again into an emptied database would add no event, and so never look at the guard.
type startCheck struct {
	done     bool
	failure  error // of the last check
	reported bool  // that the table does not fit or match
	next     time.Time
	running  atomic.Int32
}

// suspectsGuard makes the start check if it is due, and reports whether the worker must claim again at once.
func (s *storer[K, V]) suspectsGuard(ctx context.Context) bool {
	if s.guard == nil || s.start.done || time.Now().Before(s.start.next) || s.start.running.Load() > 0 {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, min(startCheckTime, s.o.StoreTimeout))
	defer cancel()
	var verdict string
	err := detach(ctx, &s.start.running, func(ctx context.Context) error {
		tx, err := s.guard.begin(ctx, s.cluster.bindingKey.Load())
		if err != nil {
			return err
		}
		defer tx.close(ctx)
		if s.table != nil {
			if _, err := s.table.resolve(ctx, tx, nil); err != nil {
				return err
			}
		}
		verdict, err = s.check(ctx, tx, 0)
		return err
	})
	// Any other failure is only a warning of Close: no row is waiting, and the attempt to store one checks the
	// guard too.
	if (isUnfit(err) || errors.Is(err, ErrMismatch)) && !s.start.reported {
		s.start.reported = true
		go s.cluster.report(err) // the callback may close the aggregator
	}
	s.cluster.verdicts.noteError(err, 0)
	if err == nil && verdict == verdictStore {
		s.cluster.verdicts.noteMatch(0)
	}
	s.cluster.verdicts.suspected.Store(err == nil && verdict == verdictSuspect)
	s.start.done = err == nil
	s.start.failure = err
	s.start.next = time.Now().Add(startCheckInterval)
	return err == nil && verdict == verdictSuspect
}

// check has the cluster judge a locked guard, and notes what the transaction must commit. token is the claim's, or 0.
func (s *storer[K, V]) check(ctx context.Context, tx *guardedTx, token int64) (verdict string, _ error) {
	args := append([]any{token, tx.destination, max(tx.generation, -tx.generation), tx.positions}, tx.bindings...)
	reply, err := wire.Decode[[]string](s.cluster.call(ctx, "AGG.GUARD", args...))
	if err != nil || len(reply) < 3 {
		return "", cmp.Or(err, wire.ErrBadReply)
	}
	tx.next.positions, tx.next.binding = reply[1], reply[2]
	return reply[0], nil
}

// resolveCommand returns the command that resolves an aggregator's mismatch.
func resolveCommand(name string) string { return "phononctl records resolve " + shellWord(name) }

// shellWord quotes a name for a POSIX shell.
func shellWord(name string) string {
	special := func(r rune) bool {
		alphanumeric := 'a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' || '0' <= r && r <= '9'
		return !alphanumeric && !strings.ContainsRune("_-.:/@%+=,", r)
	}
	if strings.ContainsFunc(name, special) {
		return "'" + strings.ReplaceAll(name, "'", `'\''`) + "'"
	}
	return name
}

// begin locks the guard, and reports whether the generation is stored already.
//
// The application's Store must not commit, but it can, for example by DDL in MySQL. To detect that, begin writes the
// negated generation to the guard, and [guardedTx.commit] overwrites it. So another transaction sees a negative number
// only after a premature commit.
func (a *rowsAttempt[K, V]) begin(ctx context.Context) (_ *guardedTx, stored bool, _ error) {
	a.deadline.Reset(a.o.StoreTimeout)
	tx, err := a.guard.begin(ctx, a.cluster.bindingKey.Load())
	if err != nil {
		return nil, false, err
	}
	// Each attempt reads the catalog anew, because a column that was altered might round its values without an error.
	if a.table != nil {
		a.layout, err = a.table.resolve(ctx, tx, a.layout)
	}
	if err == nil {
		stored, err = a.judge(ctx, tx)
	}
	if err == nil && !stored {
		err = tx.record(ctx, -a.oldest, tx.positions)
	}
	if err == nil && !stored && a.table != nil {
		err = a.prepareTable(ctx, tx)
	}
	if err != nil {
		tx.close(ctx)
		return nil, false, err
	}
	return tx, stored, nil
}

// judge has the cluster judge the guard for the claimed generation.
func (a *rowsAttempt[K, V]) judge(ctx context.Context, tx *guardedTx) (stored bool, _ error) {
	if tx.generation == -a.oldest {
		return false, fmt.Errorf(
			"%w: generation %d may be partly stored: either a Store has committed the transaction, as DDL does, or "+
				"phonond_aggregators had an engine that cannot roll back; remove any such commit; then drop that "+
				"generation with \"phononctl records drop\", or, to store all of it, set the generation in "+
				"phonond_aggregators to %d", ErrConfig, a.oldest, a.oldest-1)
	}
	verdict, err := a.check(ctx, tx, a.token)
	switch {
	case err != nil:
		return false, err
	case verdict == verdictStore, verdict == verdictStored:
		return verdict == verdictStored, nil
	}
	return false, wire.ErrBadReply
}
