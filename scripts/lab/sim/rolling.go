package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"phonond/scripts/lab/history/suite"
)

const (
	// electedWithin is the time within which all groups have to take writes again after the end of a node. It is enough for an
	// election, and for the lead to go back to the home region.
	electedWithin = 10 * time.Second
	// deposed is how long a leader goes on at most after it has lost its majority.
	deposed = 3 * time.Second
)

// rollingRestart restarts the nodes, each as soon as the cluster says that it may be restarted. The others have to go on then.
// In some runs the nodes also get empty disks. There are no other faults meanwhile, which the cluster cannot foresee.
func rollingRestart(r *run, rng *rand.Rand) bool {
	if len(r.nodes) < 3 { // then the answer is always no
		return false
	}
	done, ok := r.faults.alone()
	if !ok {
		return false
	}
	defer done()
	if !r.faults.await(func() bool { return r.missing() == nil }) {
		return false
	}
	var starting sync.WaitGroup
	defer starting.Wait()
	names, wipe, restarted := r.cluster.Names(), rng.IntN(2) == 0, false
	for _, i := range rng.Perm(len(names)) {
		name := names[i]
		if !r.dispensable(name, rng) {
			break
		}
		restarted = true
		end, down, ended := r.stopper(rng, wipe), between(rng, 0, 8*time.Second), make(chan struct{})
		starting.Go(func() {
			r.keepDown([]string{name}, func(name string) bool { defer close(ended); return end(name) }, down)
		})
		<-ended
		r.goesOn(name, rng)
	}
	return restarted
}

// stopper returns a way to end a node.
func (r *run) stopper(rng *rand.Rand, wipe bool) func(name string) bool {
	end := r.crash
	if rng.IntN(2) == 0 {
		end = r.stop
	}
	return func(name string) bool {
		ok := end(name)
		if wipe {
			r.wipe(name)
		}
		return ok
	}
}

// dispensable waits until the cluster says that a node may be restarted. It returns false if the faults end before that.
func (r *run) dispensable(name string, rng *rand.Rand) bool {
	for r.faults.going() {
		if r.mayRestart(r.anyNode(rng), name) {
			return true
		}
		r.faults.pause(between(rng, 0, time.Second))
	}
	return false
}

// mayRestart asks a node whether another one may be restarted, as "phononctl node may-restart" does.
func (r *run) mayRestart(ask, name string) bool {
	c, err := r.cluster.Operator(ask, 0)
	if err != nil {
		r.t.Fatal(err)
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	return suite.MayRestart(ctx, c, name) == nil
}

// goesOn checks that all groups take writes without a node. It does so twice, because a leader that has lost its majority goes on
// for a moment.
func (r *run) goesOn(without string, rng *rand.Rand) {
	if r.elects(without, rng) {
		time.Sleep(deposed)
		r.elects(without, rng)
	}
}

// elects waits until all groups take writes without a node. It returns false if that takes too long.
func (r *run) elects(without string, rng *rand.Rand) bool {
	began, others := time.Now(), r.others(without)
	for {
		err := r.writable(others[rng.IntN(len(others))])
		took := time.Since(began)
		switch {
		case took > electedWithin:
			r.watch.violation("node %s could be restarted, as the cluster said, but %v after its end: %v", without, took, err)
			return false
		case err == nil:
			return true
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// writable returns an error unless all groups have leaders, and those with keys take writes through a node.
func (r *run) writable(through string) error {
	writes, _ := marks(r.watch.now())
	return errors.Join(r.led(), r.expect(through, append(writes, []string{"PHONON.NODE", "RESUME"}), "OK"))
}

// led returns an error if a group has no leader.
func (r *run) led() (err error) {
	for _, group := range r.present() {
		if r.cluster.Leader(group) == "" {
			err = errors.Join(err, fmt.Errorf("group %s has no leader", group))
		}
	}
	return err
}
