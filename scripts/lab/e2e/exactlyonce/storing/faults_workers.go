//go:build unix

package storing

import (
	"context"
	"errors"
	"fmt"
	"time"

	"phonond/scripts/harness/proctest"
)

const (
	hardTimeout = 2 * time.Second
	// hotSlack is what a hot key may take beyond the hard timeout on an idle machine. Workers poll every second.
	hotSlack = 2 * time.Second
)

// hot keeps a key referenced by three workers that flush in turn, each long before its hard timeout. Then they
// fall silent, while a reference of another program remains. Each event must be stored soon after the hard timeout.
func (t *trial) hot(ctx context.Context) error {
	var pids []int
	for _, w := range t.workers() {
		pids = append(pids, w.Pid())
	}
	slowdown := proctest.SlowdownOf(pids...)
	end := time.Now().Add(t.duration(20*time.Second) + hardTimeout + hotSlack)
	if err := t.eachFleet(func(f *fleet) error {
		for turn := 0; time.Now().Before(end); turn++ {
			w := f.workers[turn%len(f.workers)]
			if err := w.merge(ctx); err != nil {
				return err
			}
			if err := w.set(ctx, "hot"); err != nil {
				return err
			}
			proctest.Sleep(ctx, hardTimeout/20)
		}
		if _, err := t.Call("REF.ACQUIRE", f.resource("hot"), "bystander"); err != nil {
			return err
		}
		return proctest.Parallel(len(f.workers), func(i int) error { return f.workers[i].merge(ctx) })
	}); err != nil {
		return err
	}
	if err := t.awaitStored(ctx); err != nil {
		return err
	}
	rows, err := t.rows(ctx)
	if err != nil {
		return err
	}
	var longest time.Duration
	var oldest row
	for _, r := range rows {
		if d := r.Stored.Sub(t.ledger.IssuedAt(r.Event)); d > longest {
			longest, oldest = d, r
		}
	}
	t.Notef("stored within %.1f s with a hard timeout of %v", longest.Seconds(), hardTimeout)
	if limit := hardTimeout + slowdown.Stretch(hotSlack); longest > limit {
		return fmt.Errorf("%s of %s was stored after %v, want at most %v", oldest.Event, oldest.Resource, longest, limit)
	}
	return nil
}

// fields mixes an old worker with two whose records have a second field, which carries half of their events.
// They merge into one generation in every order, and then as they come.
func (t *trial) fields(ctx context.Context) error {
	if err := t.eachFleet(func(f *fleet) error {
		for _, order := range [][]int{{0, 1}, {1, 0}, {1, 0, 2}, {0, 1, 2}, {1, 2, 0}} {
			key := fmt.Sprint("order", t.newKeys.Add(1))
			if err := f.workers[order[len(order)-1]].hold(ctx, key); err != nil {
				return err
			}
			for _, i := range order {
				if err := f.workers[i].send(ctx, key, key); err != nil {
					return err
				}
			}
		}
		return nil
	}); err != nil {
		return err
	}
	if err := t.feed(ctx, t.duration(10*time.Second), "common", "common"); err != nil {
		return err
	}
	if err := t.awaitStored(ctx); err != nil {
		return err
	}
	// An old worker leaves a record with an unknown field to the others for a while, and learns only afterwards that
	// they have stored it. A flush waits for that, but closing would report the record as pending.
	return t.eachFleet(func(f *fleet) error {
		return t.Await(ctx, func() error { return f.workers[0].must(ctx, "flush") })
	})
}

// mixedReleases lets the workers of an old release write the guards. Current ones then join them, and all store the same
// resources: in turn, and then as they come.
func (t *trial) mixedReleases(ctx context.Context) error {
	if err := errors.Join(t.feed(ctx, time.Second, "common"), t.awaitStored(ctx)); err != nil {
		return err
	}
	if err := t.eachFleet(func(f *fleet) error {
		old := f.workers[0]
		if err := t.startWorker(t.program, f, ""); err != nil {
			return err
		}
		current := f.workers[len(f.workers)-1]
		if err := current.awaitReply(ctx, "start", "ok"); err != nil {
			return err
		}
		for _, w := range []*worker{current, old, current, old} {
			if err := errors.Join(w.set(ctx, "common"), w.must(ctx, "flush"), w.merge(ctx)); err != nil {
				return err
			}
		}
		return nil
	}); err != nil {
		return err
	}
	return t.feed(ctx, t.duration(10*time.Second), "common")
}
