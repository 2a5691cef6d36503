package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"phonond/scripts/lab/history/suite"
)

// fault is a fault kind. inject starts the fault, waits, and ends it; it returns false if the fault was not
// applicable. Each call gets its own random source.
//
// A fault can outlast its episode, and so overlap the check of liveness. Only an exclusive fault may therefore call the
// network's Heal or HealAll, which end other faults too.
type fault struct {
	name   string
	inject func(r *run, rng *rand.Rand) bool
}

// nemesis injects the faults of a run.
type nemesis struct {
	r     *run
	slots chan struct{}
	over  chan struct{} // closed when the episode is over, and all faults must end
	end   time.Time     // when that is
	all   sync.WaitGroup

	cutShort context.CancelFunc // ends the episode early, so that the check of liveness meets a transient state

	single sync.Mutex // held by a fault that must run alone

	mu    sync.Mutex
	count map[string]int
}

func newNemesis(r *run) *nemesis {
	return &nemesis{
		r:     r,
		slots: make(chan struct{}, r.plan.concurrent),
		over:  make(chan struct{}),
		count: map[string]int{},
	}
}

// run injects faults in episodes, for the planned duration. A routine has one episode, which it ends itself.
func (s *nemesis) run() {
	p := s.r.plan
	if p.routine != nil {
		s.runEpisode(0, suite.Rand(s.r.seed, "routine episode"), maxRoutine)
		return
	}
	for n, end := 0, time.Now().Add(p.faultPhase); time.Now().Before(end); n++ {
		rng := suite.Rand(s.r.seed, fmt.Sprint("episode ", n))
		s.runEpisode(n, rng, logUniform(rng, p.minEpisode, p.faultPhase))
	}
}

// runEpisode injects faults for at most d, and ends with a check of liveness.
func (s *nemesis) runEpisode(n int, rng *rand.Rand, d time.Duration) {
	p := s.r.plan
	s.end = time.Now().Add(d)
	s.r.quiet.Store(false)
	episode, cancel := context.WithDeadline(context.Background(), s.end)
	s.cutShort = cancel
	for number := 100*n + 1; episode.Err() == nil; number++ {
		f := pick(rng, p.faults)
		if p.routine != nil && number == 1 {
			f = fault{name: p.routine.name, inject: repeat}
		}
		s.start(episode, number, f, rand.New(rand.NewPCG(rng.Uint64(), rng.Uint64())))
		select {
		case <-time.After(between(rng, 0, p.gap)):
		case <-episode.Done():
		}
	}
	if s.r.includes("f", 100*n) && s.single.TryLock() {
		s.r.checkLiveness(rng, func() { close(s.over) })
		s.single.Unlock()
	} else {
		close(s.over)
	}
	s.r.quiet.Store(true)
	s.all.Wait()
	s.over = make(chan struct{})
}

// start starts a fault as soon as a slot is free, unless the episode ends first.
func (s *nemesis) start(episode context.Context, number int, f fault, rng *rand.Rand) {
	select {
	case s.slots <- struct{}{}:
	case <-episode.Done():
		return
	}
	s.all.Go(func() {
		defer func() { <-s.slots }()
		s.r.burst(rng)
		s.awaitTrigger(rng)
		if !s.active() || !s.r.includes("f", number) {
			return
		}
		s.r.event("fault", f.name)
		if strings.Contains(f.name, "recover") {
			defer s.r.messages.Excuse()()
		} else if !slices.Contains(keepsLinks, f.name) {
			defer s.r.messages.Disrupt()()
		}
		if f.inject(s.r, rng) {
			s.note(f.name)
			s.pause(between(rng, 0, s.r.plan.gap))
		}
	})
}

func (s *nemesis) note(kind string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.count[kind]++
}

// nemesisName is the node under which faults appear in the log.
const nemesisName = "nemesis"

func (r *run) event(what string, on any) { r.cluster.Log().Info(what, "node", nemesisName, "on", on) }

// has reports whether this run includes the fault kind.
func (r *run) has(kind string) bool {
	if routine := r.plan.routine; routine != nil && (kind == "place" || kind == "recover" && routine.recovers) {
		return true
	}
	return r.plan.hasFault(kind)
}

// operatorTimeout is how long after the last fault an operator may need to finish a procedure. Nodes may still
// be catching up, and keys may be migrating.
const operatorTimeout = 3 * time.Minute

// retry calls do until it succeeds, as an operator would. It returns the last error once operatorTimeout has
// passed since the faults ended.
func (r *run) retry(rng *rand.Rand, do func() error) error {
	var end time.Time
	for {
		err := do()
		switch {
		case err == nil:
			return nil
		case r.nemesis.active():
		case end.IsZero():
			end = time.Now().Add(operatorTimeout)
		case time.Now().After(end):
			return err
		}
		time.Sleep(between(rng, 0, 2*time.Second))
	}
}

// active reports whether the episode is still running.
func (s *nemesis) active() bool {
	select {
	case <-s.over:
		return false
	default:
		return true
	}
}

// pause sleeps for d, or until the episode ends.
func (s *nemesis) pause(d time.Duration) {
	select {
	case <-time.After(d):
	case <-s.over:
	}
}

// await waits until ok returns true. It returns false if the episode ends first.
func (s *nemesis) await(ok func() bool) bool {
	for !ok() {
		if !s.active() {
			return false
		}
		s.pause(time.Second / 2)
	}
	return true
}

// exclusive waits until all other faults have ended, and blocks new ones until done is called. ok is false if
// another fault is already exclusive.
func (s *nemesis) exclusive() (done func(), ok bool) {
	if !s.single.TryLock() {
		return nil, false
	}
	for range cap(s.slots) - 1 {
		s.slots <- struct{}{}
	}
	return func() {
		for range cap(s.slots) - 1 {
			<-s.slots
		}
		s.single.Unlock()
	}, true
}
