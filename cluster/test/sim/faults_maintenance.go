package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"phonond/cluster/internal/placement"
	"phonond/fsm/system"
)

// tolerantWithin is the time limit for live nodes to catch up and to get the votes that they would have without repair.
const tolerantWithin = time.Minute

// maintainAndFail stops, crashes, isolates and returns nodes in a random order, for short and for long. After each
// step, every group must come to tolerate what it would tolerate without repair, and must do so already when
// may-restart allows a restart.
func maintainAndFail(r *run, rng *rand.Rand) bool {
	if len(r.nodes) < 4 { // repair cannot help fewer
		return false
	}
	done, ok := r.nemesis.exclusive()
	if !ok {
		return false
	}
	defer done()
	if !r.nemesis.await(func() bool { return r.allReady() == nil && r.asPlanned(nil) && r.redundant() }) {
		return false
	}
	m := &maintenance{run: r, unrepaired: r.monitor.repairs.state()}
	for step := range 3 + rng.IntN(4) {
		name := pick(rng, r.others(m.down...))
		if len(m.down) > 0 && (rng.IntN(3) == 0 || !m.survives(name)) {
			m.bringBack(rng.IntN(len(m.down)))
		} else if m.survives(name) {
			m.takeDown(rng, name)
		}
		if step == 0 || rng.IntN(4) == 0 {
			time.Sleep(r.plan.repairAfter + between(rng, 2*time.Second, 8*time.Second))
		}
		m.awaitTolerance(rng)
	}
	for len(m.down) > 0 {
		m.bringBack(0)
	}
	return true
}

// maintenance is the state of [maintainAndFail].
type maintenance struct {
	*run
	unrepaired *system.State // the metadata before the first step
	down       []string
	undo       []func() // brings back the node at the same index of down
}

func (m *maintenance) takeDown(rng *rand.Rand, name string) {
	m.event("take down", name)
	undo := func() { m.release([]string{name}) }
	switch rng.IntN(3) {
	case 0:
		m.hold([]string{name})
		m.crash(name)
	case 1:
		m.hold([]string{name})
		m.stop(name)
	default: // to its peers, this is a node that is paused
		for _, other := range m.others(name) {
			m.cluster.Net.Cut(name, other)
		}
		undo = func() {
			for _, other := range m.others(name) {
				m.cluster.Net.Heal(name, other)
			}
		}
	}
	m.down = append(m.down, name)
	m.undo = append(m.undo, undo)
}

func (m *maintenance) bringBack(i int) {
	m.event("bring back", m.down[i])
	m.undo[i]()
	m.down, m.undo = slices.Delete(m.down, i, i+1), slices.Delete(m.undo, i, i+1)
	for _, name := range m.down { // the links of an isolated node have healed with those of the other
		for _, other := range m.others(name) {
			if m.cluster.Node(name) != nil {
				m.cluster.Net.Cut(name, other)
			}
		}
	}
}

// survives reports whether all groups would keep their quorums without repair, if one more node went down.
func (m *maintenance) survives(name string) bool {
	down := append(slices.Clone(m.down), name)
	return !slices.ContainsFunc(m.unrepaired.Groups, func(g system.Group) bool {
		return withoutRepair(g.Voters, down).Nodes < 0
	})
}

// withoutRepair returns the tolerance of the planned voters. A vote may stay with another node of its region after a
// repair, so every node that is down counts as one of its region's voters.
func withoutRepair(voters, down []string) placement.Tolerance {
	var lost []string
	for _, name := range down {
		if i := slices.IndexFunc(voters, func(v string) bool {
			return regionOf(v) == regionOf(name) && !slices.Contains(lost, v)
		}); i >= 0 {
			lost = append(lost, voters[i])
		}
	}
	return toleranceWithout(voters, lost...)
}

// shortfall returns an error if a group tolerates less than it would without repair.
func (m *maintenance) shortfall() error {
	for _, g := range m.unrepaired.Groups {
		leader := m.cluster.Leader(g.Name)
		if leader == "" || slices.Contains(m.down, leader) {
			return fmt.Errorf("group %s has no leader", g.Name)
		}
		s := m.status(leader, g.Name)
		if toleranceWithout(s.Voters, m.down...).Below(withoutRepair(g.Voters, m.down)) {
			return fmt.Errorf("group %s has the voters %v, and would have %v", g.Name, s.Voters, g.Voters)
		}
		if m.unrepaired.Goal == string(placement.GoalRegion) && oneRegionHasQuorum(s.Voters) {
			return fmt.Errorf("group %s has the voters %v, so a single region can acknowledge a write", g.Name, s.Voters)
		}
	}
	return nil
}

// missingVotes returns an error if a group tolerates fewer failed nodes than it would without repair. Unlike shortfall,
// it accepts the extra voter that a group has between the two steps of a swap.
func (m *maintenance) missingVotes() error {
	for _, g := range m.unrepaired.Groups {
		if leader := m.cluster.Leader(g.Name); leader != "" {
			if voters := m.status(leader, g.Name).Voters; toleranceWithout(voters).Nodes < toleranceWithout(g.Voters).Nodes {
				return fmt.Errorf("group %s has the voters %v, and would have %v", g.Name, voters, g.Voters)
			}
		}
	}
	return nil
}

func oneRegionHasQuorum(voters []string) bool {
	votes := map[string]int{}
	for _, name := range voters {
		votes[regionOf(name)]++
		if 2*votes[regionOf(name)] > len(voters) {
			return true
		}
	}
	return false
}

// awaitTolerance waits until the groups have the tolerance that they would have without repair, and the replicas that
// provide it have caught up.
func (m *maintenance) awaitTolerance(rng *rand.Rand) {
	var earlier map[string]uint64
	for end := time.Now().Add(tolerantWithin); ; time.Sleep(time.Second / 2) {
		live := m.others(m.down...)
		if len(m.down) == 0 && m.mayRestartAny(pick(rng, live)) {
			if err := m.missingVotes(); err != nil && m.haveLeaders() == nil {
				m.monitor.violation("may-restart approves every node before the votes are back: %v", err)
			}
		}
		err := m.shortfall()
		for _, name := range live {
			if err == nil && !m.caughtUp(name, earlier) {
				err = fmt.Errorf("node %s has not caught up", name)
			}
		}
		switch {
		case err == nil:
			return
		case time.Now().After(end):
			m.monitor.violation("repair has lowered the tolerance while %v are down: %v", m.down, err)
		}
		earlier = m.lastIndexes()
	}
}

// lastIndexes returns the index of the last log entry of each group that has a leader.
func (m *maintenance) lastIndexes() map[string]uint64 {
	indexes := map[string]uint64{}
	for _, g := range m.unrepaired.Groups {
		if leader := m.cluster.Leader(g.Name); leader != "" {
			indexes[g.Name] = m.status(leader, g.Name).LastLog
		}
	}
	return indexes
}

// mayRestartAny reports whether may-restart, sent to the given node, approves each node. It always approves the one
// that the others wait for, so a single approval says nothing about the votes.
func (m *maintenance) mayRestartAny(ask string) bool {
	c, err := m.cluster.Operator(ask, 0)
	if err != nil {
		m.t.Fatal(err)
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(context.Background(), replyTimeout)
	defer cancel()
	status, err := c.Admin().Status(ctx)
	blocked := func(name string) bool { return len(status.RestartObstacles(name, 1)) > 0 }
	return err == nil && len(status.Health) > 0 && !slices.ContainsFunc(m.others(), blocked)
}

// caughtUp reports whether a node follows the leader of each group in which it votes, and knows the same voters. Where
// a repair is replacing it, it counts as failed until its log has also reached the leader's earlier index.
func (m *maintenance) caughtUp(name string, earlier map[string]uint64) bool {
	return !slices.ContainsFunc(m.unrepaired.Groups, func(g system.Group) bool {
		leader := m.cluster.Leader(g.Name)
		if leader == "" {
			return true
		}
		voters, s := m.status(leader, g.Name).Voters, m.status(name, g.Name)
		index, known := earlier[g.Name]
		lags := m.isBeingReplaced(name, g.Name, voters) && (!known || s.LastLog < index)
		return slices.Contains(voters, name) && (s.Leader != leader || !slices.Equal(s.Voters, voters) || lags)
	})
}

// isBeingReplaced reports whether the metadata gives a voter's vote to another node. It is false for a group that only
// shrinks, which must spare a voter that has returned even if that lags.
func (m *maintenance) isBeingReplaced(name, group string, voters []string) bool {
	planned := m.monitor.repairs.state().Group(group).Voters
	return !slices.Contains(planned, name) &&
		slices.ContainsFunc(planned, func(other string) bool { return !slices.Contains(voters, other) })
}
