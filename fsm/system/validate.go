package system

import (
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"unicode/utf8"
)

// slots is the number of hash slots. The regions' slot ranges must cover them all.
const slots = 16384

const (
	// maxEpoch is the highest epoch of the state, so that the number cannot overflow.
	maxEpoch = 1<<63 - 1
	// maxRegionEpoch is the highest epoch of a region, which has 16 bits in fencing tokens.
	maxRegionEpoch = 1<<16 - 1
)

// validate checks that the state is consistent, so that code that reads it can rely on that.
func (s *State) validate() error {
	if id, err := hex.DecodeString(s.ID); err != nil || len(id) != 16 {
		return fmt.Errorf("cluster id %q is not 32 hex digits", s.ID)
	}
	if s.Features < 1 {
		return fmt.Errorf("feature level %d is invalid", s.Features)
	}
	if s.Goal != "node" && s.Goal != "region" {
		return fmt.Errorf("unknown survival goal %q", s.Goal)
	}
	if s.Epoch > maxEpoch {
		return fmt.Errorf("epoch %d is invalid", s.Epoch)
	}
	for _, r := range s.Regions {
		if r.Epoch < 1 || r.Epoch > maxRegionEpoch {
			return fmt.Errorf("region %q has invalid epoch %d", r.Name, r.Epoch)
		}
	}
	if err := s.legacyValidate(); err != nil {
		return err
	}

	regions := names(s.Regions, func(r *Region) string { return r.Name })
	places := s.KeyPlacement().validate(regions)
	if places == nil && s.Migration != nil {
		places = errors.Join(s.Migration.validate(regions), s.Migration.Rollback.validate(s.Features, regions))
	}
	nodes := names(s.Nodes, func(n *Node) string { return n.ID })
	groups := names(s.Groups, func(g *Group) string { return g.Name })
	return errors.Join(
		unique("region", regions),
		unique("region", slices.Concat(s.Homes(), s.Witnesses)),
		unique("node", nodes),
		unique("group", groups),
		known("region", slices.Concat(regions, s.Witnesses), names(s.Nodes, func(n *Node) string { return n.Region })),
		known("region", s.Homes(), names(s.Groups, func(g *Group) string { return g.Home })),
		unique("prefix", s.Everywhere),
		places,
		s.validateGroups(nodes),
		s.validateSettings(),
		s.validateUsers(),
		s.validateLibraries(),
	)
}

func (p KeyPlacement) validate(regions []string) error {
	// ruled holds the regions that a rule may name. The empty name spreads the rule's keys, which requires p.Spread.
	ruled := regions
	var spread error
	if p.Spread != nil {
		ruled, spread = append([]string{""}, regions...), validateSlots(p.Spread, regions)
	}
	return errors.Join(
		validateSlots(p.Slots, regions),
		spread,
		known("region", ruled, names(p.Rules, func(r *Rule) string { return r.Region })),
	)
}

func (r *Rollback) validate(level int, regions []string) error {
	switch {
	case r == nil:
		return nil
	case legacyNoRollback(level):
		return fmt.Errorf("feature level %d does not support cancelling a migration", level)
	case r.Step != RollbackHalt && r.Step != RollbackSettle && r.Step != RollbackReturn:
		return fmt.Errorf("unknown rollback step %q", r.Step)
	}
	return r.Abandoned.validate(regions)
}

// validateSlots checks that the ranges cover every slot once, in order, and name existing regions.
func validateSlots(ranges []Slots, regions []string) error {
	next := 0
	for _, r := range ranges {
		if int(r.First) != next || r.Last < r.First {
			return fmt.Errorf("slot range %d-%d is invalid or does not directly follow slot %d",
				r.First, r.Last, next-1)
		}
		next = int(r.Last) + 1
	}
	if next != slots {
		return fmt.Errorf("slot ranges end at %d, want 16383", next-1)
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
				return fmt.Errorf("group %q: invalid replica number %d for node %q", g.Name, number, node)
			}
		}
		if g.RecoveryGen > s.LastNumber {
			return fmt.Errorf("group %q: recovery generation %d exceeds the last replica number", g.Name, g.RecoveryGen)
		}
		err := errors.Join(
			unique("replica", replicas),
			known("node", nodes, replicas),
			known("voter", g.Voters, g.Leaders),
		)
		if err != nil {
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
		return fmt.Errorf("too many settings: %d", len(s.Settings))
	}
	for name, value := range s.Settings {
		if name == "" || len(name) > maxSettingName || len(value) > maxSettingValue || !utf8.ValidString(name+value) {
			return fmt.Errorf("setting %q has an empty name, is too long, or is not valid UTF-8", name)
		}
	}
	return nil
}

// maxUsers limits the total bytes of all user names and ACL rules, which every state change copies.
const maxUsers = 256 << 10

func (s *State) validateUsers() error {
	size := 0
	for name, rules := range s.Users {
		size += len(name) + len(rules)
		if name == "" || !utf8.ValidString(name+rules) {
			return fmt.Errorf("user %q has an empty name, or is not valid UTF-8", name)
		}
	}
	if size > maxUsers {
		return fmt.Errorf("users and their ACL rules take %d bytes, exceeding the limit of %d", size, maxUsers)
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
			return fmt.Errorf("duplicate or empty %s name %q", what, name)
		}
		seen[name] = true
	}
	return nil
}

// known returns an error if list has a name that is not in defined.
func known(what string, defined, list []string) error {
	for _, name := range list {
		if !slices.Contains(defined, name) {
			return fmt.Errorf("unknown %s %q", what, name)
		}
	}
	return nil
}
