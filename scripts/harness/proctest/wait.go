package proctest

import (
	"context"
	"errors"
	"sync"
	"time"
)

// pollEvery is the interval of [Until] and [Within].
const pollEvery = 20 * time.Millisecond

// Until polls cond until it returns nil or a [Final] error. If ctx is done first, it returns cond's last error.
func Until(ctx context.Context, cond func() error) error { return poll(ctx, pollEvery, cond) }

// Within is [Until] with a timeout.
func Within(ctx context.Context, timeout time.Duration, cond func() error) error {
	return Poll(ctx, timeout, pollEvery, cond)
}

// Poll is [Within] with another interval, for a condition that is expensive or that many wait for at once.
func Poll(ctx context.Context, timeout, interval time.Duration, cond func() error) error {
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	checkedLate := false
	err := poll(limited, interval, func() error {
		checkedLate = limited.Err() != nil
		return cond()
	})
	if _, final := errors.AsType[finalError](err); err == nil || final || checkedLate || ctx.Err() != nil {
		return err
	}
	// The last check was before the deadline, on a busy machine perhaps long before.
	if err = cond(); err != nil {
		return errors.Join(limited.Err(), err)
	}
	return nil
}

func poll(ctx context.Context, interval time.Duration, cond func() error) error {
	for {
		err := cond()
		if _, final := errors.AsType[finalError](err); err == nil || final {
			return err
		}
		if !Sleep(ctx, interval) {
			return errors.Join(ctx.Err(), err)
		}
	}
}

// Final marks an error that waiting cannot cure, so that it ends a wait at once. Final(nil) is nil.
func Final(err error) error {
	if err == nil {
		return nil
	}
	return finalError{err}
}

type finalError struct{ error }

func (e finalError) Unwrap() error { return e.error }

// Sleep waits for d, and reports whether d elapsed before ctx was done.
func Sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}

// Parallel calls f(0) to f(n-1) concurrently, and returns their joined errors.
func Parallel(n int, f func(i int) error) error {
	errs := make([]error, n)
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() { errs[i] = f(i) })
	}
	wg.Wait()
	return errors.Join(errs...)
}
