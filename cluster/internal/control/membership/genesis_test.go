package membership

import (
	"slices"
	"strings"
	"testing"

	"phonond/cluster/config"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/control/migration"
	"phonond/cluster/internal/placement"
	"phonond/fsm/system"
)

// regionOf returns the group that owns key according to s.
func regionOf(t *testing.T, s *system.State, key string) string {
	t.Helper()
	table, err := migration.RoutingTable(s, nil)
	if err != nil {
		t.Fatal(err)
	}
	return table.Region([]byte(key))
}

func TestBootstrapCreatesValidMetadata(t *testing.T) {
	n := newMembership(t, three[0])
	n.Config.PlacementRules = config.Rules{{Prefix: "eu:", Region: "west"}}
	a, _, err := Bootstrap(n.Config, three, nil)
	if err != nil {
		t.Fatal(err)
	}
	b, _, err := Bootstrap(n.Config, three, nil)
	if err != nil {
		t.Fatal(err)
	}
	if len(a.State.ID) != 32 || a.State.ID == b.State.ID || a.Seed == b.Seed {
		t.Error("two clusters have the same id or seed")
	}
	if got := regionOf(t, &a.State, "eu:1"); got != "west" {
		t.Errorf("region of eu:1 = %s, want west", got)
	}
	var names []string
	for _, g := range a.State.Groups {
		names = append(names, g.Name)
		if len(g.Voters) != 3 || len(g.Leaders) == 0 {
			t.Errorf("group = %+v, want 3 voters and a preferred leader", g)
		}
	}
	if !slices.Equal(names, []string{placement.System, "east", "west"}) {
		t.Errorf("groups = %v, want system, east, west", names)
	}
	n.Config.SurvivalGoal = config.GoalRegion
	if _, _, err := Bootstrap(n.Config, three, nil); err == nil {
		t.Error("Bootstrap accepted survival goal region with only two regions")
	}
}

func TestBootstrapRefusesAPatternAsARule(t *testing.T) {
	n := newMembership(t, three[0])
	n.Config.PlacementRules = config.Rules{{Prefix: "eu:*", Region: "west"}}
	if _, _, err := Bootstrap(n.Config, three, nil); err == nil || !strings.Contains(err.Error(), `write "eu:"`) {
		t.Errorf("Bootstrap = %v, want an error with the right prefix", err)
	}
}

// A region whose mirror is configured at bootstrap gets a second replica. A mirror that is configured later
// causes a warning until it has one.
func TestRegionWithRedisMirrorGetsTwoReplicasAtBootstrap(t *testing.T) {
	nodes := slices.Concat(three, []system.Node{testNode("e3", "east"), testNode("w2", "west")})
	for _, early := range []bool{true, false} {
		n := newMembership(t, three[0])
		mirrors := config.Mirrors{"west": {Addresses: []string{"redis"}}}
		if early {
			n.Config.Mirror = mirrors
		}
		g, _, err := Bootstrap(n.Config, nodes, nil)
		if err != nil {
			t.Fatal(err)
		}
		warnings := strings.Join(metadata.ResilienceWarnings(&g.State, mirrors.Has), "\n")
		if here := len(g.State.Group("east").Learners); early && (here != 2 || warnings != "") ||
			!early && (here != 1 || !strings.Contains(warnings, "one replica for the mirror of west")) {
			t.Errorf("mirror configured at bootstrap = %v: got %d learners in west and warnings %q", early, here, warnings)
		}
	}
}

func TestBootstrapAppliesConfiguredKeyPlacement(t *testing.T) {
	for name, tt := range map[string]struct {
		by    config.Placement
		rules config.Rules
		where map[string]string
	}{
		"nothing set": {
			by:    "",
			where: map[string]string{"foo": "east", "bar": "east"},
		},
		"a region": {
			by:    "",
			rules: config.Rules{{Prefix: "eu:", Region: "west"}},
			where: map[string]string{"foo": "east", "eu:1": "west"},
		},
		"spread": {
			by:    config.PlacementSpread,
			where: map[string]string{"foo": "west", "bar": "east"},
		},
		"some spread": {
			by:    "",
			rules: config.Rules{{Prefix: "b"}, {Prefix: "f"}},
			where: map[string]string{
				"foo":            "west",
				"bar":            "east",
				"queue:critical": "east",
			},
		},
	} {
		n := newMembership(t, three[0])
		n.Config.DefaultPlacement, n.Config.PlacementRules = tt.by, tt.rules
		g, _, err := Bootstrap(n.Config, three, nil)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := system.Decode(g.State.Encode()); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		for key, want := range tt.where {
			if got := regionOf(t, &g.State, key); got != want {
				t.Errorf("%s: region of %s = %s, want %s", name, key, got, want)
			}
		}
		if list := IgnoredSettings(n.Config, &g.State); len(list) > 0 {
			t.Errorf("%s: ignored settings = %q, want none", name, list)
		}
	}
}
