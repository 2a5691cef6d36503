package system

import (
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"unicode/utf8"
)

// slots is the number of slots. The ranges of the regions cover all of them.
const slots = 16384

const (
	// maxEpoch is the highest epoch of the state, so that the number cannot overflow.
	maxEpoch = 1<<63 - 1
	// maxRegionEpoch is the highest epoch of a region, which has 16 bits in fencing tokens.
	maxRegionEpoch = 1<<16 - 1
)

// validate checks that the parts of a state are consistent, so that the code that uses a state need
// not check it.
func (s *State) validate() error {
	if id, err := hex.DecodeString(s.ID); err != nil || len(id) != 16 {
		return fmt.Errorf("cluster id %q is not 32 hex digits", s.ID)
	}
	if s.Features < 1 {
		return fmt.Errorf("feature level %d is invalid", s.Features)
	}
	if s.Goal != "node" && s.Goal != "region" {
		return fmt.Errorf("survival goal %q is unknown", s.Goal)
	}
	if s.Epoch > maxEpoch {
		return fmt.Errorf("epoch %d is invalid", s.Epoch)
	}
	for _, r := range s.Regions {
		if r.Epoch < 1 || r.Epoch > maxRegionEpoch {
			return fmt.Errorf("region %q has the invalid epoch %d", r.Name, r.Epoch)
		}
	}
	if s.Spread != nil && s.Features < FeatureSpread {
		return fmt.Errorf("rules spread keys at feature level %d, which does not support it", s.Features)
	}
	if len(s.Users) > 0 && s.Features < FeatureMembers {
		return fmt.Errorf("there are users at feature level %d, which does not support them", s.Features)
	}
	if len(s.Libraries) > 0 && s.Features < FeatureMembers {
		return fmt.Errorf("there are functions at feature level %d, which does not support them", s.Features)
	}
	if s.LastMigration > 0 && s.Features < FeatureMembers {
		return fmt.Errorf("keys move at feature level %d, which does not support it", s.Features)
	}
	if len(s.Everywhere) > 0 && s.Features < FeatureChunks {
		return fmt.Errorf("keys are read in every region at feature level %d, which does not support it", s.Features)
	}
	regions := names(s.Regions, func(r *Region) string { return r.Name })
	places := s.KeyPlacement().validate(regions)
	if places == nil && s.Migration != nil {
		places = errors.Join(s.Migration.validate(regions), s.Migration.Rollback.validate(s.Features, regions))
	}
	nodes := names(s.Nodes, func(n *Node) string { return n.ID })
	groups := names(s.Groups, func(g *Group) string { return g.Name })
	return errors.Join(
		unique("region", regions), unique("region", slices.Concat(s.Homes(), s.Witnesses)), unique("node", nodes), unique("group", groups),
		known("region", slices.Concat(regions, s.Witnesses), names(s.Nodes, func(n *Node) string { return n.Region })),
		known("region", s.Homes(), names(s.Groups, func(g *Group) string { return g.Home })),
		unique("prefix", s.Everywhere), places, s.validateGroups(nodes), s.validateSettings(), s.validateUsers(), s.validateLibraries(),
	)
}

func (p KeyPlacement) validate(regions []string) error {
	ruled := regions
	var spread error
	if p.Spread != nil {
		ruled, spread = append([]string{""}, regions...), validateSlots(p.Spread, regions)
	}
	return errors.Join(validateSlots(p.Slots, regions), spread, known("region", ruled, names(p.Rules, func(r *Rule) string { return r.Region })))
}

func (r *Rollback) validate(level int, regions []string) error {
	switch {
	case r == nil:
		return nil
	case level < FeatureMerge:
		return fmt.Errorf("a move is cancelled at feature level %d, which does not support it", level)
	case r.Step != RollbackHalt && r.Step != RollbackSettle && r.Step != RollbackReturn:
		return fmt.Errorf("step %q of a rollback is unknown", r.Step)
	}
	return r.Abandoned.validate(regions)
}

// validateSlots checks that the ranges cover every slot once, in order, and name existing regions.
func validateSlots(ranges []Slots, regions []string) error {
	next := 0
	for _, r := range ranges {
		if int(r.First) != next || r.Last < r.First {
			return fmt.Errorf("slots %d to %d follow slot %d", r.First, r.Last, next-1)
		}
		next = int(r.Last) + 1
	}
	if next != slots {
		return fmt.Errorf("the slots end at %d", next-1)
	}
	return known("region", regions, names(ranges, func(r *Slots) string { return r.Region }))
}

func (s *State) validateGroups(nodes []string) error {
	for i := range s.Groups {
		g := &s.Groups[i]
		if len(g.Voters) == 0 {
			return fmt.Errorf("group %q has no voters", g.Name)
		}
		replicas := g.Replicas()
		for node, number := range g.Numbers {
			if number == 0 || number > s.LastNumber || !slices.Contains(replicas, node) {
				return fmt.Errorf("group %q: replica %d of node %q is unknown", g.Name, number, node)
			}
		}
		if g.RecoveryGen > s.LastNumber {
			return fmt.Errorf("group %q begins with replica %d, which does not exist", g.Name, g.RecoveryGen)
		}
		if err := errors.Join(unique("replica", replicas), known("node", nodes, replicas), known("voter", g.Voters, g.Leaders)); err != nil {
			return fmt.Errorf("group %q: %w", g.Name, err)
		}
	}
	return nil
}

// Limits on the shared settings, which every state change copies.
const (
	maxSettings     = 64
	maxSettingName  = 64
	maxSettingValue = 4096
)

func (s *State) validateSettings() error {
	if len(s.Settings) > maxSettings {
		return fmt.Errorf("%d settings are too many", len(s.Settings))
	}
	for name, value := range s.Settings {
		if name == "" || len(name) > maxSettingName || len(value) > maxSettingValue || !utf8.ValidString(name+value) {
			return fmt.Errorf("setting %q is empty, too long or not text", name)
		}
	}
	return nil
}

// maxUsers bounds the names and rules of all users together, in bytes, because every change of the state copies them.
const maxUsers = 256 << 10

func (s *State) validateUsers() error {
	size := 0
	for name, rules := range s.Users {
		if size += len(name) + len(rules); name == "" || !utf8.ValidString(name+rules) {
			return fmt.Errorf("user %q has no name, or rules that are not text", name)
		}
	}
	if size > maxUsers {
		return fmt.Errorf("the users and their rules take %d bytes, at most %d are possible", size, maxUsers)
	}
	return nil
}

// names returns the names of the elements.
func names[T any](of []T, name func(*T) string) []string {
	list := make([]string, len(of))
	for i := range of {
		list[i] = name(&of[i])
	}
	return list
}

// unique returns an error if a name in the list is empty or occurs twice.
func unique(what string, list []string) error {
	seen := make(map[string]bool, len(list))
	for _, name := range list {
		if name == "" || seen[name] {
			return fmt.Errorf("%s %q occurs twice or has no name", what, name)
		}
		seen[name] = true
	}
	return nil
}

// known returns an error if list has a name that is not in defined.
func known(what string, defined, list []string) error {
	for _, name := range list {
		if !slices.Contains(defined, name) {
			return fmt.Errorf("there is no %s %q", what, name)
		}
	}
	return nil
}
