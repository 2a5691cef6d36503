package node

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"phonond/cluster/config"
	"phonond/cluster/internal/control/membership"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/control/migration"
)

// oldCluster returns a cluster.json written by release 0.1.0, and that release's "phonond dev" configuration.
func oldCluster(t *testing.T) (*membership.Genesis, *config.Config) {
	t.Helper()
	text, err := os.ReadFile("testdata/cluster-0.1.0.json")
	if err != nil {
		t.Fatal(err)
	}
	g, conf := new(membership.Genesis), config.Default()
	if err := json.Unmarshal(text, g); err != nil {
		t.Fatal(err)
	}
	conf.DataDir = t.TempDir()
	conf.Regions = config.Regions{{Name: "us-east-1", Hosts: []string{"a", "b"}}, {Name: "us-west-1", Hosts: []string{"c", "d"}}}
	if err := os.WriteFile(filepath.Join(conf.DataDir, "cluster.json"), text, 0o600); err != nil {
		t.Fatal(err)
	}
	return g, conf
}

// After an upgrade from release 0.1.0, every key stays in its region.
func TestUpgradeKeepsKeysSpreadAcrossRegions(t *testing.T) {
	g, conf := oldCluster(t)
	table, err := migration.RoutingTable(&g.State, nil)
	if err != nil {
		t.Fatal(err)
	}
	for key, want := range map[string]string{
		"celery":         "us-east-1",
		"unacked":        "us-west-1",
		"queue:critical": "us-west-1",
		"queue:default":  "us-east-1",
	} {
		if got := table.Region([]byte(key)); got != want {
			t.Errorf("region of %s = %s, want %s", key, got, want)
		}
	}
	if by := metadata.DefaultPlacement(&g.State); by != config.PlacementSpread {
		t.Errorf("default placement = %s, want spread", by)
	}
	if list := Ignored(conf); len(list) > 0 {
		t.Errorf("Ignored() = %q for a file without the new settings, want none", list)
	}
}

func TestChangingBootstrapOnlySettingsWarns(t *testing.T) {
	for name, tt := range map[string]struct {
		change func(c *config.Config)
		want   []string
	}{
		"nothing":        {func(*config.Config) {}, nil},
		"new addresses":  {func(c *config.Config) { c.Regions[0].Hosts = []string{"x", "y"} }, nil},
		"same placement": {func(c *config.Config) { c.DefaultPlacement = config.PlacementSpread }, nil},
		"other placement": {func(c *config.Config) { c.DefaultPlacement = config.PlacementPrimary },
			[]string{"default_placement has no effect: it says primary, but this cluster has spread"}},
		"a rule": {func(c *config.Config) { c.PlacementRules = config.Rules{{Prefix: "eu:", Region: "us-west-1"}} },
			[]string{"placement_rules has no effect: it says eu:=us-west-1, but this cluster has nothing"}},
		"the goal": {func(c *config.Config) {
			c.SurvivalGoal = config.GoalRegion
		}, []string{"survival_goal has no effect: it says region"}},
		"other nodes":        {func(c *config.Config) { c.Regions[1].Hosts = []string{"c", "d", "e"} }, nil},
		"a node that joined": {func(c *config.Config) { c.Regions = c.Regions[1:] }, nil},
		"another first region": {func(c *config.Config) { c.Regions[0], c.Regions[1] = c.Regions[1], c.Regions[0] },
			[]string{"the list of names in regions has no effect: it says us-west-1, us-east-1, but this cluster has us-east-1, us-west-1"}},
		"one more region": {func(c *config.Config) { c.Regions = append(c.Regions, config.Region{Name: "eu", Hosts: []string{"e"}}) },
			[]string{"the list of names in regions has no effect: it says us-east-1, us-west-1, eu, but"}},
		"a witness": {func(c *config.Config) { c.WitnessRegions = []string{"us-west-1"} },
			[]string{"witness_regions has no effect: it says us-west-1, but this cluster has nothing"}},
	} {
		_, conf := oldCluster(t)
		tt.change(conf)
		got := Ignored(conf)
		if len(got) != len(tt.want) {
			t.Errorf("%s: Ignored() = %q, want %q", name, got, tt.want)
			continue
		}
		for i, want := range tt.want {
			if !strings.HasPrefix(got[i], want) || !strings.Contains(got[i], "It applies only at bootstrap; ") {
				t.Errorf("%s: warning = %q, want prefix %q", name, got[i], want)
			}
		}
	}
	conf := config.Default()
	conf.DataDir = t.TempDir()
	if list := Ignored(conf); list != nil {
		t.Errorf("Ignored() = %q without a cluster, want none", list)
	}
}
