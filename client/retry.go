package client

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
)

// The initial and maximum delay of the exponential backoff.
const (
	retryEvery = 50 * time.Millisecond
	retryMax   = time.Second
)

// isUnavailable reports whether err means that the cluster gave no definite reply. An idempotent command may
// then be retried.
func isUnavailable(err error) bool {
	return errors.Is(err, ErrNotApplied) || errors.Is(err, ErrUnknownOutcome)
}

// notSent returns the error for a command that was not sent because ctx had ended.
func notSent(ctx context.Context) error {
	return fmt.Errorf("%w: %w", ErrNotApplied, context.Cause(ctx))
}

// causeError wraps an error but hides its ErrNotApplied or ErrUnknownOutcome, and the marks of a failed attempt.
type causeError struct{ err error }

func (e causeError) Error() string      { return e.err.Error() }
func (e causeError) As(target any) bool { return errors.As(e.err, target) }
func (e causeError) Is(target error) bool {
	switch target {
	case ErrNotApplied, ErrUnknownOutcome, errPermanent, errUnsuitable:
		return false
	}
	return errors.Is(e.err, target)
}

// withOutcome wraps err so that it matches outcome (ErrNotApplied or ErrUnknownOutcome) and not the other. The
// outcome of a multi-command operation may differ from that of its last command.
func withOutcome(outcome, err error) error {
	if errors.Is(err, outcome) {
		return err
	}
	return fmt.Errorf("%w: %w", outcome, causeError{err})
}

// retry calls f, which must be idempotent, until the cluster replies or ctx is done. On failure, the outcome is
// unknown if that of any attempt was.
func retry[T any](ctx context.Context, f func() (T, error)) (T, error) {
	outcome := ErrNotApplied
	for wait := retryEvery; ; wait = min(2*wait, retryMax) {
		v, err := f()
		if !isUnavailable(err) {
			return v, err
		}
		if errors.Is(err, ErrUnknownOutcome) {
			outcome = ErrUnknownOutcome
		}
		if errors.Is(err, redis.ErrClosed) || !pause(ctx, jitter(wait)) {
			return v, withOutcome(outcome, err)
		}
	}
}

// runCancelable calls f but returns as soon as ctx is done; go-redis honours only deadlines. f then keeps
// running in the background, and its outcome is unknown.
func runCancelable[T any](ctx context.Context, f func() (T, error)) (none T, _ error) {
	if ctx.Err() != nil {
		return none, notSent(ctx)
	}
	type answer struct {
		v   T
		err error
	}
	answered := make(chan answer, 1)
	go func() {
		v, err := f()
		answered <- answer{v: v, err: err}
	}()
	select {
	case a := <-answered:
		return a.v, a.err
	case <-ctx.Done():
		return none, fmt.Errorf("%w: %w", ErrUnknownOutcome, context.Cause(ctx))
	}
}

// doCancelable is like Do, but returns as soon as ctx is cancelled.
func (c *Client) doCancelable(ctx context.Context, args ...any) (any, error) {
	return runCancelable(ctx, func() (any, error) { return c.Do(ctx, args...) })
}

// hedgeDelay is how long doHedged waits before also trying another node.
const hedgeDelay = time.Second

// doHedged sends a command and, after hedgeDelay without a reply, also sends it to another node. It returns the
// first reply and adds the number of attempts to sent. The command must be idempotent and safe to apply late.
func (c *Client) doHedged(ctx context.Context, sent *atomic.Int32, args ...any) (any, error) {
	sent.Add(1)
	if len(c.dialer.addrs) == 1 {
		return c.doCancelable(ctx, args...)
	}

	first := func(ctx context.Context) (any, error) { return c.doCancelable(ctx, args...) }
	hedge := func(ctx context.Context) (any, error) {
		if !pause(ctx, hedgeDelay) {
			return nil, fmt.Errorf("%w: %w", ErrUnknownOutcome, context.Cause(ctx))
		}
		sent.Add(1)
		conn := c.newDedicatedConn(c.dialer.timeout, 1)
		defer conn.close()
		return conn.do(ctx, args...)
	}
	return race(ctx, first, hedge)
}

// race runs the functions concurrently, returns the first result, and cancels the others.
func race(ctx context.Context, all ...func(ctx context.Context) (any, error)) (any, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	answers := make(chan result, len(all))
	for _, f := range all {
		go func() {
			v, err := f(ctx)
			answers <- result{value: v, err: err}
		}()
	}
	first := <-answers
	return first.value, first.err
}

// doRetrying retries a command until the cluster replies, ctx is done, or [Config.Timeout] elapses. The command
// must be idempotent and safe to apply late.
func (c *Client) doRetrying(ctx context.Context, args ...any) (any, error) {
	var sent atomic.Int32
	return c.retryWithTimeout(ctx, func(ctx context.Context) (any, error) { return c.doHedged(ctx, &sent, args...) })
}

// retryWithTimeout is like retry, but gives up after [Config.Timeout].
func (c *Client) retryWithTimeout(ctx context.Context, f func(ctx context.Context) (any, error)) (any, error) {
	limited, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	v, err := retry(limited, func() (any, error) { return f(limited) })
	return v, endedBy(ctx, err)
}

// gracePeriod is how long a release keeps trying after the caller's context is done.
const gracePeriod = 5 * time.Second

// withGracePeriod returns a context that is cancelled gracePeriod after ctx.
func withGracePeriod(ctx context.Context) (context.Context, context.CancelFunc) {
	return withDelay(ctx, gracePeriod)
}

// withDelay returns a context that is cancelled d after ctx.
func withDelay(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	later, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() {
		time.AfterFunc(d, func() { cancel(context.Cause(ctx)) })
	})
	return later, func() {
		stop()
		cancel(nil)
	}
}

// endedBy adds ctx's error to err if ctx ended before the cluster replied.
func endedBy(ctx context.Context, err error) error {
	if ctx.Err() == nil || !isUnavailable(err) || errors.Is(err, ctx.Err()) {
		return err
	}
	return fmt.Errorf("%w: %w", ctx.Err(), err)
}

// pause sleeps for d. It returns false if ctx is done first.
func pause(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-t.C:
		return true
	}
}

// jitter returns a random time a little below d, so that many clients do not act at the same moment.
func jitter(d time.Duration) time.Duration { return d*7/8 + rand.N(d/8+1) }
