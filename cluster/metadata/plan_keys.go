package metadata

import (
	"slices"
	"strings"

	"phonond/cluster/placement"
	"phonond/fsm/system"
)

// Where keys live, besides the names of regions.
const (
	Spread  = "spread"  // in all regions, each by its slot
	Default = "default" // where the keys without a rule live
)

// Home is the opposite of [placement.Everywhere]: the keys are only read in the region in which they live.
const Home = "home"

// Reserved reports whether a word cannot be the name of a new region, because phononctl place has another use for it.
func Reserved(word string) bool {
	return slices.Contains([]string{Spread, Default, placement.Everywhere, Home}, strings.ToLower(word))
}

// ReadIn changes whether the keys with a prefix are read in every region. where is [placement.Everywhere] or [Home].
func ReadIn(s *system.State, prefix, where string) error {
	is, wanted := slices.Contains(s.Everywhere, prefix), where == placement.Everywhere
	switch {
	case prefix == "":
		return refuse("an empty prefix would take every key: write the beginning of those that are read in every region")
	case is && wanted:
		return refuse("the keys that begin with %q are read in every region already", prefix)
	case !is && !wanted:
		return refuse("the keys that begin with %q are not read in every region", prefix)
	case is:
		s.Everywhere = without(s.Everywhere, prefix)
		return nil
	case len(s.Everywhere) >= placement.MaxRules:
		return refuse("there are %d prefixes whose keys are read in every region, which is the highest number", len(s.Everywhere))
	}
	s.Everywhere = slices.Sorted(slices.Values(append(slices.Clone(s.Everywhere), prefix)))
	return nil
}

// errMoving refuses a change before the present rules are looked at: the operator sees those that hold after the move.
var errMoving = refuse("keys are being moved already: phononctl place --list says how far they are, and phononctl place --cancel moves them back")

// Place changes where the keys with a prefix live, and begins the move of those that there are. where is a region, Spread
// or Default, which also ends reads in every region.
func Place(s *system.State, prefix, where string, mirrors Mirrors) error {
	to := clonePlaces(s)
	i := slices.IndexFunc(to.Rules, func(r system.Rule) bool { return r.Prefix == prefix })
	switch {
	case prefix == "":
		return refuse("an empty prefix would take every key: phononctl place --default says where the keys without a rule live")
	case where == Default && i < 0 && slices.Contains(s.Everywhere, prefix):
		return ReadIn(s, prefix, Home)
	case where == Default && i < 0 && s.Migration != nil:
		return errMoving
	case where == Default && i < 0:
		return refuse("there is no rule for %q", prefix)
	case i < 0 && len(to.Rules) >= placement.MaxRules:
		return refuse("there are %d rules, which is the highest number", len(to.Rules))
	case i >= 0:
		to.Rules = slices.Delete(to.Rules, i, i+1)
	}
	rule := system.Rule{Prefix: prefix}
	switch where {
	case Default:
		s.Everywhere = without(s.Everywhere, prefix)
		return begin(s, to)
	case Spread:
		to.Spread = deal(s) // also over regions that were added since
	default:
		var err error
		if rule.Region, err = groupAt(s, where, mirrors); err != nil {
			return err
		}
	}
	to.Rules = append(to.Rules, rule)
	return begin(s, to)
}

// PlaceDefault changes where the keys without a rule live, and begins their move.
func PlaceDefault(s *system.State, where placement.Default, mirrors Mirrors) error {
	if s.Migration != nil {
		return errMoving
	}
	to := clonePlaces(s)
	if where == placement.DefaultSpread {
		to.Slots = deal(s)
		return begin(s, to)
	}
	if CommonOwner(s) != "" {
		return refuse("the keys without a rule live in the primary region already")
	}
	owner, err := groupAt(s, s.Group(placement.System).Home, mirrors)
	if err != nil {
		return err
	}
	to.Slots = []system.Slots{{First: 0, Last: placement.SlotCount - 1, Region: owner}}
	return begin(s, to)
}

func clonePlaces(s *system.State) system.KeyPlacement {
	to := s.KeyPlacement()
	to.Rules = slices.Clone(to.Rules)
	return to
}

// begin begins a move.
func begin(s *system.State, to system.KeyPlacement) error {
	if s.Migration != nil {
		return errMoving
	}
	if !slices.ContainsFunc(to.Rules, func(r system.Rule) bool { return r.Region == "" }) {
		to.Spread = nil
	}
	from := s.KeyPlacement()
	byPrefix := func(a, b system.Rule) int { return strings.Compare(a.Prefix, b.Prefix) }
	slices.SortFunc(to.Rules, byPrefix)
	if slices.Equal(from.Slots, to.Slots) && slices.Equal(from.Spread, to.Spread) && slices.Equal(slices.SortedFunc(slices.Values(from.Rules), byPrefix), to.Rules) {
		return refuse("these keys live there already")
	}
	s.StartMigration(to, nil)
	return nil
}

// CancelMove begins the rollback of the present move, unless that has begun. It also ends a pause, which would hold up the rollback.
func CancelMove(s *system.State, mirrors Mirrors) error {
	if s.Migration == nil {
		return refuse("no keys are being moved: phononctl place --list says where they live. To undo a move that has ended, place the keys again")
	}
	if s.Settings[MovesPaused] != "" {
		s.Settings[MovesPaused] = ""
	}
	if s.Migration.Rollback != nil {
		return nil
	}
	s.StartMigration(s.KeyPlacement(), &system.Rollback{Step: system.RollbackHalt, Abandoned: s.Migration.KeyPlacement})
	owner, primary := s.Group(CommonOwner(s)), s.Group(placement.System).Home
	if owner == nil || owner.Home == primary {
		return nil
	}
	owner.Home = primary // the primary region has changed during the move
	return plan(s, mirrors)
}

// deal spreads the slots over the groups in which keys can be at home.
func deal(s *system.State) (ranges []system.Slots) {
	var groups []string
	for _, region := range s.Homes() {
		if s.Group(region).Home == region {
			groups = append(groups, region)
		}
	}
	for _, r := range placement.Slots(groups) {
		ranges = append(ranges, system.Slots(r))
	}
	return ranges
}

// groupAt returns the group whose home a region is. If there are several, it is the one with the keys without a rule, so that
// commands can use them together. After the primary region has changed, there may be none: then a group without keys moves
// there.
func groupAt(s *system.State, region string, mirrors Mirrors) (string, error) {
	switch {
	case slices.Contains(s.Witnesses, region):
		return "", refuse("region %s is a witness region, where no key can be at home", region)
	case !slices.Contains(s.Homes(), region):
		return "", unknownRegion(s, region)
	case CommonOwner(s) != "" && s.Group(CommonOwner(s)).Home == region:
		return CommonOwner(s), nil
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
	for _, r := range s.Rules { // a region with two groups has one too many
		if owner := CommonOwner(s); r.Region != "" && r.Region != owner && owner != "" && s.Group(r.Region).Home == s.Group(owner).Home {
			return "", refuse("all groups have keys, and none is at home in region %s. Region %s has two: phononctl place %q %s brings their keys together, and frees one",
				region, s.Group(owner).Home, r.Prefix, s.Group(owner).Home)
		}
	}
	return "", refuse("all groups have keys, and none is at home in region %s: bring the keys of two regions together before", region)
}
