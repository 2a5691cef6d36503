package httpserver

import (
	"context"
	"fmt"
	"sync"
)

// singleFlight runs a check that may hang. Concurrent callers share one run, so that a hung process does not
// accumulate goroutines.
type singleFlight struct {
	check func() error

	mu       sync.Mutex
	inFlight *result // the running check, or nil
}

type result struct {
	err  error
	done chan struct{}
}

func (s *singleFlight) wait(ctx context.Context) error {
	s.mu.Lock()
	r := s.inFlight
	if r == nil {
		r = &result{done: make(chan struct{})}
		s.inFlight = r
		go func() {
			r.err = s.check()
			s.mu.Lock()
			s.inFlight = nil
			s.mu.Unlock()
			close(r.done)
		}()
	}
	s.mu.Unlock()
	select {
	case <-r.done:
		return r.err
	case <-ctx.Done():
		return fmt.Errorf("liveness check timed out: %w", ctx.Err())
	}
}
