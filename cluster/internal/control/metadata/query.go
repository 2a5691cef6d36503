package metadata

import (
	"slices"
	"strconv"
	"strings"

	"phonond/cluster/config"
	"phonond/cluster/internal/placement"
	"phonond/cluster/status"
	"phonond/fsm/system"
)

// These settings, while not empty, pause membership changes and key migration respectively.
const (
	MembersPaused   = "members-paused"
	MigrationPaused = "moves-paused"
)

// MigrationRate is the setting that limits key migrations, in bytes per second.
const MigrationRate = "moves-rate"

// MigrationRateLimit returns the value of [MigrationRate], or 0 if there is no limit.
func MigrationRateLimit(s *system.State) int64 {
	rate, _ := strconv.ParseInt(s.Settings[MigrationRate], 10, 64)
	return rate
}

// These settings, while not empty, record a restore into an empty cluster and an in-place restore. Package backup
// defines their values. During the first, every node rejects data commands.
const (
	RestoreSetting        = "restore"
	InPlaceRestoreSetting = "restore-in-place"
)

// Restoring reports whether settings record a restore of either kind.
func Restoring(settings map[string]string) bool {
	return settings[RestoreSetting] != "" || settings[InPlaceRestoreSetting] != ""
}

// Reason returns the text of err for operators, without the prefix of [ErrRejected].
func Reason(err error) string { return strings.TrimPrefix(err.Error(), ErrRejected.Error()+": ") }

// ReplicaNames returns the names of the replicas assigned to a group.
func ReplicaNames(g *system.Group) (voters, learners []string) {
	for _, node := range g.Voters {
		voters = append(voters, placement.ReplicaName(node, g.Numbers[node]))
	}
	for _, node := range g.Learners {
		learners = append(learners, placement.ReplicaName(node, g.Numbers[node]))
	}
	return voters, learners
}

// MembersMatch reports whether a group's Raft configuration matches its assignment in s.
func MembersMatch(s *system.State, group string, members []status.Member) bool {
	spec := s.Group(group)
	if spec == nil {
		return true
	}
	voters, learners := ReplicaNames(spec)
	for _, m := range members {
		// A voter must be planned as a voter only, and a learner as a learner only.
		if m.Voter != slices.Contains(voters, m.Name) || m.Voter == slices.Contains(learners, m.Name) {
			return false
		}
	}
	return len(members) == len(voters)+len(learners)
}

// DefaultPlacement returns the placement of keys that match no rule.
func DefaultPlacement(s *system.State) config.Placement {
	if DefaultOwner(s) == "" {
		return config.PlacementSpread
	}
	return config.PlacementPrimary
}

// PlacementRules returns the cluster's placement rules. Each names a group or [placement.Everywhere].
func PlacementRules(s *system.State) (rules config.Rules) {
	for _, r := range s.Rules {
		rules = append(rules, config.Rule(r))
	}
	for _, prefix := range s.Everywhere {
		rules = append(rules, config.Rule{Prefix: prefix, Region: placement.Everywhere})
	}
	return rules
}

// Regions returns the names of the regions' groups.
func (s *State) Regions() []string { return s.Load().RegionNames() }

// LeaderCandidates returns the nodes to query for a group's leader. It includes leaving nodes, which may lead
// until their replicas have moved.
func (s *State) LeaderCandidates(name string) []string {
	now := s.Load()
	g := now.Group(name)
	if g == nil {
		return nil
	}
	list := g.Replicas()
	for _, node := range now.Nodes {
		if node.Leaving && !slices.Contains(list, node.ID) {
			list = append(list, node.ID)
		}
	}
	return list
}

// Voters returns the nodes that are planned to vote in a group.
func (s *State) Voters(group string) []string {
	if g := s.Load().Group(group); g != nil {
		return g.Voters
	}
	return nil
}

// Generation returns a group's recovery generation.
func (s *State) Generation(group string) uint64 {
	if g := s.Load().Group(group); g != nil {
		return g.RecoveryGen
	}
	return 0
}

// Migrations returns the numbers of the last migration that has begun, and of the last that has finished.
func (s *State) Migrations() (begun, finished uint64) {
	now := s.Load()
	if now.Migration != nil {
		return now.LastMigration, now.LastMigration - 1
	}
	return now.LastMigration, now.LastMigration
}
