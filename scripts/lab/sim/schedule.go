package sim

import (
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"phonond/scripts/lab/history/suite"
)

// fault is a kind of fault. inject causes the fault, waits, and ends it. It returns false if it
// could not cause the fault. It gets its own source of random numbers.
type fault struct {
	name   string
	inject func(r *run, rng *rand.Rand) bool
}

// maxAtOnce is how many faults may overlap.
const maxAtOnce = 3

// schedule causes the faults of a run.
type schedule struct {
	r     *run
	slots chan struct{}
	over  chan struct{} // closed when all faults have to end
	all   sync.WaitGroup

	single sync.Mutex // held by a fault that allows no others beside it

	mu    sync.Mutex
	count map[string]int
}

func newSchedule(r *run) *schedule {
	return &schedule{r: r, slots: make(chan struct{}, maxAtOnce), over: make(chan struct{}), count: map[string]int{}}
}

// play causes faults for as long as the plan says, and returns when all of them have ended.
func (s *schedule) play() {
	rng := suite.Rand(s.r.seed, "faults")
	time.AfterFunc(s.r.plan.faulty, func() { close(s.over) })
	for s.going() {
		f, own := s.r.plan.faults[rng.IntN(len(s.r.plan.faults))], rand.New(rand.NewPCG(rng.Uint64(), rng.Uint64()))
		select {
		case s.slots <- struct{}{}:
		case <-s.over:
			continue
		}
		s.all.Go(func() {
			if f.inject(s.r, own) {
				s.mu.Lock()
				s.count[f.name]++
				s.mu.Unlock()
			}
			<-s.slots
		})
		s.pause(between(rng, 0, s.r.plan.gap))
	}
	s.all.Wait()
}

// has reports whether a kind of faults is among those of this run.
func (r *run) has(kind string) bool {
	return slices.ContainsFunc(r.plan.faults, func(f fault) bool { return f.name == kind })
}

// late is how long after the last fault an operator may need to end what was begun. In the meantime some nodes may still copy
// their replicas, and keys may move.
const late = 3 * time.Minute

// persist repeats something until it succeeds, as an operator does. It returns the last error if that takes too long after the end
// of the faults.
func (r *run) persist(rng *rand.Rand, do func() error) error {
	var end time.Time
	for {
		err := do()
		switch {
		case err == nil:
			return nil
		case r.faults.going():
		case end.IsZero():
			end = time.Now().Add(late)
		case time.Now().After(end):
			return err
		}
		time.Sleep(between(rng, 0, 2*time.Second))
	}
}

// going reports whether the faults have not ended yet.
func (s *schedule) going() bool {
	select {
	case <-s.over:
		return false
	default:
		return true
	}
}

// pause waits for d, or until all faults have to end.
func (s *schedule) pause(d time.Duration) {
	select {
	case <-time.After(d):
	case <-s.over:
	}
}

// await waits until something is true. It returns false if the faults have to end before.
func (s *schedule) await(ok func() bool) bool {
	for !ok() {
		if !s.going() {
			return false
		}
		s.pause(time.Second)
	}
	return true
}

// alone waits until the other faults have ended, and keeps new ones back until done is called. It returns false if another
// fault does the same.
func (s *schedule) alone() (done func(), ok bool) {
	if !s.single.TryLock() {
		return nil, false
	}
	for range maxAtOnce - 1 {
		s.slots <- struct{}{}
	}
	return func() {
		for range maxAtOnce - 1 {
			<-s.slots
		}
		s.single.Unlock()
	}, true
}
