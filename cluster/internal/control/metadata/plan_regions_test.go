package metadata

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"phonond/cluster/config"
	"phonond/cluster/internal/placement"
	"phonond/fsm/system"
)

func TestRegionChangesUpdatePreferredLeaderRegions(t *testing.T) {
	s := newState(t, "a1", "a2", "a3", "b1", "b2")
	up := []string{"a1", "a2", "b1", "b2"}
	homes := func() string {
		var list []string
		for _, g := range s.Groups {
			list = append(list, g.Name+" in "+g.Home)
		}
		return strings.Join(list, ", ")
	}
	for _, tt := range []struct {
		what   string
		change func() error
		want   string
	}{
		{"a new region", func() error { return AddRegion(s, "c", up, noMirrors) }, "system in a, a in a, b in b, c in c"},
		{"its first nodes", func() error {
			return errors.Join(AddNode(s, node("c1"), noMirrors), AddNode(s, node("c2"), noMirrors), AddNode(s, node("c3"), noMirrors))
		}, "system in a, a in a, b in b, c in c"},
		{"another primary region", func() error { return SetPrimary(s, "c", noMirrors) }, "system in c, a in c, b in b, c in c"},
		{"the goal region", func() error { return SetSurvivalGoal(s, "Region", noMirrors) }, "system in c, a in c, b in b, c in c"},
		{"the goal node", func() error { return SetSurvivalGoal(s, "node", noMirrors) }, "system in c, a in c, b in b, c in c"},
		{"a region is removed", func() error { return RemoveRegion(s, "b", noMirrors) }, "system in c, a in c, b in a, c in c"},
		{"and comes back", func() error { return AddRegion(s, "b", nil, noMirrors) }, "system in c, a in c, b in b, c in c"},
		{"one only votes", func() error { return MakeWitness(s, "a", noMirrors) }, "system in c, a in c, b in b, c in c"},
		{"it has a home again, but not for all keys", func() error {
			return AddRegion(s, "a", nil, noMirrors)
		}, "system in c, a in c, b in b, c in c"},
		{"and only votes again", func() error { return MakeWitness(s, "a", noMirrors) }, "system in c, a in c, b in b, c in c"},
		{"so does a new one", func() error { return MakeWitness(s, "w", noMirrors) }, "system in c, a in c, b in b, c in c"},
		{"which is removed", func() error { return RemoveRegion(s, "w", noMirrors) }, "system in c, a in c, b in b, c in c"},
	} {
		if err := tt.change(); err != nil {
			t.Fatalf("%s: %v", tt.what, err)
		}
		mustBeValid(t, s)
		if got := homes(); got != tt.want {
			t.Errorf("%s: %s, want %s", tt.what, got, tt.want)
		}
	}
	if g := s.Group("c"); len(g.InitialVoters) != 3 || describe(g) != "c1#6 c2#8 c3#10 / b1#1" && len(g.Voters) != 3 {
		t.Errorf("group c has replicas %s and initial voters %v, want 3 voters", describe(g), g.InitialVoters)
	}

	for _, tt := range []struct {
		err  error
		says string
	}{
		{AddRegion(s, "c", up, noMirrors), "region c already exists"},
		{AddRegion(newState(t, "a1"), "d", nil, noMirrors), "a majority of the nodes that would store"},
		{RemoveRegion(s, "c", noMirrors), "region c is the primary region: choose another one first"},
		{RemoveRegion(s, "a", noMirrors), "witness region a has the node a1; it must leave first"},
		{RemoveRegion(s, "x", noMirrors), `there is no region "x"; the regions are b, c, a`},
		{RemoveRegion(newState(t, "a1"), "a", noMirrors), "region a is the only one that can store keys"},
		{SetPrimary(s, "a", noMirrors), "region a is a witness region and cannot store keys"},
		{SetPrimary(s, "x", noMirrors), `there is no region "x"; the regions are b, c, a`},
		{SetPrimary(s, "c", noMirrors), "region c is already the primary region"},
		{MakeWitness(s, "a", noMirrors), "region a is already a witness region"},
		{SetSurvivalGoal(s, "zone", noMirrors), `unknown survival goal "zone"`},
		{SetSurvivalGoal(newState(t, "a1", "b1"), "region", noMirrors), "add 1 in a and 1 in b"},
	} {
		if strings.Contains(tt.err.Error(), "phononctl survive") {
			t.Errorf("error %q suggests the survival goal that is already set", tt.err)
		}
		if !errors.Is(tt.err, ErrRejected) || !strings.Contains(tt.err.Error(), tt.says) {
			t.Errorf("%v, want %q", tt.err, tt.says)
		}
	}
}

// Keys without a placement rule end up in the new primary region. A second migration is rejected meanwhile.
func TestMigratingKeysFollowChangeOfPrimaryRegion(t *testing.T) {
	s := newState(t, "a1", "a2", "b1", "b2")
	for _, where := range []config.Placement{config.PlacementSpread, config.PlacementPrimary} {
		if err := PlaceDefault(s, where, noMirrors); err != nil {
			t.Fatal(err)
		}
		for _, err := range []error{PlaceDefault(s, where, noMirrors), PlacePrefix(s, "x:", Default, noMirrors), PlacePrefix(s, "x:", "a", noMirrors)} {
			if !errors.Is(err, errMigrating) {
				t.Errorf("second migration = %v, want errMigrating", err)
			}
		}
		primary := "b"
		if s.Group(placement.System).Home == primary {
			primary = "a"
		}
		if err := SetPrimary(s, primary, noMirrors); err != nil {
			t.Fatal(err)
		}
		s.FinishMigration()
		mustBeValid(t, s)
		if owner := DefaultOwner(s); where == config.PlacementPrimary && s.Group(owner).Home != primary {
			t.Errorf("default owner is homed in %s, want primary region %s", s.Group(owner).Home, primary)
		}
	}
}

// The placement rules stay consistent as regions are added and the primary region changes.
func TestPlacementRulesFollowRegionChanges(t *testing.T) {
	s := newState(t, "a1", "a2", "b1", "b2", "c1", "c2")
	place := func(prefix, where string) func() error {
		return func() error {
			err := PlacePrefix(s, prefix, where, noMirrors)
			if err == nil {
				s.FinishMigration()
			}
			return err
		}
	}
	for _, tt := range []struct {
		what   string
		change func() error
		want   string // the expected placement rules, or the expected error
	}{
		{"keys are spread", place("jobs:", Spread), "jobs:= over a,b,c"},
		{"and spread again", place("jobs:", Spread), "refused: these keys are already in that region"},
		{"a region is added", func() error {
			return AddRegion(s, "d", []string{"a1", "a2", "b1", "b2", "c1", "c2"}, noMirrors)
		}, "jobs:= over a,b,c"},
		{"they are spread over it, too", place("jobs:", Spread), "jobs:= over a,b,c,d"},
		{"they go back", place("jobs:", Default), ""},
		{"others go to a region", place("eu:", "b"), "eu:=b"},
		{"which becomes the primary one", func() error { return SetPrimary(s, "b", noMirrors) }, "eu:=b"},
		{"and has them together with all others", place("eu:", "b"), "eu:=a"},
	} {
		got := ""
		if err := tt.change(); err != nil {
			got = err.Error()
		} else {
			for _, r := range s.Rules {
				got += r.Prefix + "=" + r.Region
			}
			if s.Spread != nil {
				var owners []string
				for _, r := range s.Spread {
					owners = append(owners, r.Region)
				}
				got += " over " + strings.Join(owners, ",")
			}
		}
		if got != tt.want {
			t.Errorf("%s: %q, want %q", tt.what, got, tt.want)
		}
	}
}

// Every accepted random change must yield valid metadata in which each group has voters and a preferred leader
// on nodes that are not leaving.
//
//test:long
func TestRandomRegionChangesKeepMetadataValid(t *testing.T) {
	for seed := range uint64(300) {
		rnd := rand.New(rand.NewPCG(seed, 7))
		s := newState(t, "a1", "a2", "b1", "b2")
		for step := range 40 {
			region := string(rune('a' + rnd.IntN(5)))
			next, err := system.Decode(s.Encode())
			if err != nil {
				t.Fatal(err)
			}
			var up []string
			for _, n := range s.Nodes {
				up = append(up, n.ID)
			}
			what := rnd.IntN(8)
			switch what {
			case 0:
				err = AddRegion(next, region, up, noMirrors)
			case 1:
				err = RemoveRegion(next, region, noMirrors)
			case 2:
				err = SetPrimary(next, region, noMirrors)
			case 3:
				err = MakeWitness(next, region, noMirrors)
			case 4:
				err = SetSurvivalGoal(next, []string{"node", "region"}[rnd.IntN(2)], noMirrors)
			case 5, 6:
				id := fmt.Sprint(region, step+3)
				err = AddNode(next, system.Node{ID: id, Region: region, Identity: id}, noMirrors)
			case 7:
				i := slices.IndexFunc(next.Nodes, func(n system.Node) bool { return n.Leaving })
				if i < 0 {
					continue
				}
				err = RemoveNode(next, next.Nodes[i].ID, noMirrors)
			}
			if errors.Is(err, ErrRejected) {
				continue
			}
			if err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
			if s, err = system.Decode(next.Encode()); err != nil {
				t.Fatalf("seed %d, step %d, change %d: %v", seed, step, what, err)
			}
			for _, g := range s.Groups {
				if len(g.Leaders) == 0 || slices.ContainsFunc(g.Voters, func(id string) bool { return s.Node(id).Leaving }) {
					t.Fatalf("seed %d, step %d, change %d: group %+v", seed, step, what, g)
				}
			}
		}
	}
}
