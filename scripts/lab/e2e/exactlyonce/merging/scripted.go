//go:build unix

package merging

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"phonond/scripts/lab/e2e/exactlyonce/rig"
)

// The records that the scripted scenario updates, named for their state when the victim worker flushes them.
const (
	alone     = "alone"     // the cluster has no earlier update of the record, and no other worker references it
	shared    = "shared"    // the cluster has no earlier update of the record, but the other worker references it
	changed   = "changed"   // the other worker has written an update of the record, and released its reference
	contended = "contended" // the other worker has written an update of the record, and still references it
	queued    = "queued"    // an earlier version of the record is still being written to the database
)

var scriptedRecords = []string{alone, shared, changed, contended, queued}

// The protocol steps of a client: the common ones, those of either REF.MERGE or MULTI, and optional ones.
var (
	requiredSteps = []step{
		{stepAcquire, alone},
		{stepWait, queued},
		{stepStore, changed},
		{stepDone, changed},
		{stepMerge, alone},
		{stepMerge, shared},
		{stepMerge, changed},
		{stepRemerge, changed},
		{stepRemerge, contended},
	}
	optionalSteps = []step{{stepProbe, ""}, {stepInspect, queued}}
)

// pointsOf returns the points at which to inject faults, given those that a victim has reached without a fault.
func pointsOf(reached map[point]bool) (points []point, _ error) {
	taken := func(s step) bool { return reached[point{step: s, after: true}] }
	for _, s := range requiredSteps {
		if !taken(s) {
			return nil, fmt.Errorf("the victim worker never reached step %s for record %s", s.name, s.record)
		}
	}
	for _, s := range slices.Concat(requiredSteps, optionalSteps) {
		if taken(s) {
			points = append(points, point{step: s, after: false}, point{step: s, after: true})
		}
	}
	return points, nil
}

// script is an experiment in which two workers share five records, and one of them, the victim, suffers one
// fault at one point.
type script struct {
	*experiment
	fault *fault // the fault to inject; nil for a fault-free run
	point point

	unblock  func() // finishes the earlier database write that holds up the record "queued"
	injected chan struct{}

	state    sync.Mutex
	reached  map[point]bool // injection points that the victim has reached
	fired    bool
	disarmed bool
}

const victimName = "victim"

func newScript(s settings, f *fault, p point) *script {
	s.size = len(scriptedRecords)
	s.soft = never
	s.hard = never
	return &script{
		experiment: newExperiment(s),
		fault:      f,
		point:      p,
		reached:    map[point]bool{},
		injected:   make(chan struct{}),
	}
}

func (s *script) run(ctx context.Context) verdict {
	injecting, cancel := context.WithCancel(ctx)
	s.reach = func(w *worker, p point, l *rig.Link) func() { return s.pauseAt(injecting, w, p, l) }
	return s.experiment.run(ctx, s.scenario, func() {
		cancel()
		s.disarm()
	})
}

func (s *script) pauseAt(ctx context.Context, w *worker, p point, l *rig.Link) (pause func()) {
	s.state.Lock()
	defer s.state.Unlock()
	if w.name != victimName || s.disarmed {
		return nil
	}
	s.reached[p] = true
	if s.fault != nil && p == s.point && !s.fired {
		s.fired = true
		return func() {
			defer close(s.injected)
			if p.name != stepAcquire { // for a fault at REF.ACQUIRE, keep the record "queued" blocked until the flush
				s.unblock()
			}
			s.fault.inject(ctx, w, p, l)
		}
	}
	if p.record == queued && p.takesOver() {
		return s.unblock
	}
	return nil
}

// disarm waits until the fault is over, or prevents it if its point was not reached.
func (s *script) disarm() {
	s.state.Lock()
	s.disarmed = true
	fired := s.fired
	s.state.Unlock()
	if fired {
		<-s.injected
	}
}

func (s *script) scenario(ctx context.Context) error {
	if err := s.block(ctx); err != nil {
		return err
	}
	defer s.unblock()
	peer, err := s.startWorker(ctx, "peer")
	if err != nil {
		return err
	}
	victim, err := s.startWorker(ctx, victimName)
	if err != nil {
		return err
	}
	for _, next := range []func() error{
		func() error { return peer.set(ctx, changed, contended) },
		func() error { return victim.set(ctx, scriptedRecords...) },
		func() error { return peer.flush(ctx) },
		func() error { return peer.set(ctx, shared, contended) },
		func() error { return victim.flush(ctx) },
		func() error {
			s.unblock()
			s.disarm()
			return peer.flush(ctx)
		},
		func() error { return s.awaitClean(ctx, s.timeout) },
		// Surviving workers must still function.
		func() error { return victim.set(ctx, scriptedRecords...) },
		func() error { return peer.set(ctx, scriptedRecords...) },
		func() error { return s.each(ctx, (*worker).flush) },
		func() error { return s.awaitClean(ctx, s.timeout) },
	} {
		if err := next(); err != nil {
			return err
		}
	}
	return nil
}

// block claims the pending database write of the record "queued", and delays REF.DONE until unblock is called.
func (s *script) block(ctx context.Context) error {
	resource := s.prefix() + queued
	session, err := s.call(ctx, "SESSION.OPEN", fmt.Sprint(never.Milliseconds()), "ID", s.id)
	if err != nil {
		return err
	}
	if _, err := s.call(ctx, "REF.ACQUIRE", resource, s.id, "SESSION", session.Str); err != nil {
		return err
	}
	released, err := s.call(ctx, "REF.RELEASE", resource, s.id)
	if err != nil {
		return err
	}
	if len(released.Elems) != 6 {
		return fmt.Errorf("REF.RELEASE: unexpected reply %v", released)
	}
	s.unblock = sync.OnceFunc(func() {
		_, err := s.call(ctx, "REF.DONE", resource, fmt.Sprint(released.Elems[4].Int))
		s.fail(err)
	})
	return nil
}
