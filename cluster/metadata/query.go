package metadata

import (
	"slices"
	"strings"

	"phonond/cluster/placement"
	"phonond/fsm/system"
)

// The settings of the system group that stop changes while they are not empty: all changes of the groups' members, and the moves
// of keys.
const (
	MembersPaused = "members-paused"
	MovesPaused   = "moves-paused"
)

// Reason returns the text of a refusal for people.
func Reason(err error) string { return strings.TrimPrefix(err.Error(), ErrRefused.Error()+": ") }

// Names returns the names of the replicas that a group should have.
func Names(g *system.Group) (voters, learners []string) {
	for _, node := range g.Voters {
		voters = append(voters, placement.ReplicaName(node, g.Numbers[node]))
	}
	for _, node := range g.Learners {
		learners = append(learners, placement.ReplicaName(node, g.Numbers[node]))
	}
	return voters, learners
}

// Placed reports whether these members of a group are those that a state wants.
func Placed(s *system.State, group string, members []placement.Member) bool {
	spec := s.Group(group)
	if s.Features < system.FeatureMembers || spec == nil {
		return true
	}
	voters, learners := Names(spec)
	for _, m := range members {
		if m.Voter != slices.Contains(voters, m.Name) || m.Voter == slices.Contains(learners, m.Name) {
			return false
		}
	}
	return len(members) == len(voters)+len(learners)
}

// DefaultPlacement returns where the cluster keeps keys that no placement rule matches.
func DefaultPlacement(s *system.State) placement.Default {
	if CommonOwner(s) == "" {
		return placement.DefaultSpread
	}
	return placement.DefaultPrimary
}

// Rules returns the placement rules of the cluster, which name groups, or [placement.Everywhere].
func Rules(s *system.State) (rules []placement.Rule) {
	for _, r := range s.Rules {
		rules = append(rules, placement.Rule(r))
	}
	for _, prefix := range s.Everywhere {
		rules = append(rules, placement.Rule{Prefix: prefix, Region: placement.Everywhere})
	}
	return rules
}
