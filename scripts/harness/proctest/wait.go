package proctest

import (
	"context"
	"errors"
	"sync"
	"time"
)

// pollEvery is the interval of [Until].
const pollEvery = 20 * time.Millisecond

// Until polls cond until it returns nil. If ctx is done first, it returns cond's last error.
func Until(ctx context.Context, cond func() error) error {
	for {
		err := cond()
		if err == nil {
			return nil
		}
		if !Sleep(ctx, pollEvery) {
			return errors.Join(ctx.Err(), err)
		}
	}
}

// Within is [Until] with a timeout.
func Within(ctx context.Context, timeout time.Duration, cond func() error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return Until(ctx, cond)
}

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
