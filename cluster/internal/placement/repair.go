package placement

import (
	"slices"
)

// A node is down if it does not answer. It is dead if it has been down for so long that the cluster has marked it as
// such ([Node.Dead]). A node that is neither is up.

// Health is what [Repair] knows about the running cluster, besides which nodes are dead. The zero value describes
// a cluster in which all other nodes are up and have room.
type Health struct {
	// Down lists the nodes that do not answer. Those that are not dead keep their roles, and get no new ones.
	Down []string
	// Returned lists the nodes that were dead, and have just come back. They take the votes of nodes that are down.
	Returned []string
	// Fits reports whether a node may get a vote, and new replicas of the given groups, which may be none.
	Fits func(node string, copies []string) bool
	// Voters maps a group to the nodes that vote in it, if a membership change may be under way.
	Voters map[string][]string
	// Leaders maps a group to a node that should keep its vote if there is a choice.
	Leaders map[string]string
}

// Repair returns the current groups with the votes of dead nodes moved, where that helps. The other arguments are
// as for [PlanFrom], but the goal need not be attainable. No replica is removed, and a region whose replicas are
// dead gets another learner.
//
// A dead voter is either swapped for another node, or dropped together with a second voter, which turns five
// voters into three. Both keep a quorum through every failure that the group survived before, also after the first
// of their two membership changes: a dead voter contributes nothing, and going from four voters to three or five
// cannot raise the number that must be up by more than it adds. Dropping two is what lets regions of 1+2+1 live
// nodes survive the loss of any region.
//
// A swap within the dead node's region is preferred. Under [GoalNode], a region gets a quorum of the votes only if the
// group would otherwise stop with the next node. Under [GoalRegion] it never does, because it could then acknowledge
// writes that no other region has. A group without a quorum is left alone, because it cannot change its members.
func Repair(current []Group, nodes []Node, regions []string, goal Goal, h Health) ([]Group, error) {
	t, err := newTopology(nodes, regions, goal)
	if err != nil {
		return nil, err
	}
	t.current = current
	t.health = h
	t.countReplicas()

	repaired := slices.Clone(current)
	for i, g := range current {
		replicas := slices.Concat(g.Voters, g.Learners)
		d := t.newAssignment(g.Name, g.Home)
		d.voters = g.Voters
		anyDead := slices.ContainsFunc(replicas, func(id string) bool { return t.dead[id] })
		if !anyDead || !d.hasQuorum(g.Voters) {
			continue
		}

		d.replaceDead()
		votersChanged := !slices.Equal(d.voters, g.Voters)
		if votersChanged {
			repaired[i] = d.group()
		}
		learners := d.learners(replicas)
		if votersChanged || len(learners)+len(d.voters) > len(replicas) {
			repaired[i].Learners = learners
		}
	}
	return repaired, nil
}

// Substitute returns the current groups with the vote of one voter that is down moved to a learner in the same region,
// where there is one. That copies nothing and leaves each region its votes, so it need not be undone.
func Substitute(current []Group, nodes []Node, regions []string, goal Goal, h Health) ([]Group, error) {
	t, err := newTopology(nodes, regions, goal)
	if err != nil {
		return nil, err
	}
	t.current = current
	t.health = h

	changed := slices.Clone(current)
	for i, g := range current {
		d := t.newAssignment(g.Name, g.Home)
		if !d.hasQuorum(g.Voters) {
			continue
		}
		unfit := func(id string) bool { return !slices.Contains(g.Learners, id) || !d.canTake(id) }
		for _, down := range slices.DeleteFunc(slices.Clone(g.Voters), d.up) {
			if id, ok := d.pick(d.regionOf[down], unfit); ok {
				d.voters = append(without(g.Voters, down), id)
				changed[i] = d.group()
				changed[i].Learners = slices.Sorted(slices.Values(append(without(g.Learners, id), down)))
				break
			}
		}
	}
	return changed, nil
}

// avoidDead moves the votes that a new plan gives to dead nodes. It tries swaps for all of them first: with two dead
// voters, dropping both looks better than swapping one, but swapping both is better still.
func (d *assignment) avoidDead() {
	for _, id := range d.voters {
		if !d.dead[id] {
			continue
		}
		swaps := slices.DeleteFunc(d.alternatives(id), func(voters []string) bool {
			return len(voters) < len(d.voters) || d.concentrates(voters)
		})
		if len(swaps) > 0 {
			d.choose(swaps)
		}
	}
	d.replaceDead()

	// With only two regions up, a dead node must hold a vote, or one region would have a quorum. The running group
	// cannot promote one, so it keeps its voters if they serve.
	now := d.votingNow()
	unreachable := slices.ContainsFunc(d.voters, func(id string) bool { return d.dead[id] && !slices.Contains(now, id) })
	leaves := slices.ContainsFunc(now, func(id string) bool { return d.regionOf[id] == "" })
	if d.goal == GoalRegion && !d.paired() && unreachable && len(now) > 0 && !leaves && QuorumRegion(now, d.locate) == "" {
		d.voters = slices.Clone(now)
	}
}

// replaceDead moves the vote of each dead node in d.voters, if that helps.
func (d *assignment) replaceDead() {
	for _, id := range d.voters {
		if !d.dead[id] || !slices.Contains(d.voters, id) { // a dead voter may have been dropped along with another
			continue
		}
		options := d.alternatives(id)
		// Keeping the dead voter is an option only if the running group can reach that configuration. The node must
		// vote already, because it cannot catch up to be promoted. And the plan must not add two voters, as in growing
		// from three to five. Without any alternative, the dead voter stays regardless.
		mayStay := slices.Contains(d.votingNow(), id) && len(d.voters) <= len(d.votingNow())+1
		if len(options) == 0 || mayStay {
			options = slices.Insert(options, 0, d.voters) // first, so that it wins a tie
		}
		d.choose(options)
	}
}

// choose sets d.voters to the first of the options with the highest merit.
func (d *assignment) choose(options [][]string) {
	best := slices.MaxFunc(options, func(a, b []string) int { return slices.Compare(d.merit(a), d.merit(b)) })
	for _, id := range best {
		if !slices.Contains(d.voters, id) {
			d.give(id)
		}
	}
	d.voters = best
}

// alternatives returns the sets of voters that can replace d.voters without the dead one, the preferred first.
func (d *assignment) alternatives(dead string) (options [][]string) {
	rest := without(d.voters, dead)
	unfit := func(id string) bool { return slices.Contains(d.voters, id) || !d.canTake(id) }
	// A swap within the dead node's region leaves every region its number of votes, so look no further.
	if id, ok := d.pick(d.regionOf[dead], unfit); ok {
		return [][]string{append(rest, id)}
	}
	if d.paired() { // writes would no longer reach both regions
		return nil
	}

	// Otherwise, swap it for a node of another region, or drop it and a second voter to go from five voters to three.
	for _, region := range slices.Concat([]string{d.home}, d.away) {
		if id, ok := d.pick(region, unfit); ok {
			options = append(options, append(slices.Clone(rest), id))
		}
	}
	if len(d.voters) == MaxVoters {
		for _, id := range slices.Backward(rest) {
			if d.dead[id] || d.up(id) { // a node that is merely down keeps its vote until its own delay has passed
				options = append(options, without(rest, id))
			}
		}
	}

	canLead := func(id string) bool { return d.up(id) && !slices.Contains(d.witness, d.regionOf[id]) }
	options = slices.DeleteFunc(options, func(voters []string) bool {
		return !slices.ContainsFunc(voters, canLead) || d.goal == GoalRegion && d.concentrates(voters)
	})
	slices.SortStableFunc(options, func(a, b []string) int { return slices.Compare(d.cost(a), d.cost(b)) })
	return options
}

// merit ranks a set of voters that would replace d.voters. Higher is better. The elements are, by priority:
//
//  1. whether the group has a quorum, and survives the failure of one more node;
//  2. whether no region gains a quorum of the votes;
//  3. how few regions there are whose loss would stop the group;
//  4. how many more nodes may fail.
//
// Nodes that are down but not dead count as up, because the choice stays when they return. Every option is safe without
// them too.
func (d *assignment) merit(voters []string) []int {
	t := d.tolerance(voters, func(id string) bool { return !d.dead[id] })
	if d.concentrates(voters) { // a second spare node would be lost again when the votes spread out
		t.Nodes = min(t.Nodes, 1)
	}
	return []int{min(t.Nodes, 1), one(!d.concentrates(voters)), -len(t.Fatal), t.Nodes}
}

// concentrates reports whether voters give a region a quorum that it does not have in d.voters.
func (d *assignment) concentrates(voters []string) bool {
	region := QuorumRegion(voters, d.locate)
	return region != "" && region != QuorumRegion(d.voters, d.locate)
}

// cost ranks sets of voters of equal merit; lower is better. It prefers, in this order: fewer promotions, more running
// voters in the home region, fewer new replicas to copy, and a set in which the leader keeps its vote.
func (d *assignment) cost(voters []string) []int {
	promoted := 0
	home := 0
	copied := 0
	for _, id := range voters {
		promoted += one(!slices.Contains(d.votingNow(), id))
		home += one(d.regionOf[id] == d.home && d.up(id))
		copied += one(!d.hasReplica(id))
	}
	leader := d.health.Leaders[d.name]
	if leader == "" && len(d.current.Leaders) > 0 {
		leader = d.current.Leaders[0]
	}
	return []int{promoted, -home, copied, one(!slices.Contains(voters, leader))}
}

// votingNow returns the nodes that vote in the running group.
func (d *assignment) votingNow() []string {
	if voters, known := d.health.Voters[d.name]; known {
		return voters
	}
	return d.current.Voters
}

// canTake reports whether a node may get a vote or a replica of the group.
func (d *assignment) canTake(id string) bool {
	copies := d.copies[id]
	if !d.hasReplica(id) {
		copies = append(slices.Clone(copies), d.name)
	}
	return d.up(id) && (d.health.Fits == nil || d.health.Fits(id, copies))
}

// give counts a vote or a replica that a node gets.
func (d *assignment) give(id string) {
	d.replicas[id]++
	if !d.hasReplica(id) {
		d.copies[id] = append(d.copies[id], d.name)
	}
}

// countReplicas counts the replicas of the current groups, for a change that keeps them all.
func (t *topology) countReplicas() {
	for _, g := range t.current {
		for _, id := range slices.Concat(g.Voters, g.Learners) {
			t.replicas[id]++
		}
	}
}

func (t *topology) locate(id string) string { return t.regionOf[id] }
func (t *topology) up(id string) bool       { return !t.dead[id] && !slices.Contains(t.health.Down, id) }

// QuorumRegion returns the region that has a quorum of the voters, or "".
func QuorumRegion(voters []string, regionOf func(node string) string) string {
	votes := map[string]int{}
	for _, id := range voters {
		region := regionOf(id)
		votes[region]++
		if votes[region] >= quorum(len(voters)) {
			return region
		}
	}
	return ""
}

func (t *topology) tolerance(voters []string, up func(id string) bool) Tolerance {
	return ToleranceOf(voters, up, t.locate)
}

func (t *topology) hasQuorum(voters []string) bool { return t.tolerance(voters, t.up).Nodes >= 0 }

// Tolerance describes the further failures that a group survives.
type Tolerance struct {
	// Nodes is how many more voters can fail. It is negative if the group has no quorum.
	Nodes int
	// Fatal lists the regions whose loss would leave less than a quorum, sorted.
	Fatal []string
}

// ToleranceOf returns the tolerance of a group with the given voters.
func ToleranceOf(voters []string, up func(node string) bool, regionOf func(node string) string) Tolerance {
	t := Tolerance{Nodes: -quorum(len(voters))}
	live := map[string]int{}
	for _, id := range voters {
		if up(id) {
			t.Nodes++
			live[regionOf(id)]++
		}
	}
	for region, n := range live {
		if n > t.Nodes {
			t.Fatal = append(t.Fatal, region)
		}
	}
	slices.Sort(t.Fatal)
	return t
}

// Below reports whether t fails to survive something that other survives.
func (t Tolerance) Below(other Tolerance) bool {
	if other.Nodes < 0 {
		return false
	}
	otherSurvives := func(region string) bool { return !slices.Contains(other.Fatal, region) }
	return t.Nodes < other.Nodes || slices.ContainsFunc(t.Fatal, otherSurvives)
}

func without(list []string, id string) []string {
	return slices.DeleteFunc(slices.Clone(list), func(s string) bool { return s == id })
}
