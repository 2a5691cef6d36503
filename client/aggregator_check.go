package client

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/client/internal/wire"
)

// The database may not be the one that the cluster has last written: it may be restored, replaced, or shared with
// another cluster. Only the cluster knows which generation the guard must have, so it judges the guard with AGG.CHECK.

// The replies of AGG.CHECK.
const (
	verdictStore   = "store"
	verdictStored  = "stored"
	verdictMissing = "missing" // like verdictStore, with a warning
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
	reported bool  // that the table does not fit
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
		tx, err := s.guard.begin(ctx)
		if err != nil {
			return err
		}
		defer tx.close(ctx)
		if s.table != nil {
			if _, err := s.table.inspect(ctx, tx, tx.dialect); err != nil {
				return err
			}
		}
		verdict, err = s.check(ctx, tx)
		return err
	})
	// Any other failure is only a warning of Close: no row is waiting, and the attempt to store one checks the
	// guard too.
	if isUnfit(err) && !s.start.reported {
		s.start.reported = true
		go s.cluster.report(err) // the callback may close the aggregator
	}
	s.start.done = err == nil
	s.start.failure = err
	s.start.next = time.Now().Add(startCheckInterval)
	return err == nil && verdict == verdictSuspect
}

// check has the cluster judge a locked guard, with or without a claim's token and the guard's positions.
func (s *storer[K, V]) check(ctx context.Context, tx *guardedTx, claimed ...any) (verdict string, _ error) {
	args := append([]any{max(tx.generation, -tx.generation)}, claimed...)
	if s.table != nil && tx.generation == 0 { // Get would find the database behind, so a missing guard is a mismatch
		args[0] = "NONE"
	}
	reply, err := s.cluster.call(ctx, "AGG.CHECK", args...)
	if redis.HasErrorPrefix(err, "MISMATCH") {
		return "", markedError{error: err, mark: ErrMismatch}
	}
	verdict, _ = reply.(string)
	if name := s.cluster.schema.name; verdict == verdictMissing && !s.warnedMissing.Swap(true) {
		slog.Warn("phonond: the database is new or was emptied, and earlier events are not counted again; to rebuild "+
			"the table, stop the workers, empty the table, delete the aggregator's row in phonond_aggregators, and run "+
			"\""+resolveCommand(name)+" --replay\"", "name", name)
	}
	return verdict, err
}

// resolveCommand returns the command that resolves an aggregator's mismatch, quoted for a POSIX shell.
func resolveCommand(name string) string {
	special := func(r rune) bool {
		alphanumeric := 'a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' || '0' <= r && r <= '9'
		return !alphanumeric && !strings.ContainsRune("_-.:/@%+=,", r)
	}
	if strings.ContainsFunc(name, special) {
		name = "'" + strings.ReplaceAll(name, "'", `'\''`) + "'"
	}
	return "phononctl records resolve " + name
}

// begin locks the guard, and reports whether the generation is stored already.
//
// The application's Store must not commit, but it can, for example by DDL in MySQL. To detect that, begin writes the
// negated generation to the guard, and [guardedTx.commit] overwrites it. So another transaction sees a negative number
// only after a premature commit.
func (a *rowsAttempt[K, V]) begin(ctx context.Context) (_ *guardedTx, stored bool, _ error) {
	a.deadline.Reset(a.o.StoreTimeout)
	tx, err := a.guard.begin(ctx)
	if err != nil {
		return nil, false, err
	}
	stored, err = a.isStored(ctx, tx)
	if err == nil && !stored {
		err = tx.record(ctx, -a.oldest)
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

func (a *rowsAttempt[K, V]) isStored(ctx context.Context, tx *guardedTx) (bool, error) {
	if tx.generation == -a.oldest {
		return false, fmt.Errorf(
			"%w: generation %d may be partly stored: either a Store has committed the transaction, as DDL does, or "+
				"phonond_aggregators had an engine that cannot roll back; remove any such commit; then drop that "+
				"generation with \"phononctl records drop\", or, to store all of it, set the generation in "+
				"phonond_aggregators to %d", ErrConfig, a.oldest, a.oldest-1)
	}
	verdict, err := a.check(ctx, tx, a.token, tx.positions)
	switch {
	case err != nil:
		return false, err
	case verdict == verdictStore, verdict == verdictMissing, verdict == verdictStored:
		return verdict == verdictStored, nil
	}
	return false, wire.ErrBadReply
}
