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
	"phonond/scripts/lab/history/appendworkload"
	"phonond/scripts/lab/history/suite"
)

// memberFaults change the replicas of groups or the placement of keys. At most one changes replicas per round,
// because three voters survive a second loss only after the first replica has been replaced.
var memberFaults = []*nemesis{
	{
		name:  "disk-lost",
		what:  "kill -9 of a node that comes back with an empty disk",
		needs: spareNode,
		run: func(ctx context.Context, s *injection) error {
			if !s.changing.CompareAndSwap(false, true) {
				return errNoEffect
			}
			k := s.anyNode()
			s.logf("%s loses its disk", k.node.ID)
			return s.kill(ctx, []*supervisor{k}, wipe)
		},
	},
	{
		name:  "leave",
		what:  "a node starts to leave the cluster; the leave is cancelled or the node rejoins",
		needs: spareNode,
		run: func(ctx context.Context, s *injection) error {
			if !s.changing.CompareAndSwap(false, true) {
				return errNoEffect
			}
			return s.leaveCluster(ctx, s.anyNode())
		},
	},
	{
		name:  "place",
		what:  "keys migrate to other regions",
		needs: otherRegion,
		run: func(ctx context.Context, s *injection) error {
			moved := s.migrateAppends(ctx)
			for range s.rng.IntN(3) {
				s.hold(ctx, 0, 20*time.Second)
				change := s.randomPlacement()
				s.logf("migrate keys: %s", strings.Join(change, " "))
				// Errors are expected: the keys may already be placed there, or another migration may be running.
				_, _ = s.operator(nil)(append([]string{"PHONON.PLACE"}, change...)...)
			}
			s.hold(ctx, 0, 20*time.Second)
			return moved
		},
	},
}

// placeWithin is how long a placement change is retried.
const placeWithin = 20 * time.Second

// migrateAppends migrates all keys of the list-append workload to one region, including those that every region
// reads locally. The cluster rejects the keys' current region, so each attempt picks one at random.
func (s *injection) migrateAppends(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, placeWithin)
	defer cancel()
	var to string
	if err := proctest.Until(ctx, func() error {
		to = s.groups[s.rng.IntN(len(s.groups))]
		_, err := s.operator(nil)("PHONON.PLACE", "PREFIX", appendworkload.Prefix, to)
		return err
	}); err != nil {
		return fmt.Errorf("%w: %w", errNoEffect, err)
	}
	s.logf("migrate keys: PREFIX %s %s", appendworkload.Prefix, to)
	return nil
}

// randomPlacement returns the arguments of a random placement change for the workload's keys.
func (s *injection) randomPlacement() []string {
	where := []string{"spread", "default"}
	for _, k := range s.supervisors {
		where = append(where, k.node.Region)
	}
	if s.rng.IntN(3) == 0 {
		return []string{"DEFAULT", []string{"primary", "spread"}[s.rng.IntN(2)]}
	}
	prefix := []string{"w", fmt.Sprint("w", 1+s.rng.IntN(9)), appendworkload.Prefix}[s.rng.IntN(3)] // "w1" covers the keys of a few rounds
	return []string{"PREFIX", prefix, where[s.rng.IntN(len(where))]}
}

// operator returns a function that sends an admin command to the healthy nodes, in random order, until one
// replies. It skips the excluded node, which may be nil.
func (s *injection) operator(except *supervisor) suite.Operator {
	return func(args ...string) (v resp.Value, err error) {
		err = errNotReady
		for _, k := range s.others(except) {
			if s.health.isHealthy(k.node.ID) {
				if v, err = k.node.Call(args...); err == nil || v.IsError() {
					break
				}
			}
		}
		return v, err
	}
}

// wipe removes the data of stopped nodes.
func wipe(list []*supervisor) error {
	var errs []error
	for _, k := range list {
		errs = append(errs, os.RemoveAll(k.node.DataDir))
	}
	return errors.Join(errs...)
}

// leaveCluster starts removing a node and later cancels the removal. If the node has already left, it rejoins
// with an empty disk.
func (s *injection) leaveCluster(ctx context.Context, k *supervisor) error {
	s.logf("%s leaves", k.node.ID)
	s.health.impair(k.node.ID, leaving)
	defer s.health.recover(k.node.ID, leaving)
	if _, err := s.operator(k)("PHONON.NODE", "LEAVE", k.node.ID, "FORCE"); err != nil && s.alone && ctx.Err() == nil {
		return err
	}
	// Go on even after an error, because the LEAVE command may still have taken effect.
	s.hold(ctx, 0, 40*time.Second)
	staying, cancel := context.WithTimeout(context.WithoutCancel(ctx), recoverWithin) // the next round must start with all nodes
	defer cancel()
	left := false
	if err := proctest.Until(staying, func() (err error) {
		left, err = s.operator(k).CancelLeave(k.node.ID)
		return err
	}); err != nil || !left {
		return err
	}
	s.logf("%s has left, and rejoins", k.node.ID)
	return s.kill(ctx, []*supervisor{k}, wipe)
}
