package membership

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"phonond/cluster/config"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/group"
	"phonond/cluster/internal/late"
	"phonond/cluster/internal/peer/gossip"
	"phonond/fsm/system"
	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
)

// newMembership returns the Membership of a node that is configured but not running.
func newMembership(t *testing.T, self system.Node) *Membership {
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
	positions, err := OpenPositions(t.TempDir(), self.Identity)
	if err != nil {
		t.Fatal(err)
	}
	record := new(atomic.Pointer[system.Node])
	record.Store(&self)
	follower := new(late.Value[metadata.Follower])
	follower.Set(idleFollower{})
	return &Membership{
		Config: conf, Log: log, Book: book, Positions: positions, State: &metadata.State{Follower: follower},
		Record: record, Groups: noGroups{}, Users: new(late.Value[map[string]string]),
	}
}

// testGenesis returns the bootstrap record of a three-node cluster.
func testGenesis(t *testing.T) *Genesis {
	t.Helper()
	g, _, err := Bootstrap(newMembership(t, three[0]).Config, three, nil)
	if err != nil {
		t.Fatal(err)
	}
	return g
}

func testNode(id, region string) system.Node {
	return system.Node{ID: id, Region: region, Identity: "identity of " + id, Incarnation: 1, ClusterAddr: id + ":7379"}
}

// three holds the nodes in the configuration that these tests use.
var three = []system.Node{testNode("e1", "east"), testNode("e2", "east"), testNode("w1", "west")}

func TestStartingNodeBootstrapsJoinsOrRetriesByPeerReplies(t *testing.T) {
	cluster := testGenesis(t)
	all := []hello{{Node: three[0]}, {Node: three[1]}, {Node: three[2]}}
	for _, tc := range []struct {
		name        string
		self        system.Node
		replies     []hello
		missing     []string
		wantGenesis bool   // whether decide returns a genesis
		refused     string // substring of the error; "" for no error
	}{
		{
			name:        "all there, and the first",
			self:        three[0],
			replies:     all,
			wantGenesis: true,
		},
		{
			name:        "all there, but not the first",
			self:        three[2],
			replies:     all,
			wantGenesis: false,
		},
		{
			name:        "one is missing",
			self:        three[0],
			replies:     all[:2],
			missing:     []string{"w1:7379"},
			wantGenesis: false,
		},
		{
			name:        "nobody answers",
			self:        three[0],
			missing:     []string{"e1:7379", "e2:7379", "w1:7379"},
			wantGenesis: false,
		},
		{
			name:        "another has the cluster, others are missing",
			self:        three[2],
			replies:     []hello{{Node: three[0], Genesis: cluster}},
			missing:     []string{"e2:7379"},
			wantGenesis: true,
		},
		{
			name:        "another has the cluster",
			self:        three[0],
			replies:     []hello{all[0], {Node: three[1], Genesis: cluster}, all[2]},
			wantGenesis: true,
		},
		{
			name:        "refused",
			self:        three[0],
			replies:     []hello{all[0], {Node: three[1], Rejected: "not a member"}, all[2]},
			wantGenesis: false,
			refused:     "not a member",
		},
		{
			name:        "two with one id",
			self:        three[0],
			replies:     []hello{all[0], {Node: testNode("e2", "east")}, {Node: system.Node{ID: "e2", Region: "west", Identity: "another"}}},
			wantGenesis: false,
			refused:     "two nodes have the id e2",
		},
		{
			name:        "two addresses of one node",
			self:        three[0],
			replies:     append([]hello{all[1]}, all...),
			wantGenesis: true,
		},
		{
			name:        "not listed",
			self:        testNode("x9", "west"),
			replies:     all,
			wantGenesis: false,
			refused:     "none of the configured regions lists this node",
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			n := newMembership(t, tc.self)
			g, err := n.decide(tc.replies, tc.missing)
			if tc.refused != "" {
				if !errors.Is(err, errRejected) || !strings.Contains(err.Error(), tc.refused) {
					t.Errorf("decide = %v, want an error with %q", err, tc.refused)
				}
				return
			}
			if err != nil || (g != nil) != tc.wantGenesis {
				t.Errorf("decide = %v, %v; want a genesis: %v", g, err, tc.wantGenesis)
			}
			if g != nil && (len(g.State.Nodes) != 3 || len(g.State.ID) != 32) {
				t.Errorf("metadata = %+v, want 3 nodes and an id", g.State)
			}
		})
	}
}

func TestBootstrapUsesLowestSupportedFeatureLevel(t *testing.T) {
	n := newMembership(t, testNode("e1", "east"))
	for _, oldest := range []int{feature.Lowest, feature.Highest} {
		replies := []hello{{Node: three[0], Features: feature.Highest}, {Node: three[1], Features: oldest}, {Node: three[2], Features: feature.Highest}}
		g, err := n.decide(replies, nil)
		if err != nil {
			t.Fatal(err)
		}
		if g.State.Features != oldest {
			t.Errorf("with a node of level %d, initial feature level = %d", oldest, g.State.Features)
		}
	}
}

func TestPeerHandshakeAcceptsOnlyClusterMembers(t *testing.T) {
	first := newMembership(t, testNode("e1", "east"))
	cluster := testGenesis(t)
	same, spreading := first.bootstrapSettings(), first.bootstrapSettings()
	spreading["default_placement"] = "spread"
	for _, tc := range []struct {
		name    string
		cluster bool // whether the replying node has a cluster
		ask     hello
		refused string
		genesis bool
	}{
		{
			name: "before the cluster",
			ask:  hello{Node: three[1], Settings: same},
		},
		{
			name:    "other settings",
			ask:     hello{Node: three[1], Settings: spreading},
			refused: "node e1 has different settings: default_placement (spread on e2, primary on e1) must be equal on all nodes",
		},
		{
			name:    "too old, before the cluster",
			ask:     hello{Node: three[1], Settings: same, Features: feature.Lowest - 1},
			refused: "upgrade the cluster to release 0.7.0 first",
		},
		{
			name:    "a member that is too old",
			cluster: true,
			ask:     hello{Node: three[1], Cluster: cluster.State.ID, Features: feature.Lowest - 1},
			refused: "upgrade the cluster to release 0.7.0 first",
		},
		{
			name:    "a member",
			cluster: true,
			ask:     hello{Node: three[1], Settings: same},
			genesis: true,
		},
		{
			name:    "settings changed since",
			cluster: true,
			ask:     hello{Node: three[1], Settings: spreading},
			genesis: true,
		},
		{
			name:    "back with its cluster",
			cluster: true,
			ask:     hello{Node: three[1], Cluster: cluster.State.ID},
			genesis: true,
		},
		{
			name:    "of another cluster",
			cluster: true,
			ask:     hello{Node: three[1], Cluster: "ffff"},
			refused: "data directory of another cluster",
		},
		{
			name:    "unknown to this starting node",
			cluster: true,
			ask:     hello{Node: testNode("x9", "west"), Cluster: cluster.State.ID},
		},
		{
			name:    "for a cluster with another name",
			cluster: true,
			ask:     hello{Node: testNode("x9", "west"), Settings: map[string]string{"cluster.name": "other"}},
			refused: "cluster.name of node x9 says other",
		},
		{
			name:    "identity differs from this starting node's record",
			cluster: true,
			ask:     hello{Node: system.Node{ID: "e2", Region: "east", Identity: "new"}, Cluster: cluster.State.ID},
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			n := newMembership(t, testNode("e1", "east"))
			if tc.cluster {
				n.Genesis.Store(cluster)
			}
			tc.ask.Features = cmp.Or(tc.ask.Features, feature.Lowest)
			a := n.reply(tc.ask)
			if (a.Rejected == "") != (tc.refused == "") || !strings.Contains(a.Rejected, tc.refused) {
				t.Errorf("Rejected = %q, want %q", a.Rejected, tc.refused)
			}
			if (a.Genesis != nil) != tc.genesis {
				t.Errorf("Genesis = %v, want one: %v", a.Genesis, tc.genesis)
			}
			if tc.cluster && a.Rejected == "" && (a.Wait == "") != tc.genesis {
				t.Errorf("Wait = %q, want a reason exactly if there is no genesis", a.Wait)
			}
			if a.Node != n.Self() || (a.Cluster != "") != tc.cluster {
				t.Errorf("reply misdescribes its sender: %+v", a)
			}
			// The replying node stores only the addresses of members. Otherwise any node could hijack another's
			// id.
			if _, known := n.Book.Addr(tc.ask.Node.ID); known != tc.genesis {
				t.Errorf("caller is in the address book = %v, want %v", known, tc.genesis)
			}
		})
	}
}

func TestBootstrapSettingsIgnoreRuleOrder(t *testing.T) {
	n, m := newMembership(t, testNode("e1", "east")), newMembership(t, testNode("e2", "east"))
	n.Config.PlacementRules = config.Rules{{Prefix: "a", Region: "east"}, {Prefix: "b", Region: "west"}}
	m.Config.PlacementRules = config.Rules{{Prefix: "b", Region: "west"}, {Prefix: "a", Region: "east"}}
	if a := n.reply(m.hello()); a.Rejected != "" {
		t.Errorf("reordered rules were rejected: %s", a.Rejected)
	}
	cluster := testGenesis(t)
	m.Genesis.Store(cluster)
	if a := n.reply(m.hello()); a.Rejected != "" {
		t.Errorf("a node that already has a cluster was rejected: %s", a.Rejected)
	}
	m.Config.PlacementRules[0].Region = "east"
	if a := n.reply(m.hello()); !strings.Contains(a.Rejected, "placement_rules (a=east;b=east on e2, a=east;b=west on e1)") {
		t.Errorf("rejection of different rules = %q, want it to name both", a.Rejected)
	}
}

func TestHelloCoversEveryBootstrapSetting(t *testing.T) {
	same := newMembership(t, testNode("w1", "west")).bootstrapSettings()
	if got := newMembership(t, testNode("e1", "east")).bootstrapSettings(); !maps.Equal(got, same) {
		t.Error("nodes of one cluster have different settings")
	}
	for name, change := range map[string]func(c *config.Config){
		"name":      func(c *config.Config) { c.Cluster.Name = "other" },
		"regions":   func(c *config.Config) { c.Regions[1].Hosts = []string{"w2:7379"} },
		"order":     func(c *config.Config) { slices.Reverse(c.Regions) },
		"witnesses": func(c *config.Config) { c.WitnessRegions = []string{"west"} },
		"goal":      func(c *config.Config) { c.SurvivalGoal = config.GoalRegion },
		"rules":     func(c *config.Config) { c.PlacementRules = config.Rules{{Prefix: "p", Region: "west"}} },
		"mirrors":   func(c *config.Config) { c.Mirror = config.Mirrors{"west": {}} },
	} {
		n := newMembership(t, testNode("e1", "east"))
		change(n.Config)
		if maps.Equal(n.bootstrapSettings(), same) {
			t.Errorf("changing %s goes unnoticed", name)
		}
	}
	n := newMembership(t, testNode("e1", "east"))
	n.Config.DataDir = "/elsewhere"
	if !maps.Equal(n.bootstrapSettings(), same) {
		t.Error("the data directory counts as a bootstrap setting")
	}
}

func TestPeerHandshakeRoundTripsAndRejectsMalformedInput(t *testing.T) {
	h := hello{
		Node:     three[0],
		Cluster:  "c",
		Rejected: "r",
		Genesis:  &Genesis{State: system.State{Name: "n"}, Seed: [2]uint64{1 << 63, 2}},
	}
	var b bytes.Buffer
	if err := writeHello(&b, h); err != nil {
		t.Fatal(err)
	}
	whole := b.Bytes()
	got, err := readHello(bytes.NewReader(whole))
	if err != nil || got.Node != h.Node || got.Genesis.Seed != h.Genesis.Seed || got.Rejected != h.Rejected {
		t.Errorf("readHello = %+v, %v; want the hello that was written", got, err)
	}
	for name, in := range map[string][]byte{
		"nothing": nil, "half": whole[:len(whole)/2], "oversized length": binary.BigEndian.AppendUint32(nil, helloMax+1),
		"no JSON": append(binary.BigEndian.AppendUint32(nil, 3), "{{{"...),
	} {
		if got, err := readHello(bytes.NewReader(in)); err == nil {
			t.Errorf("%s: readHello = %+v, want an error", name, got)
		}
	}
}

// A running node may learn from a handshake that it was removed. It must not exit immediately, as it would for
// a stale data directory, because its clients are waiting for replies.
func TestRemovedRunningNodeDoesNotExitImmediately(t *testing.T) {
	for _, tc := range []struct {
		name      string
		running   bool
		replaced  bool // whether a process with a different data directory has taken over the node's id
		immediate bool
	}{
		{name: "removed while it runs", running: true},
		{name: "removed before it started", immediate: true},
		{name: "replaced while it runs", running: true, replaced: true, immediate: true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			n, peer := newMembership(t, testNode("e1", "east")), newMembership(t, testNode("e2", "east"))
			cluster := testGenesis(t)
			later := cluster.State
			later.Revoked = []system.Identity{{Node: n.Self().ID, DirID: n.Self().Identity}}
			later.Nodes = slices.DeleteFunc(slices.Clone(three), func(o system.Node) bool { return o.ID == n.Self().ID })
			if tc.replaced {
				later.Nodes = append(later.Nodes, system.Node{ID: n.Self().ID, Region: "east", Identity: "another"})
			}
			for _, node := range []*Membership{n, peer} {
				node.Genesis.Store(cluster)
				node.State.Store(&later)
			}
			n.Groups = noGroups{running: tc.running}
			immediate := false
			n.Fatal = func(err error) { immediate = immediate || errors.Is(err, ErrReplaced) }
			a := peer.reply(n.hello())
			n.onHello(a)
			if !a.Replaced || immediate != tc.immediate {
				t.Errorf("exits immediately = %v after rejection %q, want %v", immediate, a.Rejected, tc.immediate)
			}
		})
	}
}

// A node that joined after bootstrap must not pass its own replica numbers on to a founding member.
func TestLateJoinerDoesNotSendBootstrapRecordToFoundingMember(t *testing.T) {
	first := testGenesis(t)
	s := first.State
	s.LastNumber = 7
	s.Groups = slices.Clone(s.Groups)
	s.Groups[0].Numbers = map[string]uint64{"w1": 7}
	joined := first.forNode(&s, "w1")
	if want := map[string]uint64{s.Groups[0].Name: 7}; !maps.Equal(joined.Numbers, want) || joined.Seed != first.Seed {
		t.Errorf("replica numbers = %v, want %v", joined.Numbers, want)
	}
	if got := first.forNode(&s, "e2"); got != first {
		t.Errorf("genesis for a founding member = %+v, want the original", got)
	}
	n := newMembership(t, testNode("w1", "west"))
	n.Genesis.Store(joined)
	if a := n.reply(newMembership(t, three[1]).hello()); a.Genesis != nil || !strings.Contains(a.Wait, "ask another one") {
		t.Errorf("reply to a founding member = %+v, want Wait and no genesis", a)
	}
}

// noGroups is a node without replicas.
type noGroups struct{ running bool }

func (g noGroups) Running() bool              { return g.running }
func (noGroups) All() map[string]*group.Group { return nil }

// idleFollower ignores new metadata.
type idleFollower struct{}

func (idleFollower) Follow(resp.Value)       {}
func (idleFollower) Busy(*system.State) bool { return false }
