package metadata

// This part changes the nodes of a cluster in the state of the system group, and plans where the
// replicas go. It computes only: package cluster stores the state, and the leader of each group then
// moves the replicas.

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"phonond/cluster/placement"
	"phonond/fsm/system"
)

// Mirrors reports whether a region has a mirror.
type Mirrors func(region string) bool

// ErrRefused is returned for a change that would harm the cluster. The text says how, and what to do.
var ErrRefused = errors.New("refused")

func refuse(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrRefused, fmt.Sprintf(format, args...))
}

// maxGone is how many seats of nodes that are gone are remembered.
const maxGone = 1000

// Join adds a node.
func Join(s *system.State, n system.Node, mirrors Mirrors) error {
	if regions := nodeRegions(s); !slices.Contains(regions, n.Region) {
		return refuse("there is no region %s, only %s: correct region, or add it: phononctl region add %s", n.Region, strings.Join(regions, ", "), n.Region)
	}
	n.Incarnation = firstStart(s)
	s.Nodes = append(slices.Clone(s.Nodes), n)
	return plan(s, mirrors)
}

// Replace gives a node that has lost its data directory a new seat for its empty directory. All replicas
// of the node get new numbers, because they begin without votes and entries.
func Replace(s *system.State, n system.Node) error {
	old := s.Node(n.ID)
	if old.Region != n.Region {
		return refuse("node %s is in region %s, not %s: correct region, or give the new node another id", n.ID, old.Region, n.Region)
	}
	retire(s, *old)
	n.Incarnation, n.Leaving = firstStart(s), old.Leaving
	*old = n
	for i := range s.Groups {
		g := &s.Groups[i]
		if g.Name == placement.System && !slices.Contains(g.Replicas(), n.ID) { // it was recovered without the node
			g.Learners = append(slices.Clone(g.Learners), n.ID)
		}
		if slices.Contains(g.Replicas(), n.ID) {
			number(s, g, n.ID)
		}
	}
	return nil
}

// seatBits is how many bits the starts with one seat have.
const seatBits = 32

// firstStart returns the number of starts with which a node begins to count that gets a new seat. Nodes
// believe the addresses with the higher number. So this number has to be higher than any that a process
// with an older seat of the node reaches: a supervisor may start such a process again and again. Its high bits are
// a number that no replica has: those with lower numbers belong to an older seat.
func firstStart(s *system.State) uint64 {
	s.LastNumber++
	return s.LastNumber << seatBits
}

// Leave plans the replicas of a node elsewhere. The node stays in the cluster until they have moved.
func Leave(s *system.State, id string, mirrors Mirrors) error {
	n := s.Node(id)
	if n == nil {
		return unknown(s, id)
	}
	n.Leaving = true
	return plan(s, mirrors)
}

// Stay ends what Leave began. Call Adopt before: then the node keeps the replicas that have not been removed yet, with
// their votes.
func Stay(s *system.State, id string, mirrors Mirrors) error {
	n := s.Node(id)
	switch {
	case n == nil:
		return unknown(s, id)
	case !n.Leaving:
		return refuse("node %s is not leaving", id)
	case !slices.Contains(nodeRegions(s), n.Region):
		return refuse("its region %s was removed: phononctl region add %s", n.Region, n.Region)
	}
	n.Leaving = false
	return plan(s, mirrors)
}

// Members are the names of the replicas that a group has.
type Members struct{ Voters, Learners []string }

// Adopt notes the replicas that the groups have now, as far as that is known. Call it before a change: replicas that were
// to be removed, and are still there, keep their votes if they are wanted again. Without it, they would be replaced by new
// ones, and the group would survive fewer failures meanwhile.
func Adopt(s *system.State, members map[string]Members) {
	s.Groups = slices.Clone(s.Groups)
	for i := range s.Groups {
		if now, known := members[s.Groups[i].Name]; known && s.Groups[i].RecoveredFrom == "" {
			take(s, &s.Groups[i], now)
		}
	}
}

// take notes the replicas that a group has, except those of nodes that were removed, and those that nodes have lost with
// their disks: an empty replica must not get the name of a lost one.
func take(s *system.State, g *system.Group, now Members) {
	g.Numbers = map[string]uint64{}
	nodes := func(names []string) (list []string) {
		for _, name := range names {
			node, number := placement.ReplicaNode(name), placement.ReplicaNumber(name)
			if n := s.Node(node); n == nil || number < n.Incarnation>>seatBits {
				continue
			}
			list = append(list, node)
			if number > 0 {
				g.Numbers[node] = number
			}
		}
		return list
	}
	g.Voters, g.Learners = nodes(now.Voters), nodes(now.Learners)
}

// Renumber gives a node's replica of a group a new number, because the node has deleted the data of the
// replica with this name.
func Renumber(s *system.State, group, name string) error {
	if g, node := s.Group(group), placement.ReplicaNode(name); g != nil && slices.Contains(g.Replicas(), node) && placement.ReplicaName(node, g.Numbers[node]) == name {
		number(s, g, node)
	}
	return nil
}

// Remove removes a node that is down for good, or that has no more replicas of regions' groups.
func Remove(s *system.State, id string, mirrors Mirrors) error {
	n := s.Node(id)
	if n == nil {
		return unknown(s, id)
	}
	retire(s, *n)
	s.Nodes = slices.DeleteFunc(slices.Clone(s.Nodes), func(n system.Node) bool { return n.ID == id })
	return plan(s, mirrors)
}

func unknown(s *system.State, id string) error {
	var ids []string
	for _, n := range s.Nodes {
		ids = append(ids, n.ID)
	}
	return refuse("there is no node %q, only %s", id, strings.Join(ids, ", "))
}

// retire notes that a seat must not be used again.
func retire(s *system.State, n system.Node) {
	s.Revoked = append(slices.Clone(s.Revoked), system.Identity{Node: n.ID, DirID: n.Identity})
	s.Revoked = s.Revoked[max(len(s.Revoked)-maxGone, 0):]
}

// number gives a node's replica of a group a number that no replica has had.
func number(s *system.State, g *system.Group, node string) {
	g.Numbers = maps.Clone(g.Numbers)
	if g.Numbers == nil {
		g.Numbers = map[string]uint64{}
	}
	s.LastNumber++
	g.Numbers[node] = s.LastNumber
}

// plan places the replicas on the nodes that stay. Where it can, a node keeps the replicas that it has,
// except those of the group afresh.
func plan(s *system.State, mirrors Mirrors, afresh ...string) error {
	err := planGoal(s, mirrors, afresh...)
	if errors.Is(err, placement.ErrImpossible) {
		return refuse("%v, or choose the goal %q: phononctl survive %s", err, placement.GoalNode, placement.GoalNode)
	}
	return err
}

// planGoal does the same, and returns [placement.ErrImpossible] if the nodes cannot meet the goal.
func planGoal(s *system.State, mirrors Mirrors, afresh ...string) error {
	var staying []system.Node
	for _, n := range s.Nodes {
		if !n.Leaving {
			staying = append(staying, n)
		}
	}
	if len(staying) == 0 {
		return refuse("no other node would be left to keep the data: start a new one first")
	}
	p, err := placement.PlanFrom(groups(s, afresh...), Seats(staying, s.Witnesses, mirrors), s.Homes(), placement.Goal(s.Goal))
	switch {
	case errors.Is(err, placement.ErrImpossible):
		return err
	case err != nil:
		return refuse("%v", err)
	}
	s.Groups = slices.Clone(s.Groups)
	for i := range s.Groups {
		if err := place(s, &s.Groups[i], p); err != nil {
			return err
		}
	}
	return nil
}

// place gives a group the replicas of a placement.
func place(s *system.State, g *system.Group, p placement.Placement) error {
	next, ok := p.Group(g.Name)
	switch {
	case !ok:
		return refuse("group %s has no place", g.Name)
	case len(next.Leaders) == 0:
		return refuse("only nodes of witness regions would be left, which cannot lead group %s: start another node first", g.Name)
	}
	if g.Name == placement.System { // a node that leaves follows the state until it is removed
		for _, n := range s.Nodes {
			if n.Leaving {
				next.Learners = append(next.Learners, n.ID)
			}
		}
	}
	had := g.Replicas()
	g.Voters, g.Learners, g.Leaders = next.Voters, next.Learners, next.Leaders
	if first := placement.ReplicaNode(g.RecoveredFrom); slices.Contains(had, first) && !slices.Contains(g.Replicas(), first) {
		g.Learners = append(slices.Clone(g.Learners), first) // which may be the only one that has the data
	}
	now := g.Replicas()
	g.Numbers = maps.Clone(g.Numbers)
	maps.DeleteFunc(g.Numbers, func(node string, _ uint64) bool { return !slices.Contains(now, node) })
	for _, node := range now {
		if !slices.Contains(had, node) {
			number(s, g, node)
		}
	}
	return nil
}

// groups converts the groups for package placement. Those afresh keep only their homes.
func groups(s *system.State, afresh ...string) (list []placement.Group) {
	for _, g := range s.Groups {
		p := placement.Group{Name: g.Name, Home: g.Home}
		if !slices.Contains(afresh, g.Name) {
			p.Voters, p.Learners, p.Leaders = g.Voters, g.Learners, g.Leaders
		}
		list = append(list, p)
	}
	return list
}

// Seats converts nodes for package placement.
func Seats(nodes []system.Node, witnesses []string, mirrors Mirrors) (seats []placement.Node) {
	for _, n := range nodes {
		seats = append(seats, placement.Node{ID: n.ID, Region: n.Region, Witness: slices.Contains(witnesses, n.Region), Mirror: mirrors(n.Region)})
	}
	return seats
}

// Weaker returns the warnings about the cluster that are true after a change and were not before.
func Weaker(before, after *system.State, mirrors Mirrors) (list []string) {
	old := Warnings(before, mirrors)
	for _, w := range Warnings(after, mirrors) {
		if !slices.Contains(old, w) {
			list = append(list, w)
		}
	}
	return list
}

// Warnings returns sentences about failures that the cluster does not survive.
func Warnings(s *system.State, mirrors Mirrors) []string {
	recovered, _ := recovering(s)
	list := slices.DeleteFunc(groups(s), func(g placement.Group) bool { return Vacant(s, g.Name) || slices.Contains(recovered, g.Name) })
	warnings := placement.Existing(Seats(s.Nodes, s.Witnesses, mirrors), s.Homes(), placement.Goal(s.Goal), list).Warnings()
	if len(recovered) > 0 {
		warnings = append(warnings, "these groups were recovered, and survive fewer failures until all nodes are up: "+strings.Join(recovered, ", "))
	}
	return warnings
}

// Moves describes how two states differ in their regions and replicas, a line for each region and group.
func Moves(before, after *system.State) (list []string) {
	for _, region := range before.Witnesses {
		if !slices.Contains(after.Witnesses, region) && after.Region(region) != nil {
			list = append(list, "region "+region+" stops being a witness region")
		}
	}
	for _, region := range after.Witnesses {
		if !slices.Contains(before.Witnesses, region) && before.Region(region) == nil { // perhaps a mistyped name
			list = append(list, "region "+region+" is new: a witness region without nodes, until some join there")
		}
	}
	for _, now := range after.Groups {
		was := before.Group(now.Name)
		if was == nil {
			list = append(list, fmt.Sprintf("group %s begins on the nodes %s", now.Name, strings.Join(now.Voters, ", ")))
			continue
		}
		nodes := slices.Concat(was.Replicas(), now.Replicas())
		slices.Sort(nodes)
		var moves []string
		if was.Home != now.Home {
			moves = append(moves, "it is at home in region "+now.Home)
		}
		for _, node := range slices.Compact(nodes) {
			voted, votes := slices.Contains(was.Voters, node), slices.Contains(now.Voters, node)
			learned, learns := slices.Contains(was.Learners, node), slices.Contains(now.Learners, node)
			switch {
			case votes && !voted:
				moves = append(moves, node+" becomes a voter")
			case learns && !learned && leaving(after, node): // it follows the system group until it is gone
				moves = append(moves, node+" leaves")
			case learns && !learned:
				moves = append(moves, node+" becomes a learner")
			case (voted || learned) && !votes && !learns:
				moves = append(moves, node+" leaves")
			}
		}
		if len(moves) > 0 {
			list = append(list, "group "+now.Name+": "+strings.Join(moves, ", "))
		}
	}
	return list
}

func leaving(s *system.State, id string) bool {
	node := s.Node(id)
	return node != nil && node.Leaving
}
