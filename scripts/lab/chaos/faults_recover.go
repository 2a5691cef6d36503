package chaos

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
	"phonond/scripts/lab/history"
	"phonond/scripts/lab/history/suite"
)

// recoveryFaults make a region fail, and run PHONON.RECOVER in the others, as an operator would. They run
// alone: other faults could shift the clocks, and so falsify the reported period of lost writes.
var recoveryFaults = []*nemesis{
	{
		name:   "region-lost",
		what:   "a region is killed, recovered elsewhere, and comes back, with or without its disks",
		needs:  otherRegion,
		single: true,
		run: func(ctx context.Context, s *injection) error {
			return s.recoverInOtherRegions(ctx, func(in, _ []*supervisor) (back func() error, err error) {
				for _, k := range in {
					k.holdDown(syscall.SIGKILL)
				}
				for _, k := range in {
					err = errors.Join(err, k.awaitExit(ctx))
				}
				return func() error {
					var wiped []*supervisor
					for _, k := range in {
						if s.rng.IntN(2) == 0 {
							wiped = append(wiped, k)
						}
					}
					s.logf("restart %s; with empty disks: %s", names(in), names(wiped))
					err := wipe(wiped)
					for _, k := range in {
						k.release()
					}
					return err
				}, err
			})
		},
	},
	{
		name:   "region-apart",
		what:   "a partitioned region keeps serving while its groups are recovered elsewhere",
		needs:  twoRegions,
		single: true,
		run: func(ctx context.Context, s *injection) error {
			return s.recoverInOtherRegions(ctx, func(in, out []*supervisor) (back func() error, err error) {
				list := append(between(in, out), between(out, in)...)
				s.health.drop(list, 1)
				return func() error {
					s.logf("heal the partition of %s", names(in))
					defer s.health.drop(list, -1)
					return s.network.Restore(list)
				}, s.network.Drop(list)
			})
		},
	},
}

const (
	// recoveryTimeout is the time limit from the first PHONON.RECOVER until all groups serve again.
	recoveryTimeout = time.Minute
	// electionTimeout is the longest it takes the groups in the lost region to elect leaders, if they can.
	electionTimeout = 10 * time.Second
	// returnTimeout is how long the lost nodes may take to get the recovered state.
	returnTimeout = time.Minute
)

// recoverInOtherRegions makes a region fail (by calling lose), recovers its groups elsewhere, and restores it.
func (s *injection) recoverInOtherRegions(ctx context.Context, lose func(in, out []*supervisor) (back func() error, err error)) error {
	if !s.changing.CompareAndSwap(false, true) {
		return errNoEffect
	}
	noMigration := suite.Operator(s.supervisors[0].node.Call).NoMigration
	if err := errors.Join(proctest.Until(ctx, noMigration), proctest.Until(ctx, s.caughtUp), s.learnGroups()); err != nil {
		return err
	}
	in, out := s.anyRegion()
	w := s.clients.window
	held, err := takeLocks(in[0].node, s.groups, w.number)
	if err != nil {
		return err
	}
	split := history.Recovery{Rejoined: map[string]time.Duration{}}
	s.logf("take away %s", names(in))
	s.splits.Add(1)
	back, err := lose(in, out)
	split.Partitioned = w.now()
	split.LastElection = split.Partitioned + electionTimeout
	if err != nil {
		return errors.Join(err, back())
	}
	began := time.Now()
	lost, started, recovered, err := s.recoverGroups(ctx, out)
	if err == nil {
		if !lost.IsZero() {
			s.stats.regionRecovered(time.Since(began))
		}
		s.logf("the other regions serve all groups after %v", time.Since(began).Round(time.Millisecond))
		s.hold(ctx, time.Second, 25*time.Second)
		err = held.takeOver(out[0].node, recovered)
	}
	split.LossFrom, split.Healed = min(lost.Sub(w.start), split.Partitioned), w.now()
	if err = errors.Join(err, back()); err != nil {
		return err
	}
	returning, cancel := context.WithTimeout(context.WithoutCancel(ctx), returnTimeout)
	defer cancel()
	for _, k := range in {
		err = errors.Join(err, proctest.Until(returning, func() error { return held.checkTakenOver(k.node) }))
		split.Rejoined[k.node.ID] = w.now()
	}
	s.logs.poll()
	s.safety.Reset()
	s.splits.Add(1)
	if !lost.IsZero() { // the time is zero if no data group had to be recovered
		var lookupErr error
		split.Spared, lookupErr = w.SparedKeys(out[0].node.Call, started)
		w.recoveries, err = []history.Recovery{split}, errors.Join(err, lookupErr)
	}
	return err
}

// anyRegion returns the nodes of a random region, and all others.
func (s *injection) anyRegion() (in, out []*supervisor) {
	region := s.o.topology[s.rng.IntN(len(s.o.topology))].Name
	for _, k := range s.supervisors {
		if k.node.Region == region {
			in = append(in, k)
		} else {
			out = append(out, k)
		}
	}
	return in, out
}

// maxLag is the number of entries by which a replica may lag and still count as up to date.
const maxLag = 1000

// caughtUp returns nil if every region has an up-to-date replica of every group.
func (s *injection) caughtUp() error {
	list, err := s.supervisors[0].node.Replicas()
	if err != nil {
		return err
	}
	last := map[string]int64{}
	for _, r := range list {
		last[r.Group] = max(last[r.Group], r.Index)
	}
	for _, region := range s.o.topology {
		for _, group := range append([]string{"system"}, s.groups...) {
			if !slices.ContainsFunc(list, func(r proctest.Replica) bool {
				return r.Group == group && r.Index > 0 && r.Index+maxLag > last[group] && s.supervisor(r.Node).node.Region == region.Name
			}) {
				return fmt.Errorf("region %s has no up-to-date replica of group %s", region.Name, group)
			}
		}
	}
	return nil
}

// recoverGroups recovers every group without a quorum, the system group first, until all groups accept writes
// through the surviving nodes. It returns the earliest time from which writes are reported as possibly lost
// (zero if no data group was recovered), the groups whose recovery was started, and those whose recovery was
// also confirmed.
func (s *injection) recoverGroups(ctx context.Context, out []*supervisor) (lost time.Time, started, recovered []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, recoveryTimeout)
	defer cancel()
	began := time.Now()
	for {
		var errs []error
		for _, group := range append([]string{"system"}, s.groups...) {
			since, err := suite.Operator(out[0].node.Call).Recover(group, func(from string, _ bool) {
				s.logf("recover group %s from replica %s", group, from)
			})
			errs = append(errs, err)
			if since.IsZero() {
				continue
			}
			started = append(started, group)
			if group != "system" && (lost.IsZero() || since.Before(lost)) {
				lost = since
			}
			if err == nil {
				recovered = append(recovered, group)
			}
		}
		serving, stop := context.WithTimeout(ctx, time.Second)
		err := s.awaitWritable(serving, out, began)
		stop()
		if err == nil {
			return lost, started, recovered, nil
		}
		if ctx.Err() != nil {
			return lost, started, recovered, errors.Join(append(errs, err)...)
		}
	}
}

// heldLocks are locks, one per group, that a client holds in the region that will be lost. After the recovery a
// second client takes them over.
type heldLocks struct {
	session  string            // the session id of the client in the lost region
	keys     map[string]string // the key of the lock in each group
	old, now map[string]string // the fencing tokens of the first and of the second client, by key
}

// takeLocks acquires the locks for one round through a node.
func takeLocks(through *proctest.Node, groups []string, round int) (*heldLocks, error) {
	h := &heldLocks{keys: map[string]string{}, old: map[string]string{}, now: map[string]string{}}
	v, err := through.Call("SESSION.OPEN", fmt.Sprint(time.Hour.Milliseconds()))
	h.session = v.Str
	for _, g := range groups {
		key := fmt.Sprint(tagOf(g), "held:", round)
		if err == nil {
			v, err = through.Call("LOCK.ACQUIRE", key, "old", "0", "SESSION", h.session)
		}
		if err != nil {
			return nil, err
		}
		h.keys[g], h.old[key] = key, tokenIn(v)
	}
	return h, nil
}

func tokenIn(v resp.Value) string {
	if len(v.Elems) == 0 {
		return ""
	}
	return strconv.FormatInt(v.Elems[0].Int, 10)
}

// takeOver forcibly reassigns the locks to a second client, as an operator would once the first is known to be
// gone. In the recovered groups, the first client's fencing tokens must already be invalid.
func (h *heldLocks) takeOver(through *proctest.Node, recovered []string) error {
	for group, key := range h.keys {
		v, err := through.Call("LOCK.CHECK", key, h.old[key])
		if err != nil {
			return err
		}
		if v.Int == 1 && slices.Contains(recovered, group) {
			return fmt.Errorf("group %s was recovered, and still accepts the fencing token %s of %s", group, h.old[key], key)
		}
		if v, err = through.Call("LOCK.INFO", key); err != nil {
			return err
		}
		for _, holder := range v.Field("holders").Elems {
			if _, err := through.Call("LOCK.FORCE", key, fmt.Sprint(holder.Field("token").Int)); err != nil {
				return err
			}
		}
		v, err = through.Call("LOCK.ACQUIRE", key, "new", fmt.Sprint(time.Hour.Milliseconds()))
		if err != nil {
			return err
		}
		h.now[key] = tokenIn(v)
		if h.now[key] == "" {
			return fmt.Errorf("take over lock %s: not granted, reply %v", key, v)
		}
	}
	return nil
}

// checkTakenOver returns nil if node n accepts the second client's tokens, rejects the first client's, and
// reports the loss to the first client's session.
func (h *heldLocks) checkTakenOver(n *proctest.Node) error {
	for _, key := range h.keys {
		for token, want := range map[string]int64{h.old[key]: 0, h.now[key]: 1} {
			if v, err := n.Call("LOCK.CHECK", key, token); err != nil || v.Int != want {
				return fmt.Errorf("LOCK.CHECK %s %s through %s: %v, %v", key, token, n.ID, v, err)
			}
		}
	}
	v, err := n.Call("SESSION.KEEPALIVE", h.session)
	if lost := err != nil && strings.Contains(err.Error(), "NOSESSION"); !lost && (err != nil || len(v.Elems) != 2 || v.Elems[1].Int == 0) {
		return fmt.Errorf("the session of the first holder was not notified of its loss through %s: %v, %v", n.ID, v, err)
	}
	return nil
}
