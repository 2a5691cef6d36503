package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"phonond/scripts/lab/history/suite"
)

const (
	// electedWithin is the time within which all groups must accept writes again after a node stops. It covers
	// an election and the return of leadership to the home region.
	electedWithin = 10 * time.Second
	// stepDownWithin is the longest that a leader keeps serving after it has lost its quorum.
	stepDownWithin = 3 * time.Second
)

// rollingRestart restarts each node as soon as the cluster reports that it may be restarted, and checks that
// the others stay available. In some runs the nodes also lose their disks. No other faults run meanwhile,
// because the cluster could not foresee them.
func rollingRestart(r *run, rng *rand.Rand) bool {
	if len(r.nodes) < 3 { // with fewer than three nodes, stopping any one loses the quorum
		return false
	}
	done, ok := r.nemesis.exclusive()
	if !ok {
		return false
	}
	defer done()
	if !r.nemesis.await(func() bool { return r.allReady() == nil }) {
		return false
	}
	var starting sync.WaitGroup
	defer starting.Wait()
	names := r.cluster.Names()
	wipe := rng.IntN(2) == 0
	restarted := false
	for _, i := range rng.Perm(len(names)) {
		name := names[i]
		if !r.nemesis.await(func() bool { return r.nemesis.active() && r.mayRestart(r.anyNode(rng), name) }) {
			break
		}
		restarted = true
		end := r.stopper(rng, wipe)
		down := between(rng, 0, 8*time.Second)
		ended := make(chan struct{})
		starting.Go(func() {
			r.keepDown([]string{name}, func(name string) {
				defer close(ended)
				end(name)
			}, down)
		})
		<-ended
		r.checkAvailable(name, rng)
	}
	return restarted
}

// stopper returns a function that crashes or stops a node, and optionally wipes its disk.
func (r *run) stopper(rng *rand.Rand, wipe bool) func(name string) {
	end := r.crash
	if rng.IntN(2) == 0 {
		end = r.stop
	}
	return func(name string) {
		end(name)
		if wipe {
			r.wipe(name)
		}
	}
}

// mayRestart asks one node whether the named node can be restarted safely.
func (r *run) mayRestart(ask, name string) bool {
	c, err := r.cluster.Operator(ask, 0)
	if err != nil {
		r.t.Fatal(err)
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(context.Background(), replyTimeout)
	defer cancel()
	return suite.MayRestart(ctx, c, name) == nil
}

// checkAvailable checks that all groups accept writes while the given node is down. It checks twice, because a
// leader that has lost its quorum keeps serving briefly.
func (r *run) checkAvailable(without string, rng *rand.Rand) {
	r.awaitWritable(without, rng)
	time.Sleep(stepDownWithin)
	r.awaitWritable(without, rng)
}

// awaitWritable waits until all groups accept writes while the given node is down, for a limited time.
func (r *run) awaitWritable(without string, rng *rand.Rand) {
	began, others := time.Now(), r.others(without)
	for {
		err := r.writable(others[rng.IntN(len(others))])
		took := time.Since(began)
		switch {
		case took > electedWithin:
			r.monitor.violation("may-restart approved node %s, but the cluster is unavailable %v after it stopped: %v", without, took, err)
		case err == nil:
			return
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// writable returns an error unless all groups have leaders, and those with keys accept writes through a node.
func (r *run) writable(through string) error {
	writes, _ := markers(r.monitor.now())
	return errors.Join(r.haveLeaders(), r.expect(through, append(writes, []string{"PHONON.NODE", "RESUME"}), "OK"))
}

// haveLeaders returns an error if any group has no leader, apart from the exceptions.
func (r *run) haveLeaders(except ...string) (err error) {
	for _, group := range r.allGroups() {
		if r.cluster.Leader(group) == "" && !slices.Contains(except, group) {
			err = errors.Join(err, fmt.Errorf("group %s has no leader", group))
		}
	}
	return err
}
