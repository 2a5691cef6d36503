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

	"phonond/cluster/internal/control/health"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/placement"
	"phonond/cluster/internal/tasks"
	"phonond/cluster/status"
	"phonond/fsm/system"
)

// A node that does not answer the system group's leader is silent, and it is down if no other node hears from it
// either. When it has been down for Repairer.Delay, it is marked as dead in the metadata, and its votes move to other
// nodes where that helps. Operators see the mark as "demoted". A suspect is a silent node without the mark.

// Repairer marks nodes as dead when nobody has heard from them for a delay, and as alive when they have returned.
// It acts only on the system group's leader, and changes only the metadata: [Leader.ChangeMembers] moves the votes.
// While all nodes answer, it sends nothing, because every node has a replica of the system group, and Raft knows
// when each last responded.
type Repairer struct {
	Node      string        // this node's id
	Delay     time.Duration // repair_after; with 0, existing marks are still cleared
	Log       *slog.Logger
	Tasks     *tasks.Tasks
	State     *metadata.State
	Survey    *health.Survey
	HasMirror metadata.HasMirror

	Witnesses Witnesses
	History   History

	watch   watch
	pending time.Time // since when an unfinished membership change has held up a decision; zero if none does
	waits   string    // the last logged reason for waiting
}

// Witnesses asks the other nodes about those that are silent.
type Witnesses interface {
	// LastHeard returns how long ago any node last heard from each of the given ones, if that is known.
	LastHeard(silent []string) map[string]time.Duration
}

// History records events for operators.
type History interface {
	AddNodeEvent(node, what string)
}

const (
	// decisionTimeout bounds storing a decision, which rests on what was observed just before.
	decisionTimeout = 5 * time.Second
	// returnDelay is how long a dead node must answer before its mark is cleared. It is short, because a group with
	// three voters tolerates less than it would without repair once the node is back.
	returnDelay = 3 * time.Second
)

// Run checks the nodes periodically, until this node stops.
func (r *Repairer) Run() {
	for r.Tasks.Pause(r.interval(), false) {
		g := r.State.Local()
		if g == nil {
			continue
		}
		term, leads := g.LeaderTerm()
		if !leads || term != r.watch.term {
			r.watch = watch{term: term}
			r.pending = time.Time{}
			r.waits = ""
		}
		if !leads {
			continue
		}
		waits := ""
		if err := r.check(g.Peers()); err != nil {
			waits = metadata.Reason(err)
		}
		if waits != "" && waits != r.waits && r.Tasks.Ctx.Err() == nil {
			r.Log.Warn("repair is waiting", "reason", waits)
		}
		r.waits = waits
	}
}

// interval returns the time until the next check. While a node is marked, decisions are due without a delay.
func (r *Repairer) interval() time.Duration {
	if len(metadata.DeadNodes(r.State.Load())) > 0 {
		return time.Second
	}
	return min(max(r.Delay/60, time.Second), 5*time.Second)
}

// check makes at most one decision. The error says what holds up a decision that is due.
func (r *Repairer) check(peers []status.Peer) error {
	s := r.State.Load()
	now := time.Now()
	silent := r.watch.observe(s, r.contacts(peers), now)
	dead := metadata.DeadNodes(s)
	suspects := slices.DeleteFunc(slices.Clone(silent), func(id string) bool { return slices.Contains(dead, id) })

	var held error // why a decision that is due could not be made; the later ones are still tried
	if back := r.returned(dead, now); len(back) > 0 {
		held = r.markAlive(s, back)
		if held == nil {
			return nil
		}
	}
	if r.Delay == 0 {
		return held
	}

	// An earlier repair may have shrunk a group from five voters to three, which also makes a live node a learner. If a
	// voter in its region then fails, that learner takes over without waiting for the delay.
	if len(dead) > 0 && len(suspects) > 0 && r.wouldMove(s, silent, metadata.Substitute) {
		moved, err := r.substitute(s)
		if moved {
			return nil
		}
		held = cmp.Or(held, err)
	}

	if len(suspects) > 0 {
		r.askPeers(suspects)
	}
	// Many silent nodes suggest a partition or a regional outage. Mark none of them, and restart their delay.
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
	if len(dead) > 0 && r.wouldMove(s, silent, metadata.Repair) {
		return r.repair(s, "")
	}
	if held == nil {
		r.pending = time.Time{}
	}
	return held
}

// contacts returns how long ago each node last answered this one, if it ever has.
func (r *Repairer) contacts(peers []status.Peer) map[string]time.Duration {
	ages := map[string]time.Duration{r.Node: 0}
	for _, p := range peers {
		if p.Contact < 0 {
			continue
		}
		// A node has two replicas while one replaces the other.
		if known, twice := ages[p.Node]; !twice || p.Contact < known {
			ages[p.Node] = p.Contact
		}
	}
	return ages
}

var errLargeOutage = errors.New("a third of the nodes are down")

// planner is [metadata.Repair] or [metadata.Substitute].
type planner func(*system.State, placement.Health, metadata.HasMirror) error

// wouldMove reports whether change moves a vote or a replica, if the nodes that are not silent have room.
func (r *Repairer) wouldMove(s *system.State, silent []string, change planner) bool {
	after := *s
	err := change(&after, placement.Health{Down: silent}, r.HasMirror)
	return err == nil && len(metadata.DescribeChanges(s, &after)) > 0
}

// askPeers records when other nodes last heard from the given ones.
func (r *Repairer) askPeers(silent []string) {
	ages := r.Witnesses.LastHeard(silent)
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
		case now.Sub(since) < returnDelay:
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
	v := r.survey(s)
	if err := r.awaitChanges(s, v); err != nil {
		return err
	}
	if metadata.LargeOutage(s, v.absent) {
		return errLargeOutage
	}
	// The survey has asked the other nodes again, and one of them may have heard from this one.
	if id != "" && (!slices.Contains(v.health.Down, id) || r.watch.silence(id, time.Now()) < r.Delay) {
		return nil
	}
	moves, err := r.decide(v.health.Down, func(_, s *system.State) error {
		if id == "" {
			return metadata.Repair(s, v.health, r.HasMirror)
		}
		return metadata.MarkDead(s, id, v.health, r.HasMirror)
	})
	switch {
	case err != nil:
		return err
	case id != "":
		r.Log.Warn("demoted a node that has been down for longer than repair_after",
			"other", id, "repair_after", r.Delay, "moves", cmp.Or(moves, "none"))
		outcome := cmp.Or(moves, "no other node can take over")
		r.History.AddNodeEvent(id, fmt.Sprintf("the node was demoted after being down for %v: %s", r.Delay, outcome))
	case moves != "":
		r.Log.Info("moved the votes of demoted nodes", "moves", moves)
		r.History.AddNodeEvent("", "repair moved the votes of demoted nodes: "+moves)
	}
	if len(v.full) > 0 && moves == "" {
		return errors.New(strings.Join(slices.Sorted(maps.Values(v.full)), "; "))
	}
	return nil
}

// substitute moves the votes of nodes that are down to learners in the same region, and reports whether any moved.
func (r *Repairer) substitute(s *system.State) (moved bool, err error) {
	if why := metadata.RepairSuspended(s); why != "" {
		return false, errors.New(why)
	}
	v := r.survey(s)
	if err := r.awaitChanges(s, v); err != nil {
		return false, err
	}
	moves, err := r.decide(v.health.Down, func(_, s *system.State) error {
		return metadata.Substitute(s, v.health, r.HasMirror)
	})
	if moves != "" {
		r.Log.Info("moved the votes of nodes that are down", "moves", moves)
		r.History.AddNodeEvent("", "repair moved the votes of nodes that are down, because another is demoted: "+moves)
	}
	return moves != "", err
}

// markAlive clears the marks of those nodes in back whose replicas have caught up. Otherwise the plan could give up
// a current replica for one that is still being copied. It returns an error if it clears none.
func (r *Repairer) markAlive(s *system.State, back []string) error {
	if why := metadata.RepairSuspended(s); why != "" {
		return errors.New(why)
	}
	returned := strings.Join(back, ", ")
	for _, g := range r.Survey.Groups() {
		for _, replica := range g.Health.Replicas {
			if replica.Trouble != "" {
				back = slices.DeleteFunc(back, func(id string) bool { return id == replica.Node })
			}
		}
	}
	if len(back) == 0 {
		return fmt.Errorf("these demoted nodes are up, but lag or have a low disk: %s", returned)
	}
	v := r.survey(s)
	if err := r.awaitChanges(s, v); err != nil {
		return err
	}
	moves, err := r.decide(back, func(before, s *system.State) error {
		if err := metadata.MarkAlive(s, back, v.absent, r.HasMirror); err != nil {
			return err
		}
		return health.CheckCopies(v.nodes, before, s)
	})
	if err != nil {
		return err
	}
	for _, id := range back {
		r.Log.Info("a demoted node has returned", "other", id, "moves", cmp.Or(moves, "none"))
		r.History.AddNodeEvent(id, "the node has returned, and may vote again: "+cmp.Or(moves, "no vote moves"))
	}
	return nil
}

// awaitChanges returns an error while a group has not completed a membership change, so that repairs happen one at a
// time. It does not wait for a change that needs a node that is down or a new plan, and gives up after another delay.
func (r *Repairer) awaitChanges(s *system.State, v view) error {
	for _, g := range s.Groups {
		lead, ok := v.leaders[g.Name]
		if !ok || metadata.MembersMatch(s, g.Name, lead.Members()) || v.stuck(&g) || v.sparesVoter(&g, metadata.DeadNodes(s)) {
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

// decide applies change to the latest metadata, and returns a description of the moves. It fails if the decision is out
// of date: repair has been suspended meanwhile, or one of the observed nodes has restarted or left.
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
