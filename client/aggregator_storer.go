package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/client/internal/wire"
)

const (
	// How often a worker asks for a generation: usually, and while it leaves.
	claimInterval = time.Second
	leaveInterval = 100 * time.Millisecond
	// expiryMargin is how long after its TTL the cluster may end the session of a dead worker.
	expiryMargin = 2 * time.Second
	// maxOverdueAttempts is how many attempts may still run after their deadline. Each keeps a connection.
	maxOverdueAttempts = 3
	// maxLostClaims is how many claims a worker may lose while it leaves, so that Close ends even if it loses each one.
	maxLostClaims = 3
	// storerPrefix begins the name of a storer's session. The cluster opens such a session even when it is full.
	storerPrefix = "aggregator/"
)

// storer claims the generations of an aggregator when they are due, and stores them.
type storer[K comparable, V any] struct {
	cluster *aggregatorCluster
	o       AggregatorOptions[K, V]
	guard   *guard // nil without o.DB
	table   *table // nil without o.Table
	owner   string
	// turn is held while the storer claims or stores, because a second claim would void the first. It guards process.
	turn    chan struct{}
	process *Process // opened at the first claim
	leaving chan struct{}
	left    atomic.Bool
	leaves  sync.Once
	pending error // why leave has failed
	cancel  context.CancelFunc
	running atomic.Int32 // the attempts that have not returned

	start      startCheck // guarded by turn
	probing    probeSchedule
	refused    atomic.Int64 // the generation whose rows were all rejected
	failedKeys sync.Map     // the cells of the keys that have failed, and still wait in the cluster
	use        storeUse
}

// rowsClaim is a reply to AGG.CLAIM.
type rowsClaim struct {
	oldest, newest int64         // the unstored generations, or 0
	delay          time.Duration // until the oldest is due, or 0 if that is unknown
	token          int64         // if it is not 0, this worker must store the oldest generation
	// unconfirmed means that the cluster's positions may be behind the database's, as after a recovery. AGG.DONE must then
	// report those.
	unconfirmed bool
	// fence is the number that the database records as stored: the last one before the next generation.
	fence int64
}

func newStorer[K comparable, V any](
	ctx context.Context, a *Aggregator[K, V], o AggregatorOptions[K, V],
) *storer[K, V] {
	s := &storer[K, V]{
		cluster: a.cluster,
		guard:   a.guard,
		table:   a.table,
		o:       o,
		owner:   storerPrefix + randomID(),
		turn:    make(chan struct{}, 1),
		leaving: make(chan struct{}),
		probing: probeSchedule{delay: probeDelay},
	}
	s.use.inside.Store(s.table != nil)

	ctx, s.cancel = context.WithCancel(ctx)
	s.turn <- struct{}{}
	go func() {
		defer func() { <-s.turn }()
		defer close(s.cluster.verdicts.stopped)
		defer context.AfterFunc(s.cluster.c.open, s.cancel)()
		s.run(ctx)
	}()
	return s
}

func (s *storer[K, V]) run(ctx context.Context) {
	reported := "" // the last reported error, so that a lasting failure is reported once
	verdicts := &s.cluster.verdicts
	var asked chan struct{} // if it is not nil, a caller waits for this round
	for !s.left.Load() && ctx.Err() == nil {
		claim, err := s.claim(ctx)
		wait := min(cmp.Or(claim.delay, s.o.Every), jitter(claimInterval))
		switch {
		case err != nil:
			verdicts.failure.Store(new(err))
		case claim.token != 0:
			if err = s.store(ctx, claim); err == nil {
				wait = 0
			}
		case claim.oldest == 0 || asked != nil:
			if claim.oldest == 0 {
				verdicts.failure.Store(nil)
			}
			if s.suspectsGuard(ctx) {
				continue
			}
		}
		if asked != nil {
			close(asked)
			asked = nil
		}

		switch {
		case err != nil && err.Error() != reported && ctx.Err() == nil:
			reported = err.Error()
			go s.cluster.report(err) // the callback may close the aggregator
		case err == nil && claim.delay == 0:
			reported = ""
		}
		select {
		case <-time.After(wait):
		case asked = <-verdicts.asks:
		case <-s.leaving:
		case <-ctx.Done():
		}
	}
}

// leave stops storing. First it stores what is waiting, unless other workers remain to do so.
func (s *storer[K, V]) leave(ctx context.Context) error {
	s.leaves.Do(func() { s.pending = s.leaveOnce(ctx) })
	return s.pending
}

func (s *storer[K, V]) leaveOnce(ctx context.Context) (err error) {
	s.left.Store(true)
	close(s.leaving)
	defer s.cancel()
	// Wait for run to finish its attempt and give up the turn. If ctx ends first, that attempt is cancelled.
	stop := context.AfterFunc(ctx, s.cancel)
	s.turn <- struct{}{}
	stop()
	if errors.Is(s.start.failure, ErrMismatch) { // it may be resolved by now, so the check is due again
		s.start.next = time.Time{}
	}
	if err = s.storeUntilConfirmed(ctx); err != nil {
		err = fmt.Errorf("%w: the rows of %s are safe in the cluster, but not stored yet: %w",
			ErrPending, s.cluster.schema.name, causeError{err})
	} else if !s.start.done && errors.Is(s.start.failure, ErrMismatch) {
		err = s.start.failure
	} else if !s.start.done && s.start.failure != nil {
		slog.Warn("phonond: the guard in phonond_aggregators could not be compared with the cluster, so a database "+
			"that is behind would go unnoticed", "name", s.cluster.schema.name, "error", s.start.failure)
	}
	if s.use.outside() && !errors.Is(err, errOutside) {
		err = errors.Join(err, fmt.Errorf("the aggregator %s: %w", s.cluster.schema.name, errOutside))
	}
	if s.process != nil {
		s.process.Close(ctx) // if that fails, the session expires
	}
	return err
}

// storeUntilConfirmed repeats storeRest if the aggregator was lost or replayed meanwhile. The sources then wait for a
// worker to confirm their positions, and this may be the last one.
func (s *storer[K, V]) storeUntilConfirmed(ctx context.Context) error {
	before, err := s.cluster.incarnation(ctx)
	for round := 0; err == nil && round <= maxLostClaims; round++ {
		if err = s.storeRest(ctx); err != nil {
			break
		}
		after, failure := s.cluster.incarnation(ctx)
		if failure != nil || after == before { // the rows are stored, so a failure is no reason for ErrPending
			break
		}
		before = after
	}
	return err
}

// storeRest returns once the generations that exist at its start are stored, or can be left to another worker.
//
// The cluster ends the open generation early only for the last worker to leave. Another worker may be dead but still
// registered, so storeRest keeps asking until such a worker's session would have expired.
func (s *storer[K, V]) storeRest(ctx context.Context) error {
	// After this time, the workers that are still registered were alive when this one began to leave.
	certain := time.Now().Add(s.o.TTL + expiryMargin)
	last := int64(0) // the newest generation in the first reply; later ones are not waited for
	lostClaims := 0
	for {
		claim, err := s.claim(ctx)
		last = cmp.Or(last, claim.newest)
		switch {
		case err != nil:
			return err
		case claim.token != 0:
			err := s.store(ctx, claim)
			// An expired session or a migration voids a claim, and says nothing about the database.
			if redis.HasErrorPrefix(err, "NOCLAIM") && lostClaims < maxLostClaims {
				lostClaims++
			} else if err != nil || claim.oldest >= last {
				return err
			}
		case claim.oldest == 0 && s.suspectsGuard(ctx):
		case claim.oldest == 0 || claim.oldest > last || time.Now().After(certain):
			return nil
		case !pause(ctx, leaveInterval):
			return context.Cause(ctx)
		}
	}
}

func (s *storer[K, V]) claim(ctx context.Context) (claim rowsClaim, err error) {
	if s.running.Load() >= maxOverdueAttempts {
		return claim, fmt.Errorf("%d attempts to store it hang", maxOverdueAttempts)
	}
	if s.process == nil {
		s.process, err = s.cluster.c.OpenProcess(ctx, ProcessOptions{
			Name: s.owner,
			TTL:  s.o.TTL,
			Meta: s.cluster.schema.name,
		})
		if err != nil {
			return claim, err
		}
		// Registering the owner keeps the process from releasing its claims as orphans. It does not count as holding a
		// grant, so the process opens a new session if it loses this one.
		s.process.registerOwner(s.owner)
	}

	options := []any{"EVERY", milliseconds(s.o.Every)}
	if s.left.Load() {
		options = append(options, "LEAVE")
	}
	options = append(options, "TYPES")
	reply, err := wire.As[[]any](s.cluster.c.retryWithTimeout(ctx, func(ctx context.Context) (any, error) {
		session := s.process.ID()
		args := []any{"AGG.CLAIM", s.cluster.schema.name, s.owner, "SESSION", session}
		args = slices.Concat(args, options, s.cluster.schema.fields)
		r := s.cluster.pipeline(ctx, [][]any{args})[0]
		if err := s.process.wrapSessionLost(session, r.err); errors.Is(err, ErrSessionLost) {
			signal(s.process.renewNow)
			return nil, withOutcome(ErrNotApplied, err)
		}
		return r.value, r.err
	}))
	if err != nil {
		return claim, err
	}
	if claim, err = parseRowsClaim(reply); err == nil {
		s.cluster.verdicts.noteOldest(claim.oldest)
	}
	return claim, err
}

// parseRowsClaim parses a reply of AGG.CLAIM, which is one of these lists:
//
//	wait oldest newest delay-ms
//	claimed oldest newest token positions fence
func parseRowsClaim(reply []any) (claim rowsClaim, _ error) {
	number := func(i int) int64 {
		n, _ := reply[i].(int64)
		return n
	}
	switch {
	case len(reply) >= 4 && reply[0] == "wait":
		return rowsClaim{oldest: number(1), newest: number(2), delay: time.Duration(number(3)) * time.Millisecond}, nil
	case len(reply) < 6 || reply[0] != "claimed":
		return claim, wire.ErrBadReply
	}
	return rowsClaim{
		oldest: number(1), newest: number(2), token: number(3), unconfirmed: reply[4] == nil, fence: number(5),
	}, nil
}

// store stores a claimed generation.
func (s *storer[K, V]) store(ctx context.Context, claim rowsClaim) error {
	limited, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	a := &rowsAttempt[K, V]{storer: s, rowsClaim: claim}
	a.deadline = time.AfterFunc(s.o.StoreTimeout, func() { cancel(s.timeoutError()) })
	defer a.deadline.Stop()

	err := detach(limited, &s.running, a.run)
	if err == nil {
		s.start.done = true
		s.probing.reset()
		s.cluster.verdicts.failure.Store(nil)
		s.cluster.verdicts.noteMatch(claim.oldest)
		return nil
	}
	s.cluster.verdicts.failure.Store(&err)
	s.cluster.verdicts.noteError(err, claim.oldest)
	// An error of REF.FAIL is ignored, because this worker's next AGG.CLAIM replaces the claim anyway.
	s.cluster.c.doCancelable(ctx, "REF.FAIL", s.cluster.schema.name, claim.token, errorCell(err))
	return fmt.Errorf("store generation %d: %w", claim.oldest, err)
}

func (s *storer[K, V]) timeoutError() error {
	err := fmt.Errorf("the database has not answered within %v", s.o.StoreTimeout)
	if s.o.Store != nil {
		if pool := s.o.DB.Stats(); pool.MaxOpenConnections > 0 && pool.InUse >= pool.MaxOpenConnections {
			return fmt.Errorf("%w, and all connections of DB are in use; Store must use tx, not DB", err)
		}
	}
	return err
}

// detach calls f in a goroutine of its own, and returns as soon as ctx is done, because Store or a driver may ignore
// its context. running counts the calls that have not returned.
func detach(ctx context.Context, running *atomic.Int32, f func(context.Context) error) error {
	ended := make(chan error, 1)
	running.Add(1)
	go func() {
		err := errors.New("the goroutine of Store has exited")
		defer func() {
			running.Add(-1)
			ended <- err
		}()
		err = catchPanic(func() error { return f(ctx) })
	}()

	select {
	case err := <-ended:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// catchPanic is like [recovering] without the stack, so that a lasting failure has one text, and is reported once.
func catchPanic(f func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("panic: %v", p)
		}
	}()
	return f()
}

func errorCell(err error) string {
	text := err.Error()
	return text[:min(len(text), 1024)]
}
