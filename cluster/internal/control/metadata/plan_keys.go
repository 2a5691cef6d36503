package metadata

import (
	"slices"
	"strings"

	"phonond/cluster/config"
	"phonond/cluster/internal/placement"
	"phonond/fsm/system"
)

// Placement targets other than a region name.
const (
	Spread  = "spread"  // keys are spread across all regions, by slot
	Default = "default" // keys are placed like those that match no rule
)

// Home is the placement keyword that undoes [placement.Everywhere]: only the keys' own region serves reads.
const Home = "home"

// IsReservedName reports whether word is a keyword of phononctl place, and so cannot name a new region.
func IsReservedName(word string) bool {
	return slices.Contains([]string{Spread, Default, placement.Everywhere, Home}, strings.ToLower(word))
}

// SetReadScope sets where the keys with a prefix are read: [placement.Everywhere] or [Home].
func SetReadScope(s *system.State, prefix, where string) error {
	is := slices.Contains(s.Everywhere, prefix)
	wanted := where == placement.Everywhere
	switch {
	case prefix == "":
		return reject("an empty prefix matches every key: give the prefix of the keys to read in every region")
	case is && wanted:
		return reject("the keys that begin with %q are already read in every region", prefix)
	case !is && !wanted:
		return reject("the keys that begin with %q are not read in every region", prefix)
	case is:
		s.Everywhere = without(s.Everywhere, prefix)
		return nil
	case len(s.Everywhere) >= placement.MaxRules:
		return reject("%d prefixes are already read in every region, which is the maximum", len(s.Everywhere))
	}
	s.Everywhere = slices.Sorted(slices.Values(append(slices.Clone(s.Everywhere), prefix)))
	return nil
}

// errMigrating rejects a placement change while keys are migrating. It is checked first, because other errors
// would refer to the old rules while operators already see the new ones.
var errMigrating = reject("keys are already being moved: phononctl place --list shows the progress, and phononctl place --cancel moves them back")

// PlacePrefix changes the placement of the keys with a prefix, and starts migrating them. where is a region,
// Spread or Default. Default also stops reading the prefix everywhere.
func PlacePrefix(s *system.State, prefix, where string, mirrors HasMirror) error {
	to := clonePlacement(s)
	i := slices.IndexFunc(to.Rules, func(r system.Rule) bool { return r.Prefix == prefix })
	switch {
	case prefix == "":
		return reject("an empty prefix matches every key: use phononctl place --default to place the keys without a rule")
	case where == Default && i < 0 && slices.Contains(s.Everywhere, prefix):
		return SetReadScope(s, prefix, Home)
	case where == Default && i < 0 && s.Migration != nil:
		return errMigrating
	case where == Default && i < 0:
		return reject("there is no placement rule for %q; phononctl place --list shows the rules", prefix)
	case i < 0 && len(to.Rules) >= placement.MaxRules:
		return reject("there are already %d rules, which is the maximum", len(to.Rules))
	case i >= 0:
		to.Rules = slices.Delete(to.Rules, i, i+1)
	}

	rule := system.Rule{Prefix: prefix}
	switch where {
	case Default:
		s.Everywhere = without(s.Everywhere, prefix)
		return startMigration(s, to)
	case Spread:
		to.Spread = spreadSlots(s) // recompute the slot ranges, to include regions added since keys were last spread
	default:
		var err error
		rule.Region, err = groupAt(s, where, mirrors)
		if err != nil {
			return err
		}
	}
	to.Rules = append(to.Rules, rule)
	return startMigration(s, to)
}

// PlaceDefault changes the placement of keys that match no rule, and starts migrating them.
func PlaceDefault(s *system.State, where config.Placement, mirrors HasMirror) error {
	if s.Migration != nil {
		return errMigrating
	}
	to := clonePlacement(s)
	if where == config.PlacementSpread {
		to.Slots = spreadSlots(s)
		return startMigration(s, to)
	}
	if DefaultOwner(s) != "" {
		return reject("keys without a placement rule are already in the primary region")
	}
	owner, err := groupAt(s, s.Group(placement.System).Home, mirrors)
	if err != nil {
		return err
	}
	to.Slots = []system.Slots{{First: 0, Last: placement.SlotCount - 1, Region: owner}}
	return startMigration(s, to)
}

func clonePlacement(s *system.State) system.KeyPlacement {
	to := s.KeyPlacement()
	to.Rules = slices.Clone(to.Rules)
	return to
}

// startMigration starts a migration to the given placement.
func startMigration(s *system.State, to system.KeyPlacement) error {
	if s.Migration != nil {
		return errMigrating
	}
	// A rule without a region spreads its keys over the slot ranges in to.Spread, which nothing else uses.
	if !slices.ContainsFunc(to.Rules, func(r system.Rule) bool { return r.Region == "" }) {
		to.Spread = nil
	}
	from := s.KeyPlacement()
	byPrefix := func(a, b system.Rule) int { return strings.Compare(a.Prefix, b.Prefix) }
	slices.SortFunc(to.Rules, byPrefix)
	sameSlots := slices.Equal(from.Slots, to.Slots) && slices.Equal(from.Spread, to.Spread)
	sameRules := slices.Equal(slices.SortedFunc(slices.Values(from.Rules), byPrefix), to.Rules)
	if sameSlots && sameRules {
		return reject("these keys are already in that region")
	}
	s.StartMigration(to, nil)
	return nil
}

// CancelMigration starts rolling back the current migration, unless a rollback is already in progress. It also
// lifts a pause, which would block the rollback.
func CancelMigration(s *system.State, mirrors HasMirror) error {
	if s.Migration == nil {
		return reject("no keys are being moved: phononctl place --list shows the current placement. To undo a finished migration, place the keys again")
	}
	if s.Settings[MigrationPaused] != "" {
		s.Settings[MigrationPaused] = ""
	}
	if s.Migration.Rollback != nil {
		return nil
	}
	s.StartMigration(s.KeyPlacement(), &system.Rollback{Step: system.RollbackHalt, Abandoned: s.Migration.KeyPlacement})
	owner := s.Group(DefaultOwner(s))
	primary := s.Group(placement.System).Home
	if owner == nil || owner.Home == primary {
		return nil
	}
	owner.Home = primary // the primary region changed during the migration
	return plan(s, mirrors)
}

// spreadSlots divides the hash slots among the groups that are still led from the region they are named after.
func spreadSlots(s *system.State) []system.Slots {
	var groups []string
	for _, region := range s.Homes() {
		if s.Group(region).Home == region {
			groups = append(groups, region)
		}
	}
	return SlotRanges(groups)
}

// SlotRanges divides the slots evenly among groups.
func SlotRanges(groups []string) (ranges []system.Slots) {
	for _, r := range placement.Slots(groups) {
		ranges = append(ranges, system.Slots(r))
	}
	return ranges
}

// groupAt returns a data group whose home (leader's region) is region. It prefers the group that stores keys by
// default, so that commands can combine the keys. If there is none, as after a change of the primary region, it
// moves a group without keys there.
func groupAt(s *system.State, region string, mirrors HasMirror) (string, error) {
	switch {
	case slices.Contains(s.Witnesses, region):
		return "", reject("region %s is a witness region and cannot store keys", region)
	case !slices.Contains(s.Homes(), region):
		return "", unknownRegion(s, region)
	case DefaultOwner(s) != "" && s.Group(DefaultOwner(s)).Home == region:
		return DefaultOwner(s), nil
	case s.Group(region).Home == region:
		return region, nil
	}

	for _, g := range s.Groups {
		if g.Name != placement.System && g.Home == region {
			return g.Name, nil
		}
	}
	for i, g := range s.Groups {
		if g.Name == placement.System || ownsKeys(s, g.Name) {
			continue
		}
		s.Groups = slices.Clone(s.Groups)
		s.Groups[i].Home = region
		return g.Name, plan(s, mirrors)
	}
	return "", noFreeGroup(s, region)
}

// noFreeGroup rejects placing keys in a region without a group. If another region has two, it advises merging them.
func noFreeGroup(s *system.State, region string) error {
	owner := DefaultOwner(s)
	for _, r := range s.Rules {
		if owner == "" || r.Region == "" || r.Region == owner {
			continue
		}
		if home := s.Group(owner).Home; s.Group(r.Region).Home == home {
			return reject("region %s has no Raft group, and none is free to move there. Region %s has two: phononctl place %q %s merges their keys and frees one",
				region, home, r.Prefix, home)
		}
	}
	return reject("region %s has no Raft group, and none is free to move there; free one by moving its keys to another region",
		region)
}
