//go:build unix

package migration

import (
	"context"
	"errors"
	"fmt"
	"time"

	"phonond/scripts/harness/proctest"
)

// sample is a part of the time of a move.
type sample struct {
	took, cpu time.Duration // cpu is that of all nodes
	writes    int64         // of other keys
}

func (s sample) rate() float64 { return float64(s.writes) / s.took.Seconds() }

// alternate pauses the move again and again until stop is called, which compares the times with and without a pause. Other
// work on the machine, and the growing logs, change both alike.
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
		fmt.Printf("other keys: %.0f writes/s while keys moved, %.0f in pauses: %.2f; %.0f keys/s moved, which took %.2f processors\n",
			with.rate(), without.rate(), with.rate()/without.rate(), float64(o.keys)/with.took.Seconds(), moving/with.took.Seconds())
		return nil
	}
}

// measure adds the next turn to s, which is shorter if the move ends.
func (w *workers) measure(ctx context.Context, c *proctest.Cluster, turn time.Duration, s *sample) error {
	_, cpu, err := c.Usage()
	if err != nil {
		return err
	}
	writes, began := w.staying.done.Load(), time.Now()
	proctest.Sleep(ctx, turn)
	took, written := time.Since(began), w.staying.done.Load()-writes
	_, now, err := c.Usage()
	s.took, s.cpu, s.writes = s.took+took, s.cpu+now-cpu, s.writes+written
	return errors.Join(ctx.Err(), err)
}

// pause pauses the move, and waits until no key is on its way.
func pause(ctx context.Context, addr string) error {
	if _, err := proctest.Call(addr, "PHONON.PLACE", "PAUSE"); err != nil {
		return err
	}
	return proctest.Until(ctx, func() error {
		v, err := proctest.Call(addr, "PHONON.PLACE", "LIST")
		if err == nil && v.Field("still").Int == 0 {
			err = errors.New("keys are on their way")
		}
		return err
	})
}
