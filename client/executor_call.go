package client

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"
)

const (
	// maxAbandoned bounds the calls that ignore their deadline. At the limit, no call starts until one returns.
	maxAbandoned = 256
	// outageProbes is how many records of a failed batch must fail singly before the failure counts as an outage.
	outageProbes = 3
	// returnGrace is how long a call may take to return after its deadline, unless its timeout is shorter.
	returnGrace = time.Second
)

// errStillRunning is the error for a record whose call has ignored its deadline. That call may yet store the record. If
// the record became a dead letter meanwhile, an operator's retry would store it twice. The mark errUnsuitable puts that
// off, by giving the record the high limit on attempts.
var errStillRunning = markedError{
	error: errors.New("a call for this record has not returned, although its context is done"),
	mark:  errUnsuitable,
}

// call is a running call of handler.execute. It is a value of the call's context, with the executor as the key, so that
// a flush can tell that it was started from within the callback.
type call struct {
	batch               []*job
	returned, abandoned bool // guarded by executor.mu
}

// work executes a batch. If that fails, it finds out which records are at fault. isPart is set for a part of a batch
// that has failed.
func (x *executor) work(batch []*job, isPart bool) {
	defer func() {
		x.mu.Lock()
		defer x.mu.Unlock()
		x.workers--
		x.lastStart = time.Now()
		x.dispatch()
		signal(x.freed)
	}()
	failed, err := x.try(batch)
	switch {
	case len(failed) <= 1:
		x.failAlone(failed, err)
	case isPart || errors.Is(err, errPermanent):
		x.split(failed, err)
	default:
		x.probe(failed, err)
	}
}

// probe tries a few records of a failed batch singly, to tell an outage from a bad record.
func (x *executor) probe(batch []*job, batchErr error) {
	rand.Shuffle(len(batch), func(i, j int) { batch[i], batch[j] = batch[j], batch[i] })
	for range min(outageProbes, len(batch)) {
		failed, err := x.try(batch[:1])
		x.failAlone(failed, err)
		batch = batch[1:]
		if err == nil || errors.Is(err, errPermanent) {
			// This is no outage, so bisection can find the records at fault.
			x.split(batch, batchErr)
			return
		}
	}

	// All probes have failed, so the database is taken to be down, and the rest of the batch fails without further
	// calls. Only a record on its last attempt is tried alone, so that it never becomes a dead letter because of
	// others.
	limit := x.policy.batchLimit()
	isLast := func(c *job) bool { return c.attempts+1 >= int64(limit) }
	x.requeue(slices.DeleteFunc(slices.Clone(batch), func(c *job) bool { return !isLast(c) }), 1)
	x.finish(outcomesOf(slices.DeleteFunc(batch, isLast), outcome{err: batchErr, maxAttempts: limit}))
}

// split queues the halves of a failed batch. After a timeout it queues single records, because each level of a
// bisection would take another timeout.
func (x *executor) split(batch []*job, err error) {
	size := (len(batch) + 1) / 2
	if errors.Is(err, context.DeadlineExceeded) {
		size = 1
	}
	x.requeue(batch, max(size, 1))
}

// requeue queues claims in parts of the given size.
func (x *executor) requeue(batch []*job, size int) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.parts = slices.AppendSeq(x.parts, slices.Chunk(batch, size))
}

// failAlone finishes the claim of a failed call for one record, if there is one.
func (x *executor) failAlone(failed []*job, err error) {
	for _, c := range failed {
		x.finish([]*outcome{{job: c, err: err, maxAttempts: x.policy.noteFailed(c, err)}})
	}
}

// failRefused reports whether err, the error of a call, names records that the guard has refused. If so, it finishes
// their claims, and queues the rest of the batch again.
func (x *executor) failRefused(batch []*job, err error) bool {
	var refused []*outcome
	var rest []*job
	for _, c := range batch {
		if own := refusalIn(err, c); own != nil {
			refused = append(refused, &outcome{job: c, err: own, maxAttempts: x.policy.noteFailed(c, own)})
		} else {
			rest = append(rest, c)
		}
	}
	if len(refused) == 0 {
		return false
	}
	x.requeue(rest, len(batch))
	x.finish(refused)
	return true
}

func outcomesOf(batch []*job, model outcome) []*outcome {
	all := make([]*outcome, len(batch))
	for i, c := range batch {
		o := model
		o.job = c
		all[i] = &o
	}
	return all
}

// try makes at most one call for a batch. If that fails, it returns the call's claims and error. It finishes all
// other claims, or queues them again. The records are decoded for each call, since a failed call may have modified
// them.
func (x *executor) try(batch []*job) (failed []*job, err error) {
	var finished []*outcome
	defer func() { x.finish(finished) }()
	ready := make([]*job, 0, len(batch))
	values := make([]any, 0, len(batch))
	for _, c := range batch {
		var value any
		var err error
		switch {
		case c.lease.Err() != nil:
			finished = append(finished, &outcome{job: c, yield: true})
			continue
		case x.decode == nil:
		case c.Payload == nil: // the last reference belonged to a session that ended without merging
			finished = append(finished, &outcome{job: c})
			continue
		case x.isHung(c.Resource):
			err = errStillRunning
		default:
			value, err = x.decode(c)
		}
		if err != nil {
			finished = append(finished, &outcome{job: c, err: err, maxAttempts: x.policy.noteFailed(c, err)})
		} else {
			ready = append(ready, c)
			values = append(values, value)
		}
	}
	if len(ready) == 0 {
		return nil, nil
	}

	err = x.call(ready, values)
	if err == nil {
		x.policy.noteStored()
	} else if ready[0].lease.Err() == nil {
		if x.failRefused(ready, err) {
			return nil, nil
		}
		return ready, err
	}
	// The call has either succeeded, or failed after its lease ended. Such a failure is not the records' fault, so
	// their claims are given up without counting an attempt.
	finished = append(finished, outcomesOf(ready, outcome{
		yield:       err != nil,
		interrupted: err != nil && errors.Is(x.p.ended(), ErrClosed),
	})...)
	return nil, nil
}

// isHung reports whether a resource has an abandoned call. Another would probably leak another goroutine.
func (x *executor) isHung(resource string) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.hung[resource] > 0
}

// call calls handler.execute in a goroutine of its own, which it abandons soon after the deadline. All claims of the
// batch belong to the current session, so the lease of the first serves as the context for all.
func (x *executor) call(batch []*job, values []any) error {
	running := &call{batch: slices.Clone(batch)}
	ctx := context.WithValue(x.contextFor(batch[0]), x, running)
	var overdue <-chan time.Time
	if x.timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, x.timeout)
		defer cancel()
		overdue = time.After(max(x.timeout+min(x.timeout, returnGrace), x.timeout)) // the sum may overflow
	}

	x.mu.Lock()
	x.lastStart = time.Now()
	for _, c := range batch {
		x.executing[c] = struct{}{}
		c.started = x.lastStart
	}
	x.mu.Unlock()

	returned := make(chan error, 1)
	go func() {
		err := errGoexit
		defer func() {
			x.endCall(running)
			returned <- err
		}()
		err = recovering(func() error { return x.execute(ctx, running.batch, values) })
	}()

	var err error
	select {
	case err = <-returned:
	case <-overdue:
		if x.abandon(running) {
			return x.timedOut(errStillRunning)
		}
		err = <-returned
	}
	if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return x.timedOut(causeError{err}) // whatever the error claims, the deadline may have caused it
	}
	return err
}

// contextFor returns a claim's lease, with the values of the earliest flush that waits for its record.
func (x *executor) contextFor(c *job) context.Context {
	x.mu.Lock()
	defer x.mu.Unlock()
	var first *watcher
	for w := range x.watchers {
		if w.resources[unescaped(c.Resource)] && (first == nil || w.began.Before(first.began)) {
			first = w
		}
	}
	if first == nil {
		return c.lease
	}
	return withValuesOf{Context: c.lease, other: first.values}
}

// withValuesOf is a context that also has the values of another.
type withValuesOf struct {
	context.Context
	other context.Context
}

func (c withValuesOf) Value(key any) any {
	if v := c.Context.Value(key); v != nil {
		return v
	}
	return c.other.Value(key)
}

func (x *executor) timedOut(cause error) error {
	return fmt.Errorf("%w after %v (CacheOptions.ExecuteTimeout): %w", context.DeadlineExceeded, x.timeout, cause)
}

// abandon marks a call as abandoned. It returns false if the call has returned.
func (x *executor) abandon(c *call) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	if c.returned {
		return false
	}
	c.abandoned = true
	x.abandoned++
	if len(c.batch) == 1 {
		x.hung[c.batch[0].Resource]++
	}
	return true
}

func (x *executor) endCall(c *call) {
	x.mu.Lock()
	defer x.mu.Unlock()
	c.returned = true
	if !c.abandoned {
		return
	}
	x.abandoned--
	if len(c.batch) == 1 {
		decrement(x.hung, c.batch[0].Resource)
	}
	x.dispatch()
	x.notify()
}
