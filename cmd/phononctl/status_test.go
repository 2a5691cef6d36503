package main

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"phonond/client/admin"
	"phonond/client/clienttest"
	"phonond/scripts/harness/proctest"
)

func TestGroupThatDependsOnRelayClaimsNoSpareVoters(t *testing.T) {
	g := admin.GroupHealth{Readable: true, Writable: true, Spare: 2, FatalNodes: []string{"c-1"}}
	if got, want := groupHealth(g), "available, but it depends on c-1"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestTablesNameTheStateThatStatusReports(t *testing.T) {
	node := clienttest.Start(t, map[string]any{
		"PHONON.STATUS": m{"node_states", l{m{"node", "a", "state", "down"}, m{"node", "b", "state", "starting"}}},
		"PHONON.MEMBERS": l{
			m{"id", "a", "status", "suspect", "demoted", 1},
			m{"id", "b", "status", "dead"},
			m{"id", "c", "status", "alive"},
		},
		"PHONON.GROUPS": l{m{"group", "g", "replicas", l{m{"node", "a", "suffrage", "voter", "state", "unreachable"}}}},
	})
	for command, wants := range map[string][]string{
		"members":         {"a - down,demoted", "b - starting", "c - up"},
		"groups":          {"a - voter down"},
		"members -o json": {`"status": "suspect"`},
	} {
		_, stdout, _ := run(strings.Fields("--addr " + node.Addr + " " + command)...)
		for _, want := range wants {
			if !strings.Contains(strings.Join(strings.Fields(stdout), " "), want) {
				t.Errorf("%s lacks %q:\n%s", command, want, stdout)
			}
		}
	}
}

func TestStatusExplainsHealthyAndWrapsWarnings(t *testing.T) {
	const warning = `degraded: node a is down: restart it; only if it will never come back, "phononctl node remove a --force"`
	node := clienttest.Start(t, map[string]any{"PHONON.STATUS": m{"healthy", true, "warnings", l{warning}}})
	const want = `healthy        true (all groups accept writes, but see 1 warning below)
warning        degraded: node a is down: restart it; only if it will never come back,
               "phononctl node remove a --force"
`
	if _, stdout, _ := run("--addr", node.Addr, "status"); !strings.HasSuffix(stdout, want) {
		t.Errorf("got\n%swant it to end with\n%s", stdout, want)
	}
	if _, stdout, _ := run("--addr", node.Addr, "status", "-o", "wide"); !strings.Contains(stdout, warning) {
		t.Errorf("-o wide wraps the warning:\n%s", stdout)
	}
}

func TestStatusCountsWitnessRegions(t *testing.T) {
	node := clienttest.Start(t, map[string]any{"PHONON.STATUS": m{
		"healthy", true, "nodes", 5, "regions", 2, "groups", 3, "witness_regions", "c",
	}})
	expect(t, "", "status --addr "+node.Addr, exitOK, "5 nodes, 3 regions (1 witness), 3 groups")
}

func TestStatusSaysThatNewClusterWaitsForAllNodes(t *testing.T) {
	c := startCluster(t, proctest.Options{Regions: []proctest.Region{{Name: "a", Nodes: 3}}})
	for _, n := range c.Nodes() {
		mustSucceed(t, n.Kill())
	}
	for _, n := range c.Nodes()[:2] {
		mustSucceed(t, n.Start("--data-dir", n.ConfigFile()+".empty"))
	}
	for deadline := time.Now().Add(30 * time.Second); ; time.Sleep(50 * time.Millisecond) {
		code, _, stderr := run("status", "--timeout", "1s", "--addr", c.Nodes()[0].RESP)
		if code == exitFailed && strings.Contains(stderr, "waits until all of its nodes are up") {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("exit code %d\n%s", code, stderr)
		}
	}
}

func TestStatusShowsTheTrustedPort(t *testing.T) {
	rows := new(app).statusRows(admin.Status{TrustedListen: ":6380", TrustedNetworks: "10.1.0.0/16,::1/128", TrustedUser: "app"})
	const want = "[trusted port :6380 for 10.1.0.0/16, ::1/128 (as app)]"
	if got := fmt.Sprint(rows); !strings.Contains(got, want) {
		t.Errorf("got %s, want %s", got, want)
	}
}
