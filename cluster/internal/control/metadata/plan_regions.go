package metadata

import (
	"errors"
	"slices"
	"strings"

	"phonond/cluster/internal/placement"
	"phonond/fsm/system"
)

// AddRegion adds a region with its own group. No keys move. The region has no nodes yet, so the group starts on
// nodes of other regions; up lists the reachable nodes. A witness (vote-only) or removed region becomes an
// ordinary region again, and leads its own group.
func AddRegion(s *system.State, name string, up []string, mirrors HasMirror) error {
	r := s.Region(name)
	switch {
	case r != nil && !r.Removed:
		return reject("region %s already exists", name)
	case r == nil && len(s.Regions) >= placement.MaxRegions:
		return reject("there are already %d regions, which is the maximum", len(s.Regions))
	}
	s.Witnesses = without(s.Witnesses, name)
	if r != nil {
		r.Removed = false
		if name != DefaultOwner(s) { // the group that owns the keys without a rule stays in the primary region
			s.Group(name).Home = name
		}
		return plan(s, mirrors)
	}

	s.Regions = append(slices.Clone(s.Regions), system.Region{Name: name, Epoch: 1})
	s.Groups = append(slices.Clone(s.Groups), system.Group{Name: name, Home: name})
	if err := plan(s, mirrors); err != nil {
		return err
	}

	g := s.Group(name)
	var ready []string
	for _, node := range g.Voters {
		g.InitialVoters = append(g.InitialVoters, placement.ReplicaName(node, g.Numbers[node]))
		if slices.Contains(up, node) {
			ready = append(ready, node)
		}
	}
	if len(ready) <= len(g.Voters)/2 {
		return reject("a majority of the nodes that would store the new region's keys must be up: %s",
			strings.Join(g.Voters, ", "))
	}
	return nil
}

// RemoveRegion removes a region. Its nodes leave, and the groups that it led move to the nearest region.
func RemoveRegion(s *system.State, name string, mirrors HasMirror) error {
	if slices.Contains(s.Witnesses, name) {
		for _, n := range s.Nodes {
			if n.Region == name {
				return AdviseLeave("witness region "+name+" has the node "+n.ID, "it must leave first", n.ID, mirrors)
			}
		}
		s.Witnesses = without(s.Witnesses, name)
		return plan(s, mirrors)
	}
	if err := vacate(s, name); err != nil {
		return err
	}
	s.Nodes = slices.Clone(s.Nodes)
	for i := range s.Nodes {
		if s.Nodes[i].Region == name {
			s.Nodes[i].Leaving = true
		}
	}
	return plan(s, mirrors)
}

// MakeWitness makes a region a witness, which votes but leads no group. The region need not exist yet.
func MakeWitness(s *system.State, name string, mirrors HasMirror) error {
	if slices.Contains(s.Witnesses, name) {
		return reject("region %s is already a witness region", name)
	}
	if slices.Contains(s.Homes(), name) {
		if err := vacate(s, name); err != nil {
			return err
		}
	}
	s.Witnesses = append(slices.Clone(s.Witnesses), name)
	return plan(s, mirrors)
}

// vacate marks a region as removed and moves the groups that it led to the nearest other region.
func vacate(s *system.State, name string) error {
	homes := s.Homes()
	switch {
	case !slices.Contains(homes, name):
		return unknownRegion(s, name)
	case s.Group(placement.System).Home == name && len(homes) > 1:
		return reject("region %s is the primary region: choose another one first: phononctl region primary NAME", name)
	case len(homes) == 1:
		return reject("region %s is the only one that can store keys; add another first", name)

	}
	distance := placement.ByOrder(homes)
	others := without(homes, name)
	nearest := slices.MinFunc(others, func(a, b string) int { return distance(name, a) - distance(name, b) })
	s.Regions = slices.Clone(s.Regions)
	s.Groups = slices.Clone(s.Groups)
	s.Region(name).Removed = true
	for i := range s.Groups {
		if s.Groups[i].Home == name {
			s.Groups[i].Home = nearest
		}
	}
	return nil
}

// SetPrimary makes a region lead the system group and the group that stores keys by default ([DefaultOwner]),
// if there is one. Keys that a placement rule assigns to the latter move with it.
func SetPrimary(s *system.State, name string, mirrors HasMirror) error {
	first := s.Group(placement.System)
	switch {
	case slices.Contains(s.Witnesses, name):
		return reject("region %s is a witness region and cannot store keys: phononctl region add %s makes it an ordinary one",
			name, name)
	case !slices.Contains(s.Homes(), name):
		return unknownRegion(s, name)
	case first.Home == name:
		return reject("region %s is already the primary region", name)
	case !slices.ContainsFunc(s.Nodes, func(n system.Node) bool { return n.Region == name && !n.Leaving }):
		return reject("region %s has no node: start one there first", name)
	}

	s.Groups = slices.Clone(s.Groups)
	s.Group(placement.System).Home = name
	to := s.KeyPlacement()
	if s.Migration != nil { // keys without a rule must end up in the new primary region after the migration
		to = s.Migration.KeyPlacement
	}
	if owner := SoleOwner(to); owner != "" {
		s.Group(owner).Home = name
	}
	return plan(s, mirrors)
}

// DefaultOwner returns the group that owns all keys matching no placement rule, or "" if those keys are spread.
// Like the system group, it is led from the primary region.
func DefaultOwner(s *system.State) string { return SoleOwner(s.KeyPlacement()) }

// SoleOwner is [DefaultOwner] for any placement.
func SoleOwner(p system.KeyPlacement) string {
	owner := p.Slots[0].Region
	if slices.ContainsFunc(p.Slots, func(r system.Slots) bool { return r.Region != owner }) {
		return ""
	}
	return owner
}

// RegionVacant reports whether a region was removed and its group can own no keys.
func RegionVacant(s *system.State, name string) bool {
	r := s.Region(name)
	return r != nil && r.Removed && !ownsKeys(s, name)
}

// ownsKeys reports whether a group can own keys now or after the current migration.
func ownsKeys(s *system.State, name string) bool {
	owns := func(ranges []system.Slots) bool {
		return slices.ContainsFunc(ranges, func(o system.Slots) bool { return o.Region == name })
	}
	places := []system.KeyPlacement{s.KeyPlacement()}
	if s.Migration != nil {
		places = append(places, s.Migration.Destination())
	}
	return slices.ContainsFunc(places, func(p system.KeyPlacement) bool {
		byRule := slices.ContainsFunc(p.Rules, func(rule system.Rule) bool { return rule.Region == name })
		return byRule || owns(p.Slots) || owns(p.Spread)
	})
}

// SetSurvivalGoal changes the survival goal and replans the replicas.
func SetSurvivalGoal(s *system.State, goal string, mirrors HasMirror) error {
	g, err := placement.ParseGoal(strings.ToLower(goal))
	if err != nil {
		return reject("%v", err)
	}
	s.Goal = string(g)
	if err = planGoal(s, mirrors); errors.Is(err, placement.ErrImpossible) {
		return reject("%v", err) // use planGoal's bare error: plan would advise choosing the other survival goal
	}
	return err
}

// nodeRegions returns the regions that may contain nodes.
func nodeRegions(s *system.State) []string { return append(s.Homes(), s.Witnesses...) }

func unknownRegion(s *system.State, name string) error {
	return reject("there is no region %q; the regions are %s", name, strings.Join(nodeRegions(s), ", "))
}

func without(list []string, name string) []string {
	return slices.DeleteFunc(slices.Clone(list), func(s string) bool { return s == name })
}
