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

// recoveryFaults take a region away, and have its groups go on in the other ones, as an operator does. They are never
// combined with other faults: these could change the clocks by which the loss is announced.
var recoveryFaults = []*nemesis{
	{"region-lost", "a region is killed, recovered elsewhere, and comes back, with or without its disks", otherRegion, true, func(ctx context.Context, s *scene) error {
		return s.recoverElsewhere(ctx, func(in, _ []*keeper) (back func() error, err error) {
			for _, k := range in {
				k.leave(syscall.SIGKILL)
			}
			for _, k := range in {
				err = errors.Join(err, k.awaitEnd(ctx))
			}
			return func() error {
				var wiped []*keeper
				for _, k := range in {
					if s.rng.IntN(2) == 0 {
						wiped = append(wiped, k)
					}
				}
				s.say("%s come back, of which these with empty disks: %s", names(in), names(wiped))
				err := wipe(wiped)
				for _, k := range in {
					k.back()
				}
				return err
			}, err
		})
	}},
	{"region-apart", "a region is cut off and serves its clients, while it is recovered elsewhere", twoRegions, true, func(ctx context.Context, s *scene) error {
		return s.recoverElsewhere(ctx, func(in, out []*keeper) (back func() error, err error) {
			list := append(between(in, out), between(out, in)...)
			s.health.drop(list, 1)
			return func() error {
				s.say("%s are back", names(in))
				defer s.health.drop(list, -1)
				return s.lab.Restore(list)
			}, s.lab.Drop(list)
		})
	}},
}

const (
	// rescueTimeout is how long it may take from the first command until the groups serve again.
	rescueTimeout = time.Minute
	// elected is how long it takes at most until the groups have leaders on the nodes apart, if they can have any.
	elected = 10 * time.Second
	// returnTimeout is how long the nodes that were apart may take to have the recovered state.
	returnTimeout = time.Minute
)

// recoverElsewhere takes a region away, has its groups go on in the other ones, and takes it back in.
func (s *scene) recoverElsewhere(ctx context.Context, lose func(in, out []*keeper) (back func() error, err error)) error {
	if !s.changing.CompareAndSwap(false, true) {
		return errIdle
	}
	if err := errors.Join(proctest.Until(ctx, suite.Operator(s.keepers[0].node.Call).NoMigration), proctest.Until(ctx, s.copied), s.learnGroups()); err != nil {
		return err
	}
	in, out := s.anyRegion()
	w := s.clients.window
	held, err := takeLocks(in[0].node, s.groups, w.number)
	if err != nil {
		return err
	}
	split := history.Recovery{Rejoined: map[string]time.Duration{}}
	s.say("%s are lost", names(in))
	s.splits.Add(1)
	back, err := lose(in, out)
	split.Partitioned = w.now()
	split.LastElection = split.Partitioned + elected
	if err != nil {
		return errors.Join(err, back())
	}
	began := time.Now()
	lost, recovered, err := s.recoverGroups(ctx, out)
	if err == nil {
		if !lost.IsZero() {
			s.measure.rescued(time.Since(began))
		}
		s.say("the other regions serve all groups after %v", time.Since(began).Round(time.Millisecond))
		s.last(ctx, time.Second, 25*time.Second)
		err = held.pass(out[0].node, recovered)
	}
	split.LossFrom, split.Healed = min(lost.Sub(w.start), split.Partitioned), w.now()
	if err = errors.Join(err, back()); err != nil {
		return err
	}
	returning, cancel := context.WithTimeout(context.WithoutCancel(ctx), returnTimeout)
	defer cancel()
	for _, k := range in {
		err = errors.Join(err, proctest.Until(returning, func() error { return held.passed(k.node) }))
		split.Rejoined[k.node.ID] = w.now()
	}
	s.leads.look()
	s.safety.Reset()
	s.splits.Add(1)
	if !lost.IsZero() { // else the other regions had a majority of all groups
		w.recoveries = []history.Recovery{split}
	}
	return err
}

// anyRegion returns the nodes of a random region, and all others.
func (s *scene) anyRegion() (in, out []*keeper) {
	region := s.o.topology[s.rng.IntN(len(s.o.topology))].Name
	for _, k := range s.keepers {
		if k.node.Region == region {
			in = append(in, k)
		} else {
			out = append(out, k)
		}
	}
	return in, out
}

// fewEntries: a replica that lacks no more entries than this counts as up to date.
const fewEntries = 1000

// copied returns nil if each region has the latest data of all groups.
func (s *scene) copied() error {
	list, err := s.keepers[0].node.Replicas()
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
				return r.Group == group && r.Index > 0 && r.Index+fewEntries > last[group] && s.keeper(r.Node).node.Region == region.Name
			}) {
				return fmt.Errorf("region %s has no copy of group %s", region.Name, group)
			}
		}
	}
	return nil
}

// recoverGroups recovers every group without a majority, the system group first, until clients write to all groups through the
// nodes that are left. It returns the earliest moment after which writes may be lost, as the nodes announce it, and the zero
// time if no group was recovered, and the names of those that were.
func (s *scene) recoverGroups(ctx context.Context, out []*keeper) (lost time.Time, recovered []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, rescueTimeout)
	defer cancel()
	began := time.Now()
	for {
		var refusals []error
		for _, group := range append([]string{"system"}, s.groups...) {
			since, err := suite.Operator(out[0].node.Call).Recover(group, func(from string) { s.say("recover group %s from replica %s", group, from) })
			if refusals = append(refusals, err); since.IsZero() {
				continue
			}
			if group != "system" && (lost.IsZero() || since.Before(lost)) {
				lost = since
			}
			if err == nil {
				recovered = append(recovered, group)
			}
		}
		serving, stop := context.WithTimeout(ctx, time.Second)
		err := s.reachable(serving, out, began)
		stop()
		if err == nil {
			return lost, recovered, nil
		}
		if ctx.Err() != nil {
			return lost, recovered, errors.Join(append(refusals, err)...)
		}
	}
}

// heldLocks are locks that a client has in the region that is lost, one in each group. After the recovery another client
// takes them over.
type heldLocks struct {
	session  string            // of the first client
	keys     map[string]string // by group
	old, now map[string]string // the fencing tokens of both clients
}

// takeLocks takes the locks of a round through a node.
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

// pass gives the locks to another client, as an operator does who knows that the first one is gone. In the recovered groups, the
// first one has lost its locks before.
func (h *heldLocks) pass(through *proctest.Node, recovered []string) error {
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
		if h.now[key] = tokenIn(v); h.now[key] == "" {
			return fmt.Errorf("the lock %s has another holder: %v", key, v)
		}
	}
	return nil
}

// passed returns nil if a node knows the second holders of all locks, rejects the tokens of the first one, and tells its
// session of the loss.
func (h *heldLocks) passed(n *proctest.Node) error {
	for _, key := range h.keys {
		for token, want := range map[string]int64{h.old[key]: 0, h.now[key]: 1} {
			if v, err := n.Call("LOCK.CHECK", key, token); err != nil || v.Int != want {
				return fmt.Errorf("LOCK.CHECK %s %s through %s: %v, %v", key, token, n.ID, v, err)
			}
		}
	}
	v, err := n.Call("SESSION.KEEPALIVE", h.session)
	if lost := err != nil && strings.Contains(err.Error(), "NOSESSION"); !lost && (err != nil || len(v.Elems) != 2 || v.Elems[1].Int == 0) {
		return fmt.Errorf("the session of the first holder is not told of its loss through %s: %v, %v", n.ID, v, err)
	}
	return nil
}
