package metadata

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"phonond/cluster/internal/placement"
	"phonond/fsm/system"
)

// The functions in this file edit the plan: the voters and learners that the metadata assigns to each group. The
// groups' leaders then change their Raft configurations to match.
//
// A replica's Raft ID consists of its node's id and a replica number. Replicas from the bootstrap have number 0, and
// every later one takes a new number from the counter LastNumber. So an empty replica is never mistaken for an earlier
// one on the same node, whose votes and entries it lacks.

// HasMirror reports whether a region has a mirror.
type HasMirror func(region string) bool

// ErrRejected is wrapped by errors that reject a harmful change and explain what to do. Its text must not
// change, because nodes of other releases strip that text from the errors they receive.
var ErrRejected = errors.New("refused")

func reject(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrRejected, fmt.Sprintf(format, args...))
}

// maxRevoked is how many revoked member identities are retained.
const maxRevoked = 1000

// AddNode adds a node and replans the replicas.
func AddNode(s *system.State, n system.Node, mirrors HasMirror) error {
	if regions := nodeRegions(s); !slices.Contains(regions, n.Region) {
		return reject("there is no region %s; the regions are %s. Correct the region setting, or add it: phononctl region add %s",
			n.Region, strings.Join(regions, ", "), n.Region)
	}
	n.Incarnation = firstIncarnation(s)
	s.Nodes = append(slices.Clone(s.Nodes), n)
	return plan(s, mirrors)
}

// ReplaceNode registers a new member identity for a node that has lost its data directory. All its replicas get
// new numbers, because they start without votes or entries.
func ReplaceNode(s *system.State, n system.Node) error {
	old := s.Node(n.ID)
	if old.Region != n.Region {
		return reject("node %s is in region %s, not %s: correct the region setting, or give the new node another id",
			n.ID, old.Region, n.Region)
	}
	revoke(s, *old)
	n.Incarnation = firstIncarnation(s)
	n.Leaving = old.Leaving
	n.Dead = old.Dead
	*old = n
	for i := range s.Groups {
		g := &s.Groups[i]
		// The system group may have been recovered without this node.
		if g.Name == placement.System && !slices.Contains(g.Replicas(), n.ID) {
			g.Learners = append(slices.Clone(g.Learners), n.ID)
		}
		if slices.Contains(g.Replicas(), n.ID) {
			number(s, g, n.ID)
		}
	}
	return nil
}

// incarnationBits is the number of low bits of an incarnation that count restarts under one member identity.
const incarnationBits = 32

// firstIncarnation returns the initial incarnation (start count) for a node that joins with an empty data
// directory. Peers prefer the addresses with the highest count, so it must exceed any count that a process with
// the old directory can reach, even in a restart loop. Its high bits are an unused replica number, above those
// of the old directory's replicas.
func firstIncarnation(s *system.State) uint64 {
	s.LastNumber++
	return s.LastNumber << incarnationBits
}

// StartLeave reassigns a node's replicas to other nodes. The node stays in the cluster until they have moved.
func StartLeave(s *system.State, id string, mirrors HasMirror) error {
	n := s.Node(id)
	if n == nil {
		return unknown(s, id)
	}
	n.Leaving = true
	return plan(s, mirrors)
}

// CancelLeave undoes StartLeave. Call [AdoptMembers] first, so that the node keeps any replicas and votes that
// it still has.
func CancelLeave(s *system.State, id string, mirrors HasMirror) error {
	n := s.Node(id)
	switch {
	case n == nil:
		return unknown(s, id)
	case !n.Leaving:
		return reject("node %s is not leaving", id)
	case !slices.Contains(nodeRegions(s), n.Region):
		return reject("the node's region %s was removed; add it again first: phononctl region add %s",
			n.Region, n.Region)
	}
	n.Leaving = false
	return plan(s, mirrors)
}

// Members is a group's current Raft configuration, by replica name.
type Members struct{ Voters, Learners []string }

// AdoptMembers resets each group's planned replicas to its actual Raft configuration, where known. Call it
// before planning a change, so that the new plan can keep replicas that were about to be removed. Otherwise
// they would be replaced by empty ones, which reduces fault tolerance meanwhile.
func AdoptMembers(s *system.State, members map[string]Members) {
	s.Groups = slices.Clone(s.Groups)
	for i := range s.Groups {
		if now, known := members[s.Groups[i].Name]; known && s.Groups[i].RecoveredFrom == "" {
			adopt(s, &s.Groups[i], now)
		}
	}
}

// adopt sets a group's assignment to its current members, except for replicas of removed nodes and replicas
// lost with a disk: an empty replica must never reuse a lost one's name.
func adopt(s *system.State, g *system.Group, now Members) {
	g.Numbers = map[string]uint64{}
	nodes := func(names []string) (list []string) {
		for _, name := range names {
			node := placement.ReplicaNode(name)
			number := placement.ReplicaNumber(name)
			if s.Node(node) == nil || ReplicaWiped(s, name) {
				continue
			}
			list = append(list, node)
			if number > 0 {
				g.Numbers[node] = number
			}
		}
		return list
	}
	g.Voters = nodes(now.Voters)
	g.Learners = nodes(now.Learners)
}

// ReplicaWiped reports whether a replica was in an earlier data directory of its node. The high bits of an incarnation
// hold the value of LastNumber when the current directory joined: see firstIncarnation.
func ReplicaWiped(s *system.State, name string) bool {
	n := s.Node(placement.ReplicaNode(name))
	return n != nil && placement.ReplicaNumber(name) < n.Incarnation>>incarnationBits
}

// RenumberReplica assigns a new number to a replica that can no longer be used, so that its node opens an empty one.
func RenumberReplica(s *system.State, group, name string) error {
	g := s.Group(group)
	node := placement.ReplicaNode(name)
	assigned := g != nil && slices.Contains(g.Replicas(), node)
	if assigned && placement.ReplicaName(node, g.Numbers[node]) == name {
		number(s, g, node)
	}
	return nil
}

// RemoveNode removes a node that is permanently down or that no longer has replicas of any data group.
func RemoveNode(s *system.State, id string, mirrors HasMirror) error {
	n := s.Node(id)
	if n == nil {
		return unknown(s, id)
	}
	revoke(s, *n)
	s.Nodes = slices.DeleteFunc(slices.Clone(s.Nodes), func(n system.Node) bool { return n.ID == id })
	return plan(s, mirrors)
}

func unknown(s *system.State, id string) error {
	return reject("there is no node %q; the nodes are %s", id, strings.Join(s.NodeIDs(), ", "))
}

// revoke records that a node's member identity must never be used again.
func revoke(s *system.State, n system.Node) {
	s.Revoked = append(slices.Clone(s.Revoked), system.Identity{Node: n.ID, DirID: n.Identity})
	s.Revoked = s.Revoked[max(len(s.Revoked)-maxRevoked, 0):]
}

// number gives a node's replica of a group a number that has never been used.
func number(s *system.State, g *system.Group, node string) {
	g.Numbers = maps.Clone(g.Numbers)
	if g.Numbers == nil {
		g.Numbers = map[string]uint64{}
	}
	s.LastNumber++
	g.Numbers[node] = s.LastNumber
}

// plan assigns replicas to the nodes that are not leaving. Nodes keep their replicas where possible, except in
// the groups listed in fromScratch.
func plan(s *system.State, mirrors HasMirror, fromScratch ...string) error {
	err := planGoal(s, mirrors, fromScratch...)
	if errors.Is(err, placement.ErrImpossible) {
		return &Advice{
			Problem: err.Error(),
			Remedy:  "or stop surviving the loss of a region",
			Command: "phononctl survive node",
			Change: func(s *system.State) error {
				return SetSurvivalGoal(s, string(placement.GoalNode), mirrors)
			},
		}
	}
	return err
}

// planGoal is like plan, but returns [placement.ErrImpossible] unchanged if the nodes cannot meet the survival
// goal.
func planGoal(s *system.State, mirrors HasMirror, fromScratch ...string) error {
	return planWith(s, placement.Health{}, mirrors, fromScratch...)
}

// planWith is like planGoal while nodes are down: see [placement.PlanWith].
func planWith(s *system.State, h placement.Health, mirrors HasMirror, fromScratch ...string) error {
	staying := stayingNodes(s)
	if len(staying) == 0 {
		return reject("no other node would be left to keep the data: start a new one first")
	}
	nodes := PlacementNodes(staying, s.Witnesses, mirrors)
	p, err := placement.PlanWith(h, groups(s, fromScratch...), nodes, s.Homes(), placement.Goal(s.Goal))
	switch {
	case errors.Is(err, placement.ErrImpossible):
		return err
	case err != nil:
		return reject("%v", err)
	case Paired(s) && legacyNoPairs(s):
		return reject("the goal region in only two regions needs the newest release on all nodes: finish the upgrade first")
	}

	s.Groups = slices.Clone(s.Groups)
	for i := range s.Groups {
		if err := place(s, &s.Groups[i], p); err != nil {
			return err
		}
	}
	return nil
}

// Paired reports whether the cluster has the survival goal region, and nodes in only two regions: see
// [placement.PairedVoters].
func Paired(s *system.State) bool {
	regions := map[string]bool{}
	for _, n := range s.Nodes {
		if !n.Leaving {
			regions[n.Region] = true
		}
	}
	return s.Goal == string(placement.GoalRegion) && len(regions) == 2
}

func stayingNodes(s *system.State) []system.Node {
	return slices.DeleteFunc(slices.Clone(s.Nodes), func(n system.Node) bool { return n.Leaving })
}

// place sets the replicas of group g to those in placement p.
func place(s *system.State, g *system.Group, p placement.Placement) error {
	next, ok := p.Group(g.Name)
	switch {
	case !ok:
		return reject("no suitable nodes were found for the replicas of group %s", g.Name)
	case len(next.Leaders) == 0:
		return reject("only nodes of witness regions would be left, which cannot lead group %s: start another node first",
			g.Name)
	}
	if g.Name == placement.System { // a leaving node keeps following the metadata until it is removed
		for _, n := range s.Nodes {
			if n.Leaving {
				next.Learners = append(next.Learners, n.ID)
			}
		}
	}
	assign(s, g, next)
	return nil
}

// assign sets the replicas of group g to those of next, and numbers the new ones.
func assign(s *system.State, g *system.Group, next placement.Group) {
	had := g.Replicas()
	g.Voters = next.Voters
	g.Learners = next.Learners
	g.Leaders = next.Leaders
	first := placement.ReplicaNode(g.RecoveredFrom)
	if slices.Contains(had, first) && !slices.Contains(g.Replicas(), first) {
		// Keep the replica that the group was recovered from: it may hold the only copy of the data.
		g.Learners = append(slices.Clone(g.Learners), first)
	}
	now := g.Replicas()
	g.Numbers = maps.Clone(g.Numbers)
	maps.DeleteFunc(g.Numbers, func(node string, _ uint64) bool { return !slices.Contains(now, node) })
	for _, node := range now {
		if !slices.Contains(had, node) {
			number(s, g, node)
		}
	}
}

// groups converts the groups for package placement. It omits the replicas of those listed in fromScratch.
func groups(s *system.State, fromScratch ...string) (list []placement.Group) {
	for _, g := range s.Groups {
		p := placement.Group{Name: g.Name, Home: g.Home}
		if !slices.Contains(fromScratch, g.Name) {
			p.Voters = g.Voters
			p.Learners = g.Learners
			p.Leaders = g.Leaders
		}
		list = append(list, p)
	}
	return list
}

// PlacementNodes converts nodes for package placement.
func PlacementNodes(nodes []system.Node, witnesses []string, mirrors HasMirror) (list []placement.Node) {
	for _, n := range nodes {
		list = append(list, placement.Node{
			ID:      n.ID,
			Region:  n.Region,
			Witness: slices.Contains(witnesses, n.Region),
			Mirror:  mirrors(n.Region),
			Dead:    n.Dead,
		})
	}
	return list
}
