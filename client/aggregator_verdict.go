package client

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/client/admin"
)

const (
	// roundTime is how long a caller waits for a round of the storer.
	roundTime = 3 * time.Second
	// inspectTime is how long withStoreFailure waits for the cluster.
	inspectTime = time.Second
)

// verdicts are what the cluster has said to this process's storer about its database. Only these refuse a call at once:
// an error that the cluster shows may be that of a program which has been corrected since. It counts only for a
// guard that the storer's own start check has found suspect.
type verdicts struct {
	failure  atomic.Pointer[error] // why the last attempt to store has failed, or nil
	refusal  atomic.Pointer[storeRefusal]
	accepted atomic.Bool // the guard has matched, at some time
	// suspected says that the start check has left the verdict to an attempt, which may be another worker's.
	suspected atomic.Bool
	// asks makes the storer begin a round at once, and close the received channel after it. Both channels are nil if the
	// process does not store.
	asks    chan chan struct{}
	stopped chan struct{} // closed after the storer's last round
}

// storeRefusal is a mismatch after which the storer has not succeeded.
type storeRefusal struct {
	err        error
	generation int64 // 0 if the start check was refused
}

// noteMatch records that the guard matches. The start check, whose generation is 0, sees less than an attempt, so it
// does not overrule one.
func (v *verdicts) noteMatch(generation int64) {
	if r := v.refusal.Load(); r != nil && (generation != 0 || r.generation == 0) {
		v.refusal.Store(nil)
	}
	v.accepted.Store(true)
}

// noteError records err if it is a mismatch.
func (v *verdicts) noteError(err error, generation int64) {
	if errors.Is(err, ErrMismatch) {
		v.refusal.Store(&storeRefusal{err: err, generation: generation})
	}
}

// noteOldest ends the refusal of a generation that is gone. After a resolution, other workers may win every claim.
func (v *verdicts) noteOldest(oldest int64) {
	if r := v.refusal.Load(); r != nil && r.generation != 0 && r.generation != oldest {
		v.refusal.Store(nil)
	}
}

// awaited reports whether this process stores, and its guard has never matched.
func (v *verdicts) awaited() bool { return v.asks != nil && !v.accepted.Load() }

// hurry waits for a new round of the storer, which includes the start check if that is due.
func (v *verdicts) hurry(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, roundTime)
	defer cancel()
	ended := make(chan struct{})
	select {
	case v.asks <- ended:
		select {
		case <-ended:
		case <-v.stopped:
		case <-ctx.Done():
		}
	case <-v.stopped:
	case <-ctx.Done():
	}
}

// refused returns the storer's mismatch, or nil. An operator may just have resolved it, so the storer asks again first.
func (v *verdicts) refused(ctx context.Context) error {
	if v.refusal.Load() != nil {
		v.hurry(ctx)
	}
	if r := v.refusal.Load(); r != nil {
		return causeError{r.err}
	}
	return nil
}

// explain adds the cause to the error of a call that has waited in vain for the sources' positions to be confirmed.
func (a *aggregatorCluster) explain(ctx context.Context, err error) error {
	if !redis.HasErrorPrefix(err, "UNCONFIRMED") {
		return err
	}
	return a.withStoreFailure(ctx, err)
}

// withStoreFailure adds to err why this process, or else another one, fails to store.
func (a *aggregatorCluster) withStoreFailure(ctx context.Context, err error) error {
	const format = "%w; the last attempt to store has failed: %v"
	if own := a.verdicts.failure.Load(); own != nil {
		err = fmt.Errorf(format, err, *own)
		if errors.Is(*own, ErrMismatch) {
			return markedError{error: err, mark: ErrMismatch}
		}
		return err
	}

	if errors.Is(ctx.Err(), context.Canceled) {
		return err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), inspectTime)
	defer cancel()
	records, _ := a.c.Admin().ResourceRecords(ctx, a.schema.name, 0) // without them, err merely lacks its cause
	for _, r := range records {
		switch {
		case r.State == admin.RecordDead || r.Error == "":
		case strings.HasPrefix(r.Error, "MISMATCH "):
			return markedError{error: fmt.Errorf(format, err, r.Error), mark: ErrMismatch}
		default:
			return fmt.Errorf(format, err, r.Error)
		}
	}
	return err
}
