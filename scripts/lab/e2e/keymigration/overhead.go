//go:build unix

package keymigration

import (
	"context"
	"errors"
	"fmt"
	"time"

	"phonond/scripts/harness/proctest"
)

// sample accumulates measurements over the periods in which the migration runs, or those in which it is paused.
type sample struct {
	took, cpu time.Duration // elapsed time, and CPU time summed over all nodes
	writes    int64         // number of writes to keys that do not migrate
}

func (s sample) rate() float64 { return float64(s.writes) / s.took.Seconds() }

// alternate pauses and resumes the migration periodically until stop is called, which prints a comparison of
// the two states. Alternating cancels out background load and the growth of the logs.
func (w *workers) alternate(c *proctest.Cluster, o options) (stop func() error) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error)
	var with, without sample
	go func() {
		done <- func() error {
			for {
				if err := w.measure(ctx, c, o.turn, &with); err != nil {
					return err
				}
				if err := pause(ctx, c.Nodes()[0].RESP); err != nil {
					return err
				}
				err := w.measure(ctx, c, o.turn, &without)
				if _, failed := proctest.Call(c.Nodes()[0].RESP, "PHONON.PLACE", "RESUME"); err != nil || failed != nil {
					return errors.Join(err, failed)
				}
			}
		}()
	}()
	return func() error {
		cancel()
		if err := <-done; !errors.Is(err, context.Canceled) {
			return err
		}
		each := without.cpu.Seconds() / float64(without.writes)
		moving := with.cpu.Seconds() - each*float64(with.writes)
		fmt.Printf("other keys: %.0f writes/s while keys moved, %.0f in pauses: %.2f; %.0f keys/s moved, using %.2f CPUs\n",
			with.rate(), without.rate(), with.rate()/without.rate(), float64(o.keys)/with.took.Seconds(), moving/with.took.Seconds())
		return nil
	}
}

// measure adds one period to s. The period is cut short if ctx is done.
func (w *workers) measure(ctx context.Context, c *proctest.Cluster, turn time.Duration, s *sample) error {
	_, cpu, err := c.Usage()
	if err != nil {
		return err
	}
	writes, began := w.staying.done.Load(), time.Now()
	proctest.Sleep(ctx, turn)
	took := time.Since(began)
	written := w.staying.done.Load() - writes
	_, now, err := c.Usage()
	s.took += took
	s.cpu = s.cpu + now - cpu
	s.writes += written
	return errors.Join(ctx.Err(), err)
}

// pause pauses the migration, and waits until no keys are in transit.
func pause(ctx context.Context, addr string) error {
	if _, err := proctest.Call(addr, "PHONON.PLACE", "PAUSE"); err != nil {
		return err
	}
	return proctest.Until(ctx, func() error {
		v, err := proctest.Call(addr, "PHONON.PLACE", "LIST")
		if err == nil && v.Field("still").Int == 0 {
			err = errors.New("keys are still in transit")
		}
		return err
	})
}
