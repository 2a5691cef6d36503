package admin_test

import (
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"phonond/client"
	"phonond/client/admin"
	"phonond/client/clienttest"
	"phonond/client/internal/wire"
)

type m = clienttest.Map
type l = []any

// views holds the fake node's replies by command. The client must ignore unknown fields such as shoe_size.
var views = map[string]any{
	"PHONON.MEMBERS": l{
		m{
			"id", "a1",
			"region", "a",
			"status", "alive",
			"cluster_addr", "h1:7379",
			"resp_addr", "h1:6379",
			"gossip_addr", "h1:7946",
			"version", "1.0",
			"incarnation", 3,
			"self", true,
			"shoe_size", 43,
		},
		m{"id", "b1", "region", "b", "status", "dead", "self", false},
	},
	"PHONON.REGIONS": l{m{"name", "a", "goal", "node", "epoch", 2, "slots", "0-8191", "leader", "a1", "nodes", "2"}},
	"PHONON.GROUPS": l{m{
		"group", "a",
		"epoch", 1,
		"leader", "a1",
		"leader_region", "a",
		"home_region", "a",
		"term", 7,
		"replicas", l{
			m{
				"node", "a1",
				"region", "a",
				"suffrage", "voter",
				"state", "leader",
				"last_log", 90,
				"applied", 90,
				"lag", 0,
				"last_contact_ms", 0,
			},
			m{
				"node", "b1",
				"region", "b",
				"suffrage", "learner",
				"state", "unreachable",
				"lag", -1,
				"last_contact_ms", -1,
			},
		},
	}},
	"PHONON.STATUS": m{
		"node", "a1",
		"region", "a",
		"cluster", "prod",
		"cluster_id", "c-1",
		"version", "1.0",
		"goal", "node",
		"uptime_seconds", 61,
		"regions", 2,
		"nodes", 4,
		"groups", 3,
		"healthy", true,
		"warnings", l{"one", "two"},
		"health", l{m{
			"group", "a",
			"readable", true,
			"writable", false,
			"why", "a2 does not answer",
			"spare", -1,
			"needed", l{m{"node", "a1", "why", "it leads"}},
			"replicas", l{
				m{"node", "a1", "voter", true, "lacks", 0, "trouble", ""},
				m{"node", "a2", "voter", true, "lacks", 7, "trouble", "does not answer"},
			},
		}},
	},
	"PHONON.DIGEST": l{
		m{"group", "a", "node", "a1", "index", 90, "digest", "00000000000000ff"},
		m{"group", "b"},
	},
	"PHONON.DIGEST a":                l{m{"group", "a", "node", "a1", "index", 90, "digest", "00000000000000ff"}},
	"PHONON.TRANSFER-LEADER a":       clienttest.Status("OK"),
	"PHONON.TRANSFER-LEADER a b1":    clienttest.Status("OK"),
	"PHONON.TRANSFER-LEADER nosuch":  clienttest.Error("ERR no such group"),
	"PHONON.TRANSFER-LEADER a stuck": clienttest.Error("TRYAGAIN a transfer is under way"),
}

// Every Admin query decodes to the same structs from RESP2 and RESP3.
func TestAdminDecodesRESP2AndRESP3(t *testing.T) {
	for name, options := range map[string][]clienttest.Option{"RESP3": nil, "RESP2": {clienttest.RESP2()}} {
		t.Run(name, func(t *testing.T) {
			node := clienttest.Start(t, views, options...)
			a := open(t, client.Config{Addrs: []string{node.Addr}}).Admin()
			ctx := t.Context()

			members, err := a.Members(ctx)
			check(t, err, members, []admin.Member{
				{
					ID:          "a1",
					Region:      "a",
					Status:      "alive",
					ClusterAddr: "h1:7379",
					RespAddr:    "h1:6379",
					GossipAddr:  "h1:7946",
					Version:     "1.0",
					Incarnation: 3,
					Self:        true,
				},
				{ID: "b1", Region: "b", Status: "dead"},
			})
			regions, err := a.Regions(ctx)
			check(t, err, regions, []admin.Region{
				{Name: "a", Goal: "node", Epoch: 2, Slots: "0-8191", Leader: "a1", Nodes: 2},
			})
			groups, err := a.Groups(ctx)
			check(t, err, groups, []admin.Group{{
				Group:        "a",
				Epoch:        1,
				Leader:       "a1",
				LeaderRegion: "a",
				HomeRegion:   "a",
				Term:         7,
				Replicas: []admin.Replica{
					{Node: "a1", Region: "a", Suffrage: "voter", State: "leader", LastLog: 90, Applied: 90},
					{Node: "b1", Region: "b", Suffrage: "learner", State: "unreachable", Lag: -1, LastContact: -1},
				},
			}})
			status, err := a.Status(ctx)
			check(t, err, status, admin.Status{
				Node:          "a1",
				Region:        "a",
				Cluster:       "prod",
				ClusterID:     "c-1",
				Version:       "1.0",
				Goal:          "node",
				UptimeSeconds: 61,
				Regions:       2,
				Nodes:         4,
				Groups:        3,
				Healthy:       true,
				Warnings:      []string{"one", "two"},
				FailedLinks:   []admin.FailedLink{},
				UnreadyNodes:  []admin.UnreadyNode{},
				NodeStates:    []admin.NodeState{},
				Health: []admin.GroupHealth{{
					Group:    "a",
					Readable: true,
					Why:      "a2 does not answer",
					Spare:    -1,
					Needed:   []admin.NeededNode{{Node: "a1", Why: "it leads"}},
					Replicas: []admin.ReplicaHealth{
						{Node: "a1", Voter: true},
						{Node: "a2", Voter: true, Lacks: 7, Trouble: "does not answer"},
					},
					FatalNodes:   []string{},
					FatalRegions: []string{},
				}},
			})
			if why := status.Needs("a1"); len(why) != 1 || why[0] != "it leads" || status.Needs("a2") != nil {
				t.Errorf("Needs(a1) = %q, want [\"it leads\"] and no reasons for a2", why)
			}
			digests, err := a.Digest(ctx, "a")
			check(t, err, digests, []admin.Digest{{Group: "a", Node: "a1", Index: 90, Digest: "00000000000000ff"}})
			if digests, err = a.Digest(ctx, ""); err != nil || len(digests) != 2 {
				t.Errorf("Digest of all groups = %v, %v; want 2 digests", digests, err)
			}
			for _, to := range []string{"", "b1"} {
				if err := a.TransferLeader(ctx, "a", to); err != nil {
					t.Errorf("TransferLeader to %q: %v", to, err)
				}
			}
			if err := a.TransferLeader(ctx, "nosuch", ""); err == nil || err.Error() != "ERR no such group" {
				t.Errorf("TransferLeader of an unknown group = %v, want the error reply", err)
			}
			if err := a.TransferLeader(ctx, "a", "stuck"); !errors.Is(err, client.ErrNotApplied) {
				t.Errorf("TransferLeader during a transfer = %v, want client.ErrNotApplied", err)
			}
		})
	}
}

func open(t *testing.T, cfg client.Config) *client.Client {
	t.Helper()
	cfg.DialTimeout, cfg.Timeout = time.Minute, time.Minute // a busy machine must not cause a timeout
	c, err := client.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

func check(t *testing.T, err error, got, want any) {
	t.Helper()
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v\nwant %+v", got, err, want)
	}
}

func TestAdminStatusAcceptsReplyWrappedInArray(t *testing.T) {
	for _, options := range [][]clienttest.Option{nil, {clienttest.RESP2()}} {
		node := clienttest.Start(t, map[string]any{"PHONON.STATUS": l{m{"node", "a1", "healthy", true}}}, options...)
		status, err := open(t, client.Config{Addrs: []string{node.Addr}}).Admin().Status(t.Context())
		check(t, err, status, admin.Status{
			Node: "a1", Healthy: true, Warnings: []string{}, Health: []admin.GroupHealth{},
			FailedLinks: []admin.FailedLink{}, UnreadyNodes: []admin.UnreadyNode{}, NodeStates: []admin.NodeState{},
		})
	}
}

// The error for a malformed reply says what is wrong with it.
func TestAdminReportsMalformedReplies(t *testing.T) {
	for says, reply := range map[string]any{
		"string instead of an array":              "PONG",
		"string instead of a map":                 l{"id", "a1"},
		"map reply has odd length 3":              l{l{"id", "a1", "region"}},
		"field name has type int64":               l{l{1, "a1"}},
		"incarnation: client: unexpected reply":   l{m{"incarnation", "three"}},
		`"maybe" is not a valid bool`:             l{m{"self", "maybe"}},
		"id: client: unexpected reply: []interfa": l{m{"id", l{"a"}}},
	} {
		node := clienttest.Start(t, map[string]any{"PHONON.MEMBERS": reply})
		_, err := open(t, client.Config{Addrs: []string{node.Addr}}).Admin().Members(t.Context())
		if err == nil || !errors.Is(err, wire.ErrBadReply) || !strings.Contains(err.Error(), says) {
			t.Errorf("%v: got %v, want it to say %q", reply, err, says)
		}
	}
}

// A read whose reply was lost is retried; a command with side effects is not.
func TestAdminRetriesOnlyReadsAfterLostReply(t *testing.T) {
	node := clienttest.Start(t, views,
		clienttest.Drop("PHONON.REGIONS", 1), clienttest.Drop("PHONON.TRANSFER-LEADER", 1))
	a := open(t, client.Config{Addrs: []string{node.Addr}}).Admin()
	if regions, err := a.Regions(t.Context()); err != nil || len(regions) != 1 {
		t.Errorf("Regions after a lost reply = %v, %v; want one region", regions, err)
	}
	if err := a.TransferLeader(t.Context(), "a", ""); !errors.Is(err, client.ErrUnknownOutcome) {
		t.Errorf("TransferLeader with a lost reply = %v, want client.ErrUnknownOutcome", err)
	}
	if got := strings.Join(node.Received(), ", "); got != "PHONON.REGIONS, PHONON.REGIONS, PHONON.TRANSFER-LEADER a" {
		t.Errorf("node received %s, want only the read retried", got)
	}
}

// The prefix is matched literally, plain strings are skipped, and names found before an error are returned.
func TestLockNamesFiltersByLiteralPrefix(t *testing.T) {
	node := clienttest.Start(t, map[string]any{
		`LOCK.LIST 0 COUNT 20000 MATCH a\**`: l{"7", l{m{"key", "a*text", "native", 0}, m{"key", "a*1", "native", 1}}},
		`LOCK.LIST 7 COUNT 20000 MATCH a\**`: l{"9", l{m{"key", "a*2.lock", "native", 0}}},
		`LOCK.LIST 9 COUNT 20000 MATCH a\**`: clienttest.Error("CLUSTERDOWN no leader"),
	})
	a := open(t, client.Config{Addrs: []string{node.Addr}}).Admin()
	for count, want := range map[int][]string{1: {"a*1"}, 2: {"a*1", "a*2.lock"}, 3: {"a*1", "a*2.lock"}} {
		names, err := a.LockNames(t.Context(), "a*", count)
		if !slices.Equal(names, want) || (err != nil) != (count > len(want)) {
			t.Errorf("unexpected result of LockNames with count %d: %q, %v", count, names, err)
		}
	}
}
