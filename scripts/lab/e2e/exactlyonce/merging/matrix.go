//go:build unix

package merging

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"phonond/scripts/lab/e2e/exactlyonce/rig"
)

// job is a scripted experiment that has yet to run.
type job struct {
	client string
	fault  *fault
	point  point
}

func (j job) String() string { return fmt.Sprintf("%s/%s/%s", j.client, j.fault.name, j.point) }

// attempts is how often an experiment is retried until the victim worker reaches the injection point. On a busy
// machine it may skip steps, because its session expires or the other worker stores the record first.
const attempts = 4

// With -short, one in shortStride experiments runs. It is odd, so that each fault is injected both before and
// after steps.
const shortStride = 5

// lab is what all experiments share.
type lab struct {
	*rig.Rig
	Options
	settings settings
	cluster  *cluster
	report   report
}

func (l *lab) settingsFor(client string) settings {
	s := l.settings
	s.client = client
	return s
}

// plan runs an experiment without faults, and returns a job for each fault at each point that the victim
// reached.
func (l *lab) plan(ctx context.Context, client string) (jobs []job, err error) {
	var points []point
	for range attempts {
		s := newScript(l.settingsFor(client), nil, point{})
		v := s.run(ctx)
		l.report.add(client, "none", "", s.experiment, v, 0)
		if points, err = pointsOf(s.reached); err == nil || v.err() != nil {
			break
		}
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", client, err)
	}
	fmt.Printf("%s: %d points: %v\n", client, len(points), points)
	for i := range faults {
		for k, p := range points {
			j := job{client: client, fault: &faults[i], point: p}
			if j.fault.applies(client, p) && l.Only.MatchString(j.String()) && (!l.Short || (i+k)%shortStride == 0) {
				jobs = append(jobs, j)
			}
		}
	}
	return jobs, nil
}

// runMatrix runs every fault at every point for every client.
func (l *lab) runMatrix(ctx context.Context) error {
	var jobs, leaderJobs []job
	for _, client := range rig.Clients {
		planned, err := l.plan(ctx, client)
		if err != nil {
			return err
		}
		for _, j := range planned {
			if j.fault.name == faultLeader {
				leaderJobs = append(leaderJobs, j)
			} else {
				jobs = append(jobs, j)
			}
		}
	}
	for attempt := 0; attempt < attempts && ctx.Err() == nil; attempt++ {
		jobs = l.runJobs(ctx, jobs, nil)
		var missed []job
		for wave := range slices.Chunk(leaderJobs, l.parallel) {
			missed = append(missed, l.runJobs(ctx, wave, newBarrier(len(wave), l.cluster))...)
			if err := l.cluster.awaitRestored(); err != nil {
				return err
			}
		}
		leaderJobs = missed
	}
	if missed := slices.Concat(jobs, leaderJobs); len(missed) > 0 && ctx.Err() == nil {
		return fmt.Errorf("fault injection points not reached in %d attempts: %v", attempts, missed)
	}
	return ctx.Err()
}

// runJobs runs experiments concurrently, and returns those whose fault never fired. b coordinates leader kills.
func (l *lab) runJobs(ctx context.Context, jobs []job, b *barrier) (missed []job) {
	var mu sync.Mutex
	l.Each(len(jobs), l.parallel, func(i int) error {
		if !l.runJob(ctx, jobs[i], b) {
			mu.Lock()
			defer mu.Unlock()
			missed = append(missed, jobs[i])
		}
		return nil // the report has the failures
	})
	return missed
}

// runJob runs an experiment, and reports whether it is done. It is not if it has passed without its fault.
func (l *lab) runJob(ctx context.Context, j job, b *barrier) (done bool) {
	s := newScript(l.settingsFor(j.client), j.fault, j.point)
	if b != nil {
		arrive := sync.OnceFunc(b.arrived.Done)
		defer arrive()
		s.killLeader = func(ctx context.Context) (string, error) {
			arrive()
			return b.killLeader(ctx)
		}
	}
	if ctx.Err() != nil {
		return true
	}
	v := s.run(ctx)
	switch {
	case ctx.Err() != nil:
	case s.fired:
		l.report.add(j.client, j.fault.name, j.point.String(), s.experiment, v, 1)
	case v.err() != nil:
		l.report.add(j.client, j.fault.name, j.point.String(), s.experiment, v, 0)
	default:
		return false
	}
	return true
}

// barrier kills the leader once for several experiments, when each has paused at its point or finished.
type barrier struct {
	arrived sync.WaitGroup
	cluster *cluster
	once    sync.Once
	node    string
	err     error
}

func newBarrier(experiments int, c *cluster) *barrier {
	b := &barrier{cluster: c}
	b.arrived.Add(experiments)
	return b
}

func (b *barrier) killLeader(ctx context.Context) (string, error) {
	b.arrived.Wait()
	b.once.Do(func() { b.node, b.err = b.cluster.killLeader(ctx) })
	return b.node, b.err
}

// runRandom runs two random experiments for each client, concurrently.
func (l *lab) runRandom(ctx context.Context) error {
	var selected []*random
	for _, client := range rig.Clients {
		for _, nodelists := range []bool{false, true} {
			r := newRandom(l.settingsFor(client), l.random, nodelists)
			r.killLeader = l.cluster.killLeader
			if l.random > 0 && l.Only.MatchString(client+"/"+r.name()) {
				selected = append(selected, r)
			}
		}
	}
	l.Each(len(selected), len(selected), func(i int) error {
		r := selected[i]
		if v := r.run(ctx); ctx.Err() == nil {
			l.report.add(r.client, r.name(), "", r.experiment, v, r.faults)
		}
		return nil // the report has the failures
	})
	if err := l.cluster.awaitRestored(); err != nil {
		return err
	}
	return ctx.Err()
}
