package rebalance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"phonond/cluster/group"
	"phonond/cluster/health"
	"phonond/cluster/metadata"
	"phonond/cluster/placement"
	"phonond/cluster/status"
	"phonond/cluster/tasks"
	"phonond/fsm/system"
)

// Repairer marks nodes as dead when nobody has heard from them for a delay, and as alive when they have returned.
// It acts only on the system group's leader, and changes only the metadata: [Leader.ChangeMembers] moves the votes.
// While all nodes answer, it sends nothing, because every node has a replica of the system group, and Raft knows
// when each last responded.
type Repairer struct {
	Node      string        // this node's id
	Delay     time.Duration // repair_after; with 0, existing marks are still cleared
	Stable    time.Duration // how long a dead node must answer before its mark is cleared
	Log       *slog.Logger
	Tasks     *tasks.Tasks
	State     *metadata.State
	Survey    *health.Survey
	HasMirror metadata.HasMirror

	// LastHeard returns how long ago any node last heard from each of the given ones, if that is known.
	LastHeard func(silent []string) map[string]time.Duration
	// Record adds an event about a node to the cluster's history.
	Record func(node, what string)

	watch   watch
	pending time.Time // since when an unfinished membership change has held up a decision; zero if none does
	waits   string    // the last logged reason for waiting
}

// decisionTimeout bounds storing a decision, which rests on what was observed just before.
const decisionTimeout = 5 * time.Second

// Run checks the nodes periodically, until this node stops.
func (r *Repairer) Run() {
	interval := min(max(r.Delay/60, time.Second), 5*time.Second)
	for r.Tasks.Pause(interval, false) {
		g := r.State.Local()
		if g == nil {
			continue
		}
		term, leads := g.LeaderTerm()
		if !leads || term != r.watch.term {
			r.watch, r.pending, r.waits = watch{term: term}, time.Time{}, ""
		}
		if !leads {
			continue
		}
		waits := ""
		if err := r.check(g); err != nil {
			waits = metadata.Reason(err)
		}
		if waits != "" && waits != r.waits && r.Tasks.Ctx.Err() == nil {
			r.Log.Warn("repair is waiting", "reason", waits)
		}
		r.waits = waits
	}
}

// check makes at most one decision. The error says what holds up a decision that is due.
func (r *Repairer) check(g *group.Group) error {
	s, now := r.State.Load(), time.Now()
	contact := map[string]time.Duration{r.Node: 0}
	for _, p := range g.Peers() {
		if known, twice := contact[p.Node]; p.Contact >= 0 && (!twice || p.Contact < known) { // a node has two replicas while one replaces the other
			contact[p.Node] = p.Contact
		}
	}
	silent, dead := r.watch.observe(s, contact, now), metadata.DeadNodes(s)
	suspects := slices.DeleteFunc(slices.Clone(silent), func(id string) bool { return slices.Contains(dead, id) })
	var held error
	if back := r.returned(dead, now); len(back) > 0 && len(suspects) == 0 { // the new plan counts on every node that is not dead
		if held = r.markAlive(s, back); held == nil {
			return nil
		}
	}
	if r.Delay == 0 {
		return held
	}
	if len(suspects) > 0 && s.Features >= system.FeatureRepair {
		r.askPeers(suspects)
	}
	if metadata.LargeOutage(s, silent) {
		r.watch.outage = time.Now()
		if slices.ContainsFunc(suspects, func(id string) bool { return now.Sub(r.watch.nodes[id].heard) >= r.Delay }) {
			return errLargeOutage
		}
		return nil
	}
	if i := slices.IndexFunc(suspects, func(id string) bool { return r.watch.silence(id, now) >= r.Delay }); i >= 0 {
		return r.repair(s, suspects[i])
	}
	// A repair that found no node to take over may find one later.
	if after := *s; len(dead) > 0 && metadata.Repair(&after, placement.Health{Down: silent}, r.HasMirror) == nil && len(metadata.DescribeChanges(s, &after)) > 0 {
		return r.repair(s, "")
	}
	if held == nil {
		r.pending = time.Time{}
	}
	return held
}

var errLargeOutage = errors.New("a third of the nodes are down")

// askPeers records when other nodes last heard from the given ones.
func (r *Repairer) askPeers(silent []string) {
	ages := r.LastHeard(silent)
	for id, age := range ages {
		r.watch.hear(id, time.Now().Add(-age))
	}
}

// returned returns the dead nodes that have answered for long enough. It waits for any that has just begun to, because
// the new plan would count on that node being down.
func (r *Repairer) returned(dead []string, now time.Time) (back []string) {
	for _, id := range dead {
		switch since := r.watch.nodes[id].steady; {
		case since.IsZero():
		case now.Sub(since) < r.Stable:
			return nil
		default:
			back = append(back, id)
		}
	}
	return back
}

// repair moves the votes of the dead nodes, after marking the node id as dead, unless id is "".
func (r *Repairer) repair(s *system.State, id string) error {
	if why := metadata.RepairSuspended(s); why != "" {
		return errors.New(why)
	}
	nodes := r.Survey.Nodes()
	leaders := status.Leaders(nodes)
	if err := r.awaitChanges(s, leaders); err != nil {
		return err
	}
	absent := slices.DeleteFunc(s.NodeIDs(), func(id string) bool { _, up := nodes[id]; return up })
	if metadata.LargeOutage(s, absent) {
		return errLargeOutage
	}
	began := time.Now()
	r.askPeers(absent) // the survey may have taken seconds
	down := slices.DeleteFunc(absent, func(id string) bool { return began.Sub(r.watch.nodes[id].heard) < silenceThreshold })
	if id != "" && (!slices.Contains(down, id) || r.watch.silence(id, time.Now()) < r.Delay) {
		return nil
	}
	full := map[string]string{} // by node, why it was passed over
	h := placement.Health{Down: down, Voters: map[string][]string{}, Leaders: map[string]string{}, Fits: func(node string, copies []string) bool {
		err := health.CheckRoom(nodes, node, copies)
		if err != nil {
			full[node] = err.Error()
		}
		return err == nil
	}}
	for name, lead := range leaders {
		h.Voters[name], h.Leaders[name] = lead.Voters, lead.Node
	}
	moves, err := r.decide(down, func(_, s *system.State) error {
		if id == "" {
			return metadata.Repair(s, h, r.HasMirror)
		}
		return metadata.MarkDead(s, id, h, r.HasMirror)
	})
	switch {
	case err != nil:
		return err
	case id != "":
		r.Log.Warn("demoted a node that has been down for longer than repair_after", "other", id, "repair_after", r.Delay, "moves", cmp.Or(moves, "none"))
		r.Record(id, fmt.Sprintf("the node was demoted after being down for %v: %s", r.Delay, cmp.Or(moves, "no other node can take over")))
	case moves != "":
		r.Log.Info("moved the votes of demoted nodes", "moves", moves)
		r.Record("", "repair moved the votes of demoted nodes: "+moves)
	}
	if len(full) > 0 && moves == "" {
		return errors.New(strings.Join(slices.Sorted(maps.Values(full)), "; "))
	}
	return nil
}

// markAlive clears the marks of those nodes in back whose replicas have caught up. Otherwise the plan could give up
// a current replica for one that is still being copied. It returns an error if it clears none.
func (r *Repairer) markAlive(s *system.State, back []string) error {
	if why := metadata.RepairSuspended(s); why != "" {
		return errors.New(why)
	}
	leaders, returned := map[string]status.Status{}, strings.Join(back, ", ")
	for _, g := range r.Survey.Groups() {
		for i, replica := range g.Replicas {
			if replica.Node == g.Leader && replica.Settled {
				leaders[g.Name] = replica.Status
			}
			if g.Health.Replicas[i].Trouble != "" {
				back = slices.DeleteFunc(back, func(id string) bool { return id == replica.Node })
			}
		}
	}
	if len(back) == 0 {
		return fmt.Errorf("these demoted nodes are up, but lag or have a low disk: %s", returned)
	}
	if err := r.awaitChanges(s, leaders); err != nil {
		return err
	}
	moves, err := r.decide(back, func(before, s *system.State) error {
		if err := metadata.MarkAlive(s, back, r.HasMirror); err != nil {
			return err
		}
		return r.Survey.CheckNewReplicas(before, s)
	})
	if err != nil {
		return err
	}
	for _, id := range back {
		r.Log.Info("a demoted node has returned", "other", id, "moves", cmp.Or(moves, "none"))
		r.Record(id, "the node has returned, and may vote again: "+cmp.Or(moves, "no vote moves"))
	}
	return nil
}

// awaitChanges returns an error while a group has not completed a membership change, so that repairs happen one at a
// time. It gives up after another delay, because the change may be waiting for the very node that has died.
func (r *Repairer) awaitChanges(s *system.State, leaders map[string]status.Status) error {
	for _, g := range s.Groups {
		if lead, ok := leaders[g.Name]; !ok || metadata.MembersMatch(s, g.Name, lead.Members()) {
			continue
		}
		if r.pending.IsZero() {
			r.pending = time.Now()
		}
		if time.Since(r.pending) < r.Delay {
			return fmt.Errorf("group %s is changing its members", g.Name)
		}
		return nil
	}
	r.pending = time.Time{}
	return nil
}

// decide changes the metadata, unless it has come to forbid that, or one of the observed nodes has started again. It
// returns a description of the moves.
func (r *Repairer) decide(observed []string, change func(before, s *system.State) error) (moves string, err error) {
	ctx, cancel := context.WithTimeout(r.Tasks.Ctx, decisionTimeout)
	defer cancel()
	before, after, err := r.State.ChangeOrPreview(ctx, false, func(before, s *system.State) error {
		if why := metadata.RepairSuspended(s); why != "" {
			return errors.New(why)
		}
		if !r.watch.unchanged(s, observed) {
			return errors.New("a node has just started or left")
		}
		return change(before, s)
	})
	if err != nil {
		return "", err
	}
	if after.Encode() != before.Encode() {
		r.pending = time.Time{}
	}
	return strings.Join(metadata.DescribeChanges(before, after), "; "), nil
}
