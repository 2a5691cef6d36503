package expensive

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"time"

	"phonond/scripts/harness/proctest"
)

// sendAll carries out a plan, and stops at the first failure.
func (r *run) sendAll(ctx context.Context, plan []burst) error {
	for i, b := range plan {
		err := proctest.Within(ctx, proctest.Timeout, func() error {
			if err := r.send(b); errors.Is(err, errFull) {
				return err
			} else if err != nil {
				return proctest.Final(err)
			}
			return nil
		})
		// A burst that is sent alone must succeed, so it needs intact fixtures.
		needsFixtures := i+1 == len(plan) || plan[i+1].mode.name == alone.name
		if err == nil && (needsFixtures || b.cost >= expensiveBytes) {
			r.restore(b.input)
		}
		if err := errors.Join(err, r.fixtures.err, ctx.Err()); err != nil {
			return fmt.Errorf("%v: %w", b, err)
		}
	}
	return nil
}

// errFull is returned for an input that a node must serve once it has room. A collection that began before the last
// burst's keys were deleted still counts them, so a leader can be full again just after it has accepted a write.
var errFull = errors.New("the node stays full")

// send sends a burst, and checks the nodes.
func (r *run) send(b burst) error {
	var steps [][]string
	if b.heavy { // otherwise a pop, for example, would be expensive only the first time
		for _, key := range b.consumes {
			steps = append(steps, restoreCommand(key))
		}
	}
	node := r.leader
	if b.follower {
		node = r.follower
	}
	began := time.Now()
	responses, err := exchange(node.RESP, b.mode.send(append(steps, b.args), r.fixtures.vars, b.repetitions()))
	peaks, unwell := r.checkNodes()
	if err := errors.Join(err, unwell); err != nil {
		return err
	}
	first := responses[0]
	if b.heavy || b.oversized && b.cost >= expensiveBytes {
		r.Logf("%v: %.40q after %v; peaks %v MiB", b, first.first, time.Since(began).Round(time.Millisecond), peaks)
	}
	if b.mode.name == alone.name && !b.oversized && (first.bytes == 0 || !b.command.accepted(first.reply())) {
		if first.reply().HasPrefix("OOM") {
			return errFull
		}
		return fmt.Errorf("got %q, but a node must serve it", first.first)
	}
	return nil
}

// crash matches the line with which Go ends a process.
var crash = regexp.MustCompile(`(?m)^(fatal error|panic): .*`)

// checkNodes returns the peak memory of each node in MiB, and an error if one has exited or exceeded the limit.
func (r *run) checkNodes() (peaks []int64, _ error) {
	for _, n := range r.cluster.Nodes() {
		peak, err := n.PeakResident()
		if err != nil || !n.Running() {
			return nil, fmt.Errorf("node %s has exited %q", n.ID, crash.FindString(n.Log()))
		}
		if peak > peakLimit {
			return nil, fmt.Errorf("node %s has used %d MiB, want at most %d", n.ID, peak>>20, peakLimit>>20)
		}
		peaks = append(peaks, peak>>20)
	}
	return peaks, nil
}

// restore undoes what an input has done to the fixtures.
func (r *run) restore(in input) {
	s := &r.fixtures
	s.undo(in)
	if in.writes && in.cost >= expensiveBytes {
		s.do("SET", "room", "1") // waits until the memory is free
	}
	if in.command.group == "scripting" {
		r.loadScripts()
	}
}
