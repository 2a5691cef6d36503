package membership

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"

	"phonond/cluster/internal/control/health"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/group"
	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/placement"
	"phonond/cluster/internal/tasks"
	"phonond/fsm/system"
	"phonond/redisproto/feature"
)

// This file finds out which groups need a recovery, what is left of them, and whether that is everything.

// logEnd describes the last entry in a replica's log, and its last configuration.
type logEnd struct {
	Replica  string         `json:"replica"`
	Position group.Position `json:"position"`
	Wall     int64          `json:"wall"` // when the last entry was created, in Unix ms
	// See [group.Group.Electorate].
	Voters    []string `json:"voters,omitempty"`
	Changing  []string `json:"changing,omitempty"`
	Restarted bool     `json:"restarted,omitempty"` // the replica has known no leader since its node started
}

// Survivor is a replica that a group could be recovered from.
type Survivor struct {
	Node string
	logEnd
}

// RecoveryPlan describes what the recovery of a group would do.
type RecoveryPlan struct {
	Group       string
	Survivors   []Survivor // the most recent first; never empty
	Unreachable []string
	First       string // a group that must be recovered before this one, or ""
	// Lossless says that the first survivor has every committed entry. That stays true only if all are fenced.
	Lossless bool
}

// Restarted reports whether all survivors have restarted since they last had a leader. The group may have been
// recovered elsewhere while they were down, which their logs do not show.
func (p RecoveryPlan) Restarted() bool {
	return !slices.ContainsFunc(p.Survivors, func(s Survivor) bool { return !s.Restarted })
}

// Decision returns the plan as the metadata records it.
func (p RecoveryPlan) Decision(s *system.State) metadata.Recovery {
	up := slices.DeleteFunc(s.NodeIDs(), func(id string) bool { return slices.Contains(p.Unreachable, id) })
	return metadata.Recovery{Replica: p.Survivors[0].Replica, Up: up, Lossless: p.Lossless}
}

// PlanRecovery describes the recovery of one group. It changes nothing.
func (m *Membership) PlanRecovery(name string) (RecoveryPlan, error) {
	views, plans := m.survey(placement.System, name)
	return m.completePlan(views, plans, name)
}

// PlanRecoveries describes the recoveries of all groups that need one and can have one, in their order. It changes
// nothing.
func (m *Membership) PlanRecoveries() (list []RecoveryPlan, err error) {
	views, plans := m.survey(append([]string{placement.System}, m.State.Regions()...)...)
	whyNone := errors.New("every group has a leader: there is nothing to recover")
	for _, g := range views {
		plan, err := m.completePlan(views, plans, g.Name)
		switch {
		case g.Leader != "":
		case err != nil:
			whyNone = err
		default:
			list = append(list, plan)
		}
	}
	if len(list) == 0 {
		return nil, whyNone
	}
	return list, nil
}

// survey returns the health of all groups, and the survivors of the named ones. It waits for silent nodes only once.
func (m *Membership) survey(names ...string) (views []health.GroupView, plans map[string]RecoveryPlan) {
	var wg sync.WaitGroup
	wg.Go(func() { views = m.Survey.Groups() })
	plans = map[string]RecoveryPlan{}
	for _, p := range tasks.Map(names, func(name string) RecoveryPlan { return m.survivors(name, askAll) }) {
		plans[p.Group] = p
	}
	wg.Wait()
	return views, plans
}

// completePlan checks that a group can be recovered, and allows for a recovery of the system group before it.
func (m *Membership) completePlan(
	views []health.GroupView, plans map[string]RecoveryPlan, name string,
) (p RecoveryPlan, err error) {
	p = plans[name]
	if p.First, err = checkRecoverable(views, name); err != nil {
		return p, err
	}
	if p.First != "" {
		p.Lossless = p.Lossless && plans[p.First].Lossless
	}
	return p, checkSurvivors(name, p)
}

func askAll(string) bool { return true }

// survivors asks some nodes for their replicas of a group. The other nodes count as unreachable.
func (m *Membership) survivors(name string, ask func(node string) bool) RecoveryPlan {
	replies := rpc.CallAll(m.Peers, func(ctx context.Context, node string) (e logEnd, err error) {
		if !ask(node) {
			return e, rpc.ErrUnreachable
		}
		out, err := m.Peers.Call(ctx, node, "end", []byte(name))
		if err != nil {
			return e, err
		}
		return e, json.Unmarshal(out, &e)
	})

	p := RecoveryPlan{Group: name}
	state := m.State.Load()
	for _, node := range state.Nodes {
		e, ok := replies[node.ID]
		switch {
		case !ok:
			p.Unreachable = append(p.Unreachable, node.ID)
		case e.Position.Index == 0: // no replica, or an empty one
		case !metadata.ReplicaOutdated(state, name, e.Replica):
			p.Survivors = append(p.Survivors, Survivor{Node: node.ID, logEnd: e})
		}
	}
	slices.SortStableFunc(p.Survivors, func(a, b Survivor) int {
		return -cmp.Or(cmp.Compare(a.Position.Term, b.Position.Term), cmp.Compare(a.Position.Index, b.Position.Index))
	})
	p.Lossless = mayProve(state, name) && !p.Restarted() && holdEverything(p.Survivors)
	return p
}

// mayProve reports whether the logs of a group's survivors can show that nothing is lost. They cannot if an old release
// may have changed its members, or if the lost side may have a quorum of the system group, and so recover it too.
func mayProve(s *system.State, name string) bool {
	sys := s.Group(placement.System)
	systemMayLive := name != placement.System && sys.RecoveredFrom != "" && !sys.Lossless
	return s.Features >= feature.Proofs && !systemMayLive
}

// holdEverything reports whether the first of the survivors, which is the most recent, has every committed entry. It
// does if each quorum that can have committed one includes a survivor (ADR 66).
func holdEverything(survivors []Survivor) bool {
	var names []string
	for _, s := range survivors {
		names = append(names, s.Replica)
	}
	return len(names) > 0 && placement.MeetsEveryQuorum(names, survivors[0].Voters, survivors[0].Changing)
}

func checkSurvivors(name string, p RecoveryPlan) error {
	if len(p.Survivors) == 0 {
		return fmt.Errorf("no reachable node has a replica of group %s. If it was just recovered, wait a few seconds; otherwise start a node that had one, or restore a backup",
			name)
	}
	return nil
}

// handleLogEnd handles the "end" RPC. The reply is a zero logEnd if this node has no replica of the group.
func (m *Membership) handleLogEnd(name []byte) ([]byte, error) {
	g := m.Groups.All()[string(name)]
	if g == nil {
		return json.Marshal(logEnd{})
	}
	at, wall, err := g.LogEnd()
	if err != nil {
		return nil, err
	}
	voters, changing := g.Electorate()
	return json.Marshal(logEnd{
		Replica: g.Replica(), Position: at, Wall: wall, Voters: voters, Changing: changing, Restarted: !g.SawLeader(),
	})
}

// checkRecoverable returns an error if a group needs no recovery. The result first names another group that
// must be recovered before it.
func checkRecoverable(views []health.GroupView, name string) (first string, err error) {
	for _, g := range views {
		switch needed := g.Name == name || g.Name == placement.System; {
		case g.Name == name && g.Leader != "":
			return "", fmt.Errorf("group %s has a leader: there is nothing to recover", name)
		case needed && g.WhyHidden() != "":
			return "", fmt.Errorf("group %s may be serving: %s; repair the network instead, or use another node",
				g.Name, g.WhyHidden())
		case needed && g.WhyWaiting() != "":
			return "", fmt.Errorf("group %s has a quorum, but %s", g.Name, g.WhyWaiting())
		case g.Name == name && g.Spare() >= 0:
			return "", fmt.Errorf("group %s has a quorum and will elect a leader: there is nothing to recover", name)
		// The cases after this one concern a system group without a leader. It must have one to record the recovery of
		// any other group.
		case g.Name != placement.System || g.Leader != "":
		case g.Spare() >= 0:
			return "", errors.New("the system group is about to elect a leader: try again in a few seconds")
		case name != g.Name:
			first = g.Name
		}
	}
	return first, nil
}
