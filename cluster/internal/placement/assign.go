package placement

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// topology holds the validated input of a plan, and counts the replicas placed so far.
type topology struct {
	goal     Goal
	nodes    []Node              // all nodes, sorted by ID
	regions  []string            // regions with a group, in the given order
	witness  []string            // witness regions, sorted
	mirror   map[string]bool     // by region: whether it has a mirror
	at       map[string][]string // by region: the ids of its nodes, sorted
	regionOf map[string]string   // each node's region, by node ID
	dead     map[string]bool     // by node ID
	distance Distance
	replicas map[string]int // by node ID: number of replicas placed on the node
	leads    map[string]int // by node ID: number of groups that prefer the node as leader
	current  []Group        // the groups of an existing cluster, nil for a new one
	health   Health
	copies   map[string][]string // by node ID: the groups of which a repair gives the node a new replica
}

func newTopology(nodes []Node, regions []string, goal Goal) (*topology, error) {
	if _, err := ParseGoal(string(goal)); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrInput, err)
	}
	switch {
	case len(nodes) == 0:
		return nil, fmt.Errorf("%w: no nodes", ErrInput)
	case len(nodes) > MaxNodes:
		return nil, fmt.Errorf("%w: %d nodes, at most %d are supported", ErrInput, len(nodes), MaxNodes)
	case len(regions) == 0:
		return nil, fmt.Errorf("%w: no regions", ErrInput)
	case len(regions) > MaxRegions:
		return nil, fmt.Errorf("%w: %d regions, at most %d are supported", ErrInput, len(regions), MaxRegions)
	}
	for i, r := range regions {
		switch {
		case r == "" || r == System:
			return nil, fmt.Errorf("%w: a region cannot be named %q", ErrInput, r)
		case slices.Contains(regions[:i], r):
			return nil, fmt.Errorf("%w: region %s is listed twice", ErrInput, r)
		}
	}

	t := &topology{
		goal:     goal,
		regions:  regions,
		distance: ByOrder(regions),
		nodes:    byID(nodes),
		mirror:   map[string]bool{},
		at:       map[string][]string{},
		regionOf: map[string]string{},
		replicas: map[string]int{},
		leads:    map[string]int{},
		dead:     map[string]bool{},
		copies:   map[string][]string{},
	}
	for _, n := range t.nodes {
		_, twice := t.regionOf[n.ID]
		switch listed := slices.Contains(regions, n.Region); {
		case n.ID == "":
			return nil, fmt.Errorf("%w: a node in region %s has no id", ErrInput, n.Region)
		case twice:
			return nil, fmt.Errorf("%w: node %s is listed twice", ErrInput, n.ID)
		case n.Witness && listed:
			return nil, fmt.Errorf("%w: node %s is a witness, but its region %s has a group", ErrInput, n.ID, n.Region)
		case !n.Witness && !listed:
			return nil, fmt.Errorf("%w: node %s is in region %q, which is not listed", ErrInput, n.ID, n.Region)
		case n.Witness && !slices.Contains(t.witness, n.Region):
			t.witness = append(t.witness, n.Region)
		}
		t.regionOf[n.ID] = n.Region
		t.dead[n.ID] = n.Dead
		t.at[n.Region] = append(t.at[n.Region], n.ID)
		t.mirror[n.Region] = t.mirror[n.Region] || n.Mirror
	}
	slices.Sort(t.witness)
	return t, nil
}

// canLoseRegion returns an error if the nodes cannot meet GoalRegion, which needs two voters in each of two regions, or
// five voters with at most two per region. The error names the nearest layout that can.
func (t *topology) canLoseRegion() error {
	missing := MaxVoters - t.spread(2)
	if missing <= 0 || t.paired() {
		return nil
	}
	var have, small []string
	for _, r := range slices.Concat(t.regions, t.witness) {
		have = append(have, fmt.Sprintf("%s %d", r, len(t.at[r])))
		if len(t.at[r]) == 1 {
			small = append(small, "1 in "+r)
		}
	}
	var add []string
	switch regions := t.spread(1); {
	case regions > 2:
		add = small[:missing]
	case regions == 1:
		add = append(small, "2 in a second region")
	case len(t.witness) > 0:
		add = append(small, "1 in a third region")
	default:
		add = small
	}
	return fmt.Errorf("%w: surviving the loss of a region needs 2 + 2 nodes, or 2 + 2 + 1 with a third region or a witness, "+
		"but the cluster has %s; add %s", ErrImpossible, strings.Join(have, ", "), strings.Join(add, " and "))
}

// paired reports whether each group gets [PairedVoters].
func (t *topology) paired() bool {
	return t.goal == GoalRegion && t.spread(1) == 2 && t.spread(2) == PairedVoters && len(t.witness) == 0
}

// spread returns how many voters a group can have if no region may hold more than limit of them.
func (t *topology) spread(limit int) int {
	n := 0
	for _, ids := range t.at {
		n += min(len(ids), limit)
	}
	return n
}

// away returns the regions other than the given one: the nearest first, and witness (vote-only) regions last.
// Regions at the same distance keep the given order.
func (t *topology) away(home string) []string {
	near := slices.DeleteFunc(slices.Clone(t.regions), func(r string) bool { return r == home })
	byDistance := func(a, b string) int { return cmp.Compare(t.distance(home, a), t.distance(home, b)) }
	slices.SortStableFunc(near, byDistance)
	return append(near, t.witness...)
}

// voterCount returns the number of voters for n nodes: the largest odd number up to [MaxVoters], except that
// two nodes get two voters (see [Plan]).
func voterCount(n int) int {
	switch {
	case n >= MaxVoters:
		return MaxVoters
	case n >= 3:
		return 3
	}
	return n
}

// system places the system group.
func (t *topology) system() Group {
	want := voterCount(len(t.nodes))
	for n := want; n >= 3; n -= 2 { // prefer three voters across regions to five with a quorum in one region
		if t.spread(n/2) >= n {
			want = n
			break
		}
	}
	if t.paired() {
		want = PairedVoters
	}

	// Start with a limit per region that is just below a quorum, and raise it only if that yields too few voters. If
	// one region must hold a quorum, let it be the first region, in which the leader should run.
	d := t.newAssignment(System, t.regions[0])
	for limit := want / 2; len(d.voters) < want; limit++ {
		d.fromHome(limit, want)
		d.fromAway(limit, want)
	}
	d.avoidDead()

	g := d.group()
	for _, n := range t.nodes {
		if !slices.Contains(g.Voters, n.ID) {
			g.Learners = append(g.Learners, n.ID)
		}
	}
	return g
}

// region places the group named after a region.
func (t *topology) region(name string) Group {
	d := t.newAssignment(name, name)
	if t.goal == GoalRegion {
		d.fromHome(2, MaxVoters)
		d.fromAway(2, MaxVoters)
	} else {
		if n := len(t.at[d.home]); n > 0 {
			d.fromHome(voterCount(n), MaxVoters)
		}
		d.fromAway(MaxNodes, 3)
	}
	planned := d.voters
	d.avoidDead()

	// Two kinds of nodes have a replica even without a vote, so that nothing needs to be copied if they get one later:
	// a live node that avoidDead has dropped to keep the number of voters odd, and a node that has a replica and is
	// down or dead.
	keep := slices.DeleteFunc(slices.Clone(planned), func(id string) bool { return t.dead[id] })
	for _, id := range slices.Concat(d.current.Voters, d.current.Learners) {
		if _, stays := t.regionOf[id]; stays && !t.up(id) {
			keep = append(keep, id)
		}
	}

	g := d.group()
	g.Learners = d.learners(keep)
	return g
}

// assignment chooses the replicas of one group.
type assignment struct {
	*topology
	home    string
	away    []string
	voters  []string
	taken   map[string]int // by region: number of replicas chosen there so far
	name    string
	current Group // the group's current placement; empty for a new group
}

// newAssignment starts placing a group. home, the leader's region, is used only if the group is new.
func (t *topology) newAssignment(name, home string) *assignment {
	d := &assignment{topology: t, name: name, home: home, taken: map[string]int{}}
	for _, g := range t.current {
		if g.Name == name {
			d.current = g
			d.home = g.Home
		}
	}
	d.away = t.away(d.home)
	return d
}

// hasReplica reports whether a node is currently a voter or a learner of the group.
func (d *assignment) hasReplica(id string) bool {
	return slices.Contains(d.current.Voters, id) || slices.Contains(d.current.Learners, id)
}

// claim ranks a node as a candidate for a vote; higher is better. The first condition in the list that holds decides.
// Current voters come before learners, and those before nodes without a replica, so that little has to change. The
// exception is a learner that was dead and has just returned: it comes before a voter that is down.
func (d *assignment) claim(id string) int {
	up := !slices.Contains(d.health.Down, id)
	voter := slices.Contains(d.current.Voters, id)
	learner := slices.Contains(d.current.Learners, id)
	inOrder := []bool{
		voter && up,
		learner && slices.Contains(d.health.Returned, id),
		voter,
		learner && up,
		learner,
		up,
		true,
	}
	return -slices.Index(inOrder, true)
}

// pick returns the best node in region that skip does not exclude, or false if there is none. It prefers nodes that are
// not dead, then those with the best claim, then the node with the fewest replicas so far, then the lowest ID.
func (d *assignment) pick(region string, skip func(id string) bool) (string, bool) {
	left := slices.DeleteFunc(slices.Clone(d.at[region]), skip)
	if len(left) == 0 {
		return "", false
	}
	return slices.MinFunc(left, func(a, b string) int {
		return cmp.Or(one(d.dead[a])-one(d.dead[b]), d.claim(b)-d.claim(a), d.replicas[a]-d.replicas[b])
	}), true
}

// take picks another voter in region, and counts it. It returns false if no node is left.
func (d *assignment) take(region string) (string, bool) {
	id, ok := d.pick(region, func(id string) bool { return slices.Contains(d.voters, id) })
	if ok {
		d.replicas[id]++
		d.taken[region]++
	}
	return id, ok
}

// fromHome adds voters from the leader's region, up to limit there and up to want in the whole group.
func (d *assignment) fromHome(limit, want int) {
	for d.taken[d.home] < limit && len(d.voters) < want {
		id, ok := d.take(d.home)
		if !ok {
			return
		}
		d.voters = append(d.voters, id)
	}
}

// fromAway adds voters from the other regions round-robin, up to limit per region and up to want in the whole
// group.
func (d *assignment) fromAway(limit, want int) {
	for round := 1; round <= limit; round++ {
		found := false
		for _, r := range d.away {
			if len(d.voters) >= want {
				return
			}
			if d.taken[r] >= round {
				found = true
				continue
			}
			if id, ok := d.take(r); ok {
				d.voters = append(d.voters, id)
				found = true
			}
		}
		if !found {
			return
		}
	}
}

// learners chooses the learners, starting with the nodes in keep that do not vote. The home region gets up to
// [MaxVoters] replicas, voters included. Every other region gets at least one replica, or two if it has a mirror.
// Replicas on dead nodes do not count.
func (d *assignment) learners(keep []string) []string {
	return d.fill(keep, func(region string) int {
		switch {
		case region == d.home:
			return MaxVoters
		case d.mirror[region]:
			return mirrorReplicas
		}
		return 1
	})
}

// fill returns the nodes in keep that do not vote, and as many further learners as give each region the wanted
// number of replicas, if it has the nodes.
func (d *assignment) fill(keep []string, wanted func(region string) int) []string {
	chosen := slices.Clone(d.voters)
	for _, id := range keep {
		if !slices.Contains(chosen, id) {
			chosen = append(chosen, id)
		}
	}
	clear(d.taken)
	for _, id := range chosen {
		d.taken[d.regionOf[id]] += one(!d.dead[id])
	}

	unfit := func(id string) bool { return slices.Contains(chosen, id) || !d.canTake(id) }
	for _, region := range slices.Concat([]string{d.home}, d.regions) {
		for d.taken[region] < wanted(region) {
			id, ok := d.pick(region, unfit)
			if !ok {
				break
			}
			chosen = append(chosen, id)
			d.taken[region]++
			d.give(id)
		}
	}

	learners := chosen[len(d.voters):]
	slices.Sort(learners)
	return learners
}

// group returns the finished group. Preferred leaders are ordered by distance from home, then by how few other
// groups prefer the node.
func (d *assignment) group() Group {
	// The region's rank by distance; -1 for the leader's own region.
	rank := func(id string) int { return slices.Index(d.away, d.regionOf[id]) }
	leaders := slices.DeleteFunc(slices.Clone(d.voters), func(id string) bool {
		return slices.Contains(d.witness, d.regionOf[id])
	})
	slices.SortFunc(leaders, func(a, b string) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(d.leads[a], d.leads[b]), cmp.Compare(a, b))
	})
	if len(leaders) > 0 {
		d.leads[leaders[0]]++
	}
	return Group{Name: d.name, Home: d.home, Voters: d.voters, Leaders: leaders}
}
