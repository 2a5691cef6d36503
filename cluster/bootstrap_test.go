package cluster

import (
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"phonond/cluster/admin/backup"
	"phonond/cluster/clock"
	"phonond/cluster/config"
	"phonond/cluster/gossip"
	"phonond/cluster/membership"
	"phonond/cluster/metadata"
	"phonond/cluster/placement"
	"phonond/cluster/scripting"
	"phonond/fsm/system"
	"phonond/redisproto"
)

// unstarted returns a node that is configured but has opened no ports or replicas.
func unstarted(t *testing.T, id, region string) *Node {
	t.Helper()
	conf := config.Default()
	conf.Cluster.Name = "test"
	conf.Regions = config.Regions{
		{Name: "east", Hosts: []string{"e1:7379", "e2:7379"}},
		{Name: "west", Hosts: []string{"w1:7379"}},
	}
	log := slog.New(slog.DiscardHandler)
	book, err := gossip.OpenAddressBook("", log)
	if err != nil {
		t.Fatal(err)
	}
	conf.DataDir = t.TempDir()
	n := &Node{
		restoreGate: backup.NewGate(),
		cfg:         Config{Config: conf, Log: log, Wall: time.Now, Uptime: clock.Uptime}, log: log, book: book, self: testNode(id, region), scripts: scripting.New(conf.Scripts, log, nil, nil),
	}
	if err := n.openMembership(membership.Identity{Node: id, Region: region}); err != nil {
		t.Fatal(err)
	}
	if n.resp, err = redisproto.New(redisproto.DefaultConfig(), backend{n}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { n.resp.Close() })
	return n
}

func testNode(id, region string) system.Node {
	return system.Node{ID: id, Region: region, Identity: "identity of " + id, Incarnation: 1, ClusterAddr: id + ":7379"}
}

// three holds the nodes that unstarted configures.
var three = []system.Node{testNode("e1", "east"), testNode("e2", "east"), testNode("w1", "west")}

func TestBootstrapCreatesValidMetadata(t *testing.T) {
	n := unstarted(t, "e1", "east")
	n.cfg.Config.PlacementRules = config.Rules{{Prefix: "eu:", Region: "west"}}
	a, _, err := membership.Bootstrap(n.cfg.Config, three, nil)
	if err != nil {
		t.Fatal(err)
	}
	b, _, err := membership.Bootstrap(n.cfg.Config, three, nil)
	if err != nil {
		t.Fatal(err)
	}
	if len(a.State.ID) != 32 || a.State.ID == b.State.ID || a.Seed == b.Seed {
		t.Error("two clusters have the same id or seed")
	}
	if err := n.setState(&a.State); err != nil {
		t.Error(err)
	}
	if got := n.table.Load().Region([]byte("eu:1")); got != "west" {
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
	n.cfg.Config.SurvivalGoal = placement.GoalRegion
	if _, _, err := membership.Bootstrap(n.cfg.Config, three, nil); err == nil {
		t.Error("Bootstrap accepted survival goal region with only two regions")
	}
}

// A region whose mirror is configured at bootstrap gets a second replica. A mirror that is configured later
// only causes a warning.
func TestMirrorAtBootstrapAddsSecondReplica(t *testing.T) {
	nodes := slices.Concat(three, []system.Node{testNode("e3", "east"), testNode("w2", "west")})
	for _, early := range []bool{true, false} {
		n := unstarted(t, "e1", "east")
		mirrors := config.Mirrors{"west": {Addresses: []string{"redis"}}}
		if early {
			n.cfg.Config.Mirror = mirrors
		}
		g, _, err := membership.Bootstrap(n.cfg.Config, nodes, nil)
		if err != nil {
			t.Fatal(err)
		}
		if err := n.setState(&g.State); err != nil {
			t.Fatal(err)
		}
		warnings := strings.Join(metadata.ResilienceWarnings(&g.State, mirrors.Has), "\n")
		if here := len(g.State.Group("east").Learners); early && (here != 2 || warnings != "") ||
			!early && (here != 1 || !strings.Contains(warnings, "one replica for the mirror of west")) {
			t.Errorf("mirror configured at bootstrap = %v: got %d learners in west and warnings %q", early, here, warnings)
		}
	}
}
