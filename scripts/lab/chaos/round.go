package chaos

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"sync"
	"time"

	"phonond/scripts/harness/proctest"
)

// The durations of the phases of a round.
const (
	warmUp        = 3 * time.Second // the fault-free start of a round
	shortWarmUp   = time.Second     // the fault-free start of a round with -short
	recoverWithin = 60 * time.Second
	// coolDown is the fault-free end of a round. It exceeds maxLockTTL plus expiryGrace, so a lock that the
	// final reads find held has expired late.
	coolDown         = 4 * time.Second
	progressInterval = 30 * time.Second
)

var errNotReady = errors.New("the node is not ready")

// runRounds runs rounds until the time is up or there is a violation.
func (r *harness) runRounds(ctx context.Context, s *schedule) error {
	for _, tool := range tools(s.list) {
		if _, err := exec.LookPath(tool); err != nil {
			return fmt.Errorf("%w: \"make tools\" installs it", err)
		}
	}
	ctx, cancel := context.WithCancel(ctx)
	var watch sync.WaitGroup
	watch.Go(func() { r.watch(ctx) })
	if !r.o.keepGoing {
		defer context.AfterFunc(r.violated, cancel)()
	}
	var checking sync.WaitGroup // one round's history is checked while the next round runs
	rounds := 0
	run := func(plan ...planned) {
		if ctx.Err() == nil {
			rounds++
			w := r.round(ctx, rounds, plan)
			checking.Wait()
			checking.Go(func() { r.check(w) })
		}
	}
	for end := time.Now().Add(r.o.duration); time.Now().Before(end) && ctx.Err() == nil; {
		run(s.next()...)
	}
	var err error
	if r.o.duration >= longRun {
		for _, p := range s.uncovered(r.stats.injections()) {
			run(p)
		}
		if missing := s.uncovered(r.stats.injections()); len(missing) > 0 {
			err = fmt.Errorf("a run of %v must inject these faults, but they had no effect: %s", r.o.duration, title(missing))
		}
	}
	checking.Wait()
	if err := r.stats.totals.Searches.Err(); err != nil {
		r.violations.Add("%v", err)
	}
	complete := ctx.Err() == nil
	cancel()
	watch.Wait()
	if !complete {
		return nil
	}
	return errors.Join(err, r.stats.checkNotVacuous(r.o.topology))
}

// round runs the clients, injects the planned faults, waits until the cluster has recovered, and returns the
// history.
func (r *harness) round(ctx context.Context, n int, plan []planned) *window {
	c := r.clients
	c.window = r.newWindow(n)
	r.health.setQuiet(false)
	r.changing.Store(false)
	c.gate.Unlock()
	appending, stopAppends := context.WithCancel(ctx)
	var appends sync.WaitGroup
	appends.Go(func() { c.window.Appends.Run(appending) })

	kind := title(plan)
	if len(plan) > 1 {
		kind = "combined"
	}
	r.stats.begin(kind)
	r.logf("round %d: %s", n, title(plan))
	calm := warmUp
	if r.o.short {
		calm = shortWarmUp
	}
	wait(ctx, calm)
	var running sync.WaitGroup
	for _, p := range plan {
		s := &injection{harness: r, rng: rand.New(rand.NewPCG(p.seed, 0)), alone: len(plan) == 1}
		running.Go(func() {
			switch err := p.run(ctx, s); {
			case ctx.Err() != nil: // the run was interrupted
			case errors.Is(err, errNoEffect):
				r.logf("%s: %v", p.name, err)
			case err != nil:
				r.violations.Add("round %d, %s: %v", n, p.name, err)
			default:
				r.stats.injected(p.name)
			}
		})
	}
	running.Wait()
	healed := time.Now()
	recovering, cancel := context.WithTimeout(ctx, recoverWithin)
	err := errors.Join(
		r.awaitReady(recovering),
		proctest.Until(recovering, r.learnGroups),
		r.awaitWritable(recovering, r.supervisors, healed),
	)
	cancel()
	switch {
	case ctx.Err() != nil:
	case err != nil:
		r.violations.Add("round %d, %s: not recovered %v after the fault: %v", n, title(plan), recoverWithin, err)
	default:
		took := time.Since(healed)
		c.window.heal()
		r.stats.recovered(took)
		r.logf("recovered after %v", took.Round(time.Millisecond))
	}
	wait(ctx, coolDown)

	stopAppends()
	appends.Wait()
	close(c.window.leave)
	c.gate.Lock() // waits for the operations in flight
	r.health.setQuiet(true)
	if ctx.Err() != nil {
		return c.window // interrupted: return the history recorded so far
	}
	r.checkIdle(ctx)
	if err := c.window.finish(r); err != nil && ctx.Err() == nil {
		r.violations.Add("round %d: %v", n, err)
	}
	return c.window
}

func wait(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}

// watch periodically checks the processes' resource usage and prints the progress.
func (r *harness) watch(ctx context.Context) {
	look := time.NewTicker(5 * watchInterval)
	tell := time.NewTicker(progressInterval)
	defer look.Stop()
	defer tell.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-look.C:
			r.recordPeakUsage()
		case <-tell.C:
			r.logf("%s", r.progress())
		}
	}
}

// tools returns the external programs that the listed faults need.
func tools(list []*nemesis) []string {
	used := []string{}
	for _, n := range list {
		switch n.name {
		case "disk-slow", "disk-fails":
			used = append(used, "strace")
		case "disk-hangs":
			used = append(used, "fsfreeze")
		}
	}
	return used
}
