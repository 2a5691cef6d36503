package clients

import (
	"errors"
	"sync"
)

// together runs work for a number of workers at the same time, and returns their errors.
func together(workers int, work func(worker int) error) error {
	errs := make([]error, workers)
	var wg sync.WaitGroup
	for i := range workers {
		wg.Go(func() { errs[i] = work(i) })
	}
	wg.Wait()
	return errors.Join(errs...)
}
