package chaos

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
	"phonond/scripts/lab/history/appends"
	"phonond/scripts/lab/history/suite"
)

// memberFaults are the faults after which groups have other replicas. There is one of them at a time:
// a group with three voters survives the loss of one replica, and the next one only when the first was
// replaced.
var memberFaults = []*nemesis{
	{"disk-lost", "kill -9 of a node that comes back with an empty disk", spareNode, false, func(ctx context.Context, s *scene) error {
		if !s.changing.CompareAndSwap(false, true) {
			return errIdle
		}
		k := s.someone()
		s.say("%s loses its disk", k.node.ID)
		return s.kill(ctx, []*keeper{k}, wipe)
	}},
	{"leave", "a node leaves the cluster, and stays after all or joins again", spareNode, false, func(ctx context.Context, s *scene) error {
		if !s.changing.CompareAndSwap(false, true) {
			return errIdle
		}
		return s.leaveCluster(ctx, s.someone())
	}},
	{"place", "keys move to other regions", otherRegion, false, func(ctx context.Context, s *scene) error {
		moved := s.moveAppends(ctx)
		for range s.rng.IntN(3) {
			s.last(ctx, 0, 20*time.Second)
			change := s.anyMove()
			s.say("keys move: %s", strings.Join(change, " "))
			_, _ = s.operator(nil)(append([]string{"PHONON.PLACE"}, change...)...) // they may already live there, or another move runs
		}
		s.last(ctx, 0, 20*time.Second)
		return moved
	}},
}

// placeWithin is how long a change of the placement is retried.
const placeWithin = 20 * time.Second

// moveAppends moves the keys of the list-append workload to one region, among them keys that are read everywhere. The cluster refuses
// the region in which they live already, so each attempt draws one.
func (s *scene) moveAppends(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, placeWithin)
	defer cancel()
	var to string
	if err := proctest.Until(ctx, func() error {
		to = s.groups[s.rng.IntN(len(s.groups))]
		_, err := s.operator(nil)("PHONON.PLACE", "PREFIX", appends.Prefix, to)
		return err
	}); err != nil {
		return fmt.Errorf("%w: %w", errIdle, err)
	}
	s.say("keys move: PREFIX %s %s", appends.Prefix, to)
	return nil
}

// anyMove returns a change of where the keys of some clients live.
func (s *scene) anyMove() []string {
	where := []string{"spread", "default"}
	for _, k := range s.keepers {
		where = append(where, k.node.Region)
	}
	if s.rng.IntN(3) == 0 {
		return []string{"DEFAULT", []string{"primary", "spread"}[s.rng.IntN(2)]}
	}
	prefix := []string{"w", fmt.Sprint("w", 1+s.rng.IntN(9)), appends.Prefix}[s.rng.IntN(3)] // "w1" has the keys of a few rounds
	return []string{"PREFIX", prefix, where[s.rng.IntN(len(where))]}
}

// operator returns an operator who tries the healthy nodes other than except, which may be nil, in
// random order until one replies.
func (s *scene) operator(except *keeper) suite.Operator {
	return func(args ...string) (v resp.Value, err error) {
		err = errNotReady
		for _, k := range s.others(except) {
			if s.health.allWell(k.node.ID) {
				if v, err = k.node.Call(args...); err == nil || v.IsError() {
					break
				}
			}
		}
		return v, err
	}
}

// wipe removes the data of nodes that do not run.
func wipe(list []*keeper) error {
	var errs []error
	for _, k := range list {
		errs = append(errs, os.RemoveAll(k.node.DataDir))
	}
	return errors.Join(errs...)
}

// leaveCluster lets a node leave. After a while it has to stay. If it has left by then, it joins again
// with an empty disk.
func (s *scene) leaveCluster(ctx context.Context, k *keeper) error {
	s.say("%s leaves", k.node.ID)
	s.health.ail(k.node.ID, leaving)
	defer s.health.recover(k.node.ID, leaving)
	if _, err := s.operator(k)("PHONON.NODE", "LEAVE", k.node.ID, "FORCE"); err != nil && s.alone && ctx.Err() == nil {
		return err
	}
	// After an error, the node may leave all the same.
	s.last(ctx, 0, 40*time.Second)
	staying, cancel := context.WithTimeout(context.WithoutCancel(ctx), recoverWithin) // the next round begins with all nodes
	defer cancel()
	left := false
	if err := proctest.Until(staying, func() (err error) {
		left, err = s.operator(k).CancelLeave(k.node.ID)
		return err
	}); err != nil || !left {
		return err
	}
	s.say("%s has left, and joins again", k.node.ID)
	return s.kill(ctx, []*keeper{k}, wipe)
}
