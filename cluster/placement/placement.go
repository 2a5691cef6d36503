// Package placement decides which node holds which replica, and which region owns which slots. The
// result depends only on the nodes, the regions and the survival goal: the package does no I/O and has
// no state. It does not matter which nodes are up.
package placement

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
)

// System is the name of the group that holds the state of the cluster. No region may have this name.
const System = "system"

// Limits of a plan.
const (
	// MaxVoters is the highest number of voters in a group. Five voters survive two failures. With more
	// of them, every write would wait for more disks.
	MaxVoters = 5
	// MaxRegions is the highest number of regions. Each region is a Raft group with heartbeats between
	// its nodes, which is cheap for up to about fifty groups.
	MaxRegions = 64
	// MaxNodes is the highest number of nodes. Each has a replica of the system group, and that group's
	// leader sends to all of them.
	MaxNodes = 512
)

// Errors of [Plan]. Their text says what is missing.
var (
	// ErrInput is returned if the nodes or regions are inconsistent: there is no node, a name occurs
	// twice, or a node is in a region that is not listed.
	ErrInput = errors.New("placement: invalid cluster")
	// ErrImpossible is returned when the nodes cannot meet the survival goal.
	ErrImpossible = errors.New("placement: the survival goal cannot be met")
)

// Goal says what may fail without any group losing its quorum.
type Goal string

const (
	// GoalNode: any one node may fail. If the home region has three nodes, a write does not wait for
	// another region.
	GoalNode Goal = "node"
	// GoalRegion: any one region may fail. Every write waits for a node of another region.
	GoalRegion Goal = "region"
)

// ParseGoal returns the goal with the given name.
func ParseGoal(s string) (Goal, error) {
	if g := Goal(s); g == GoalNode || g == GoalRegion {
		return g, nil
	}
	return "", fmt.Errorf("unknown survival goal %q: write %q or %q", s, GoalNode, GoalRegion)
}

// Node is a node on which replicas can be placed.
type Node struct {
	ID     string
	Region string
	// Witness is set on every node of a witness region. Such a region votes, so that the cluster
	// survives the loss of one of two other regions. It has no group of its own, and its nodes never
	// lead. Its replicas are complete, because Raft here has no smaller kind.
	Witness bool
	// Mirror is set on every node of a region with a mirror. The region's nodes copy from their
	// replicas to its Redis. If one of them is down, another needs a replica to continue.
	Mirror bool
}

// Group says where the replicas of one Raft group are.
type Group struct {
	Name string // System, or the region's name
	Home string // the region whose nodes should lead; the first region for System
	// Voters are in the order in which they were chosen: those of the home region first, then the
	// nearest.
	Voters []string
	// Learners are replicas without a vote. Sorted by id.
	Learners []string
	// Leaders are the voters that may lead, the preferred ones first: those of the home region, then
	// those of the nearest region. Witnesses may not lead.
	Leaders []string
}

// Placement says where the replicas of all groups are.
type Placement struct {
	Goal Goal
	// Groups has the system group, then one group for each region, in the given order of the regions.
	Groups []Group

	nodes   []Node
	regions []string
}

// Group returns the group with the given name.
func (p Placement) Group(name string) (Group, bool) {
	i := slices.IndexFunc(p.Groups, func(g Group) bool { return g.Name == name })
	if i < 0 {
		return Group{}, false
	}
	return p.Groups[i], true
}

// Distance returns how far two regions are apart, in any unit. It must depend only on its arguments.
type Distance func(from, to string) int

// ByOrder returns the distance of places in a list. So the list should have neighbouring regions side
// by side, such as us-west, us-east, eu-west.
func ByOrder(regions []string) Distance {
	at := make(map[string]int, len(regions))
	for i, r := range regions {
		at[r] = i
	}
	return func(from, to string) int {
		d := at[from] - at[to]
		return max(d, -d)
	}
}

// Plan places the groups of a cluster. regions are the regions with a group. The first is the home of
// the system group, and the order says which regions are near each other: see [ByOrder]. The order of
// nodes does not matter. Every node gets the same result from the same arguments.
//
// # How many voters
//
// The number of voters is odd if there are enough nodes. A fourth voter would raise the quorum from two
// to three: the group would survive no more failures than with three voters, and every write would wait
// for one more disk. So four nodes in the home region become three voters and a learner. Five nodes
// become five voters, which survive two failures.
//
// The exception is a cluster of two nodes, which gets two voters. One voter and a learner would go on
// when the learner is down, but acknowledged locks would be lost with the voter's disk. Two voters stop
// when one of them is down, and lose nothing. A lock service must rather stop than lose locks.
//
// # Where they are, under GoalNode
//
// The voters of a region's group are in its home region, at most five. If that region has fewer than
// three nodes, nodes of other regions fill up to three: one from each region, the nearest first, and a
// second one of a region only after all others have given one. So a write waits at most for the nearest
// of them, and the loss of another region takes one voter if possible.
//
// # Where they are, under GoalRegion
//
// There are five voters: two in the home region, and at most two in any region. So three remain after
// the loss of a region, and three are a quorum. With only three voters, one in each region, no node
// could be restarted while a region is down. All other regions get one voter before any of them gets
// two.
//
// # The rest
//
// The home region has up to five replicas, voters and learners together. Every other region without a
// voter has a learner, so that it keeps a copy of the data. Witness regions get none. A region with a
// mirror has two replicas of each group if it has two nodes.
//
// The system group has up to five voters. Two or three of them are in the first region. No region has a
// majority if the nodes allow that. All other nodes are learners of this group.
//
// If only some nodes of a region are needed, those with the fewest replicas so far are chosen.
func Plan(nodes []Node, regions []string, goal Goal) (Placement, error) {
	return PlanFrom(nil, nodes, regions, goal)
}

// PlanFrom is [Plan] for an existing cluster with the given groups, which keep their homes. A group may have the
// name of a region that is not listed any more. Each region gets as many replicas as with Plan, but where there is
// a choice, a node keeps the replica that it has. So one more node moves at most one voter of a group.
func PlanFrom(current []Group, nodes []Node, regions []string, goal Goal) (Placement, error) {
	m, err := newTopology(nodes, regions, goal)
	if err != nil {
		return Placement{}, err
	}
	if goal == GoalRegion {
		if err := m.canLoseRegion(); err != nil {
			return Placement{}, err
		}
	}
	m.current = current
	groups := []Group{m.system()}
	names := slices.Clone(regions)
	for _, g := range current {
		if g.Name != System && !slices.Contains(names, g.Name) {
			names = append(names, g.Name)
		}
	}
	for _, name := range names {
		groups = append(groups, m.region(name))
	}
	return Placement{Goal: goal, Groups: groups, nodes: m.nodes, regions: slices.Clone(regions)}, nil
}

// Existing returns the placement of an existing cluster with the given groups, to find out what that
// cluster survives. The other arguments are those of [Plan].
func Existing(nodes []Node, regions []string, goal Goal, groups []Group) Placement {
	return Placement{Goal: goal, Groups: groups, nodes: byID(nodes), regions: regions}
}

func byID(nodes []Node) []Node {
	return slices.SortedFunc(slices.Values(nodes), func(a, b Node) int { return cmp.Compare(a.ID, b.ID) })
}
