// Package placement decides where replicas and keys belong: which node holds which replica ([Plan]), which
// region owns which slots ([Slots]), how replicas are named ([ReplicaName]), and which membership change safely
// brings a group closer to its plan ([NextStep]). [Repair] moves the votes of dead nodes, and [AddStandbys] adds the
// replicas that mirrors lack. Packages metadata and rebalance act on the results. All functions are pure: the package
// does no I/O and keeps no state.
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
	// MaxVoters is the maximum number of voters in a group. Five survive two failures; more would make every
	// write wait for more disks.
	MaxVoters = 5
	// PairedVoters is the number of voters under [GoalRegion] in a cluster of two regions: two in each.
	PairedVoters = 4
	// MaxRegions is the maximum number of regions. Each has a Raft group with its own heartbeats, which is
	// cheap up to about fifty groups.
	MaxRegions = 64
	// MaxNodes is the maximum number of nodes. The system group's leader replicates to every one of them.
	MaxNodes = 512
)

// Errors returned by [Plan], wrapped with the details.
var (
	// ErrInput is returned if the nodes or regions are inconsistent: there is no node, a name occurs
	// twice, or a node is in a region that is not listed.
	ErrInput = errors.New("placement: invalid cluster")
	// ErrImpossible is returned when the nodes cannot meet the survival goal.
	ErrImpossible = errors.New("placement: the survival goal cannot be met")
)

// Goal is the survival goal: the kind of failure that every group must survive.
type Goal string

const (
	// GoalNode: any one node may fail. If the home region has three nodes, a write does not wait for
	// another region.
	GoalNode Goal = "node"
	// GoalRegion: any one region may fail without a loss of data. Every write waits for a node of another region. With
	// only two regions, the groups then stop until they are recovered.
	GoalRegion Goal = "region"
)

// ParseGoal returns the goal with the given name.
func ParseGoal(s string) (Goal, error) {
	if g := Goal(s); g == GoalNode || g == GoalRegion {
		return g, nil
	}
	return "", fmt.Errorf("unknown survival goal %q: must be %q or %q", s, GoalNode, GoalRegion)
}

// Node is a node on which replicas can be placed.
type Node struct {
	ID     string
	Region string
	// Witness is set on every node of a witness region. Such a region provides tie-breaking votes, so that the
	// cluster survives the loss of one of two other regions. It has no group of its own, and its nodes never
	// lead. Its replicas hold the full state, because the Raft library has no log-only replicas.
	Witness bool
	// Mirror is set on every node of a region with a mirror. Those nodes copy data from their replicas to the
	// region's Redis, so a second node needs a replica to take over when one is down.
	Mirror bool
	// Dead is set on a node that has been down for so long that other nodes should take over its votes. It keeps
	// its replicas as a learner, and gets no new ones.
	Dead bool
}

// Group is the placement of one Raft group.
type Group struct {
	Name string // System, or the region's name
	Home string // the region whose nodes should lead; the first region for System
	// Voters are in the order chosen: the home region first, then by distance.
	Voters []string
	// Learners are replicas without a vote. Sorted by id.
	Learners []string
	// Leaders are the voters that may lead, the preferred ones first: those of the home region, then
	// those of the nearest region. Witnesses may not lead.
	Leaders []string
}

// Placement is the placement of all groups.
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

// ByOrder measures the distance between regions by their positions in a list. Neighbouring regions should
// therefore be adjacent, as in us-west, us-east, eu-west.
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

// Plan places the groups of a new cluster. regions lists the regions that get a group. The first is the home of
// the system group, and their order defines distance: see [ByOrder]. The result is deterministic and does not
// depend on the order of nodes.
//
// # Number of voters
//
// The number of voters is odd if there are enough nodes. A fourth voter would raise the quorum from two to
// three without tolerating more failures. So four nodes in the home region become three voters and a learner,
// and five nodes become five voters, which survive two failures.
//
// The exception is a two-node cluster, which gets two voters. One voter and a learner would survive the loss of
// the learner, but lose acknowledged locks with the voter's disk. Two voters stop when either is down, and lose
// nothing. A lock service should stop rather than lose locks.
//
// # Voters under GoalNode
//
// A region's group has its voters, at most five, in its home region. If that region has fewer than three nodes,
// other regions fill up to three, round-robin and nearest first. So a write waits at most for the nearest
// region, and losing another region costs only one voter where possible.
//
// # Voters under GoalRegion
//
// There are five voters: two in the home region, and at most two in any region. A quorum of three thus survives
// the loss of a region. With only three voters, one per region, no node could be restarted while a region is
// down. Every other region gets one voter before any gets a second.
//
// In a cluster of two regions, every group has two voters in each, the system group too. Neither region has a quorum,
// and each has a voter of every quorum.
//
// # Learners and the system group
//
// The home region has up to five replicas, counting voters and learners. Every other region without a voter
// gets a learner, so that it has a copy of the data; witness regions get none. A region with a mirror gets two
// replicas of each group if it has two nodes.
//
// The system group has up to five voters, two or three of them in the first region. If the nodes allow, no
// region holds a quorum. All other nodes are its learners.
//
// Within a region, the nodes with the fewest replicas so far are chosen.
func Plan(nodes []Node, regions []string, goal Goal) (Placement, error) {
	return PlanFrom(nil, nodes, regions, goal)
}

// PlanFrom is like [Plan] for an existing cluster, whose groups keep their home regions. A group may be named
// after a region that has since been removed. Each region gets as many replicas as with Plan, but nodes keep
// their current replicas where possible, so adding a node moves at most one voter per group.
//
// Dead nodes count when the goal is checked. Their votes then move to other nodes, by the rules of [Repair].
func PlanFrom(current []Group, nodes []Node, regions []string, goal Goal) (Placement, error) {
	return PlanWith(Health{}, current, nodes, regions, goal)
}

// PlanWith is like [PlanFrom] while nodes are down. They keep their replicas, and are the last choice for a vote.
func PlanWith(h Health, current []Group, nodes []Node, regions []string, goal Goal) (Placement, error) {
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
	m.health = h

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

// Existing wraps the current groups of a cluster in a Placement, to analyze which failures it survives. The
// other arguments are as for [Plan].
func Existing(nodes []Node, regions []string, goal Goal, groups []Group) Placement {
	return Placement{Goal: goal, Groups: groups, nodes: byID(nodes), regions: regions}
}

func byID(nodes []Node) []Node {
	return slices.SortedFunc(slices.Values(nodes), func(a, b Node) int { return cmp.Compare(a.ID, b.ID) })
}
