package placement

import (
	"fmt"
	"slices"
	"strings"
)

// mirrorReplicas is how many replicas of each group a region with a mirror needs: the writer's and a standby's.
const mirrorReplicas = 2

// AddStandbys returns the current groups with the learners that regions with a mirror lack, as they do if the mirror
// was configured after the last plan. The arguments are as for [Repair]. No vote moves and no replica is removed, so
// every group survives the same failures as before. A group without a quorum is left alone.
func AddStandbys(current []Group, nodes []Node, regions []string, goal Goal, h Health) ([]Group, error) {
	t, err := newTopology(nodes, regions, goal)
	if err != nil {
		return nil, err
	}
	t.current = current
	t.health = h
	t.countReplicas()

	changed := slices.Clone(current)
	for i, g := range current {
		if g.Name == System || !t.hasQuorum(g.Voters) {
			continue
		}
		d := t.newAssignment(g.Name, g.Home)
		d.voters = g.Voters
		learners := d.fill(g.Learners, func(region string) int { return one(t.mirror[region]) * mirrorReplicas })
		if len(learners) > len(g.Learners) {
			changed[i].Learners = learners
		}
	}
	return changed, nil
}

// SoleCopier is a node without a standby. Its groups survive its loss, but its region could not copy them to the
// mirror any more, because it has no other replica of them.
type SoleCopier struct {
	Node
	Groups []string
}

// String describes the risk for operators.
func (c SoleCopier) String() string {
	return fmt.Sprintf("one replica for the mirror of %s: while %s is down, the mirror stalls for these groups: %s",
		c.Region, c.ID, strings.Join(c.Groups, ", "))
}

// SoleCopiers returns the nodes without a standby, sorted by id. Replicas on dead nodes do not count.
func (p Placement) SoleCopiers() (list []SoleCopier) {
	for _, n := range p.nodes {
		if groups := p.copiedOnlyBy(n); len(groups) > 0 {
			list = append(list, SoleCopier{Node: n, Groups: groups})
		}
	}
	return list
}

func (p Placement) copiedOnlyBy(n Node) (groups []string) {
	if !n.Mirror {
		return nil
	}
	stopped := p.StopsWithout(n.ID)
	var live []string
	for _, other := range p.nodes {
		if other.Region == n.Region && !other.Dead {
			live = append(live, other.ID)
		}
	}
	for _, g := range p.Groups {
		here := slices.DeleteFunc(slices.Concat(g.Voters, g.Learners), func(id string) bool {
			return !slices.Contains(live, id)
		})
		if g.Name != System && slices.Equal(here, []string{n.ID}) && !slices.Contains(stopped, g.Name) {
			groups = append(groups, g.Name)
		}
	}
	return groups
}
