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

// The first and the longest pause between two attempts. Each pause is twice as long as the one before.
const (
	retryEvery = 50 * time.Millisecond
	retryMax   = time.Second
)

// isUnavailable reports whether an error means that the cluster has not answered. The command may then be repeated, if it
// may take effect twice.
func isUnavailable(err error) bool {
	return errors.Is(err, ErrNotApplied) || errors.Is(err, ErrUnknownOutcome)
}

// notSent returns the error for a command that was not sent because ctx had ended.
func notSent(ctx context.Context) error {
	return fmt.Errorf("%w: %w", ErrNotApplied, context.Cause(ctx))
}

// causeError hides what an error says about the outcome of a command.
type causeError struct{ err error }

func (e causeError) Error() string      { return e.err.Error() }
func (e causeError) As(target any) bool { return errors.As(e.err, target) }
func (e causeError) Is(target error) bool {
	return target != ErrNotApplied && target != ErrUnknownOutcome && errors.Is(e.err, target)
}

// withOutcome returns an error that matches exactly one of ErrNotApplied and ErrUnknownOutcome: the given outcome. It
// is for an operation of several commands, whose outcome may differ from that of its last command.
func withOutcome(outcome, err error) error {
	if errors.Is(err, outcome) {
		return err
	}
	return fmt.Errorf("%w: %w", outcome, causeError{err})
}

// retry calls f until the cluster answers or ctx ends. f must be safe to repeat. If it gives up, the outcome is unknown
// if that of any attempt was.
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

// runCancelable calls f and returns as soon as ctx ends; go-redis by itself returns only at the deadline of ctx. If ctx ends
// first, f runs on in the background, and its outcome is unknown.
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
		answered <- answer{v, err}
	}()
	select {
	case a := <-answered:
		return a.v, a.err
	case <-ctx.Done():
		return none, fmt.Errorf("%w: %w", ErrUnknownOutcome, context.Cause(ctx))
	}
}

// doCancelable sends a command, and returns as soon as ctx ends.
func (c *Client) doCancelable(ctx context.Context, args ...any) (any, error) {
	return runCancelable(ctx, func() (any, error) { return c.Do(ctx, args...) })
}

// hedgeDelay is the time that a node has to answer before doHedged asks another node, too.
const hedgeDelay = time.Second

// doHedged sends a command, and if there is no reply after hedgeDelay, sends it to another node, too. It returns the first
// reply, and adds the number of attempts to sent. Use it only for commands that may be repeated, and may be applied
// late.
func (c *Client) doHedged(ctx context.Context, sent *atomic.Int32, args ...any) (any, error) {
	sent.Add(1)
	if len(c.dialer.addrs) == 1 {
		return c.doCancelable(ctx, args...)
	}
	return race(ctx, func(ctx context.Context) (any, error) { return c.doCancelable(ctx, args...) }, func(ctx context.Context) (any, error) {
		if !pause(ctx, hedgeDelay) {
			return nil, fmt.Errorf("%w: %w", ErrUnknownOutcome, context.Cause(ctx))
		}
		sent.Add(1)
		l := c.newDedicatedConn(c.dialer.timeout, 1)
		defer l.close()
		return l.do(ctx, args...)
	})
}

// race calls functions at the same time, and returns the result of the first that returns. The context of the others
// ends then.
func race(ctx context.Context, all ...func(ctx context.Context) (any, error)) (any, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type answer struct {
		v   any
		err error
	}
	answers := make(chan answer, len(all))
	for _, f := range all {
		go func() {
			v, err := f(ctx)
			answers <- answer{v, err}
		}()
	}
	first := <-answers
	return first.v, first.err
}

// doRetrying sends a command until the cluster answers, ctx ends, or [Config.Timeout] is over. Use it only for commands
// that may be repeated, and may be applied late.
func (c *Client) doRetrying(ctx context.Context, args ...any) (any, error) {
	var sent atomic.Int32
	return c.retryWithTimeout(ctx, func(ctx context.Context) (any, error) { return c.doHedged(ctx, &sent, args...) })
}

// retryWithTimeout calls f until the cluster answers, ctx ends, or [Config.Timeout] is over. f must be safe to repeat.
func (c *Client) retryWithTimeout(ctx context.Context, f func(ctx context.Context) (any, error)) (any, error) {
	limited, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	v, err := retry(limited, func() (any, error) { return f(limited) })
	return v, endedBy(ctx, err)
}

// gracePeriod is the longest time for releasing something after the caller's context has ended.
const gracePeriod = 5 * time.Second

// withGracePeriod returns a context that ends gracePeriod after ctx.
func withGracePeriod(ctx context.Context) (context.Context, context.CancelFunc) {
	later, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() {
		time.AfterFunc(gracePeriod, func() { cancel(context.Cause(ctx)) })
	})
	return later, func() { stop(); cancel(nil) }
}

// endedBy adds the error of ctx to err, if the cluster has not answered before ctx ended.
func endedBy(ctx context.Context, err error) error {
	if ctx.Err() == nil || !isUnavailable(err) || errors.Is(err, ctx.Err()) {
		return err
	}
	return fmt.Errorf("%w: %w", ctx.Err(), err)
}

// pause waits for d. It returns false if ctx ends before.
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
