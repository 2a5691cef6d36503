package main

import (
	"maps"
	"strings"
	"testing"

	"phonond/client/clienttest"
)

// nodeChanges holds a fake node's replies to membership changes.
var nodeChanges = map[string]any{
	"PHONON.NODE LEAVE use1-a": l{
		"group system: use1-a leaves, use1-d becomes a voter", "group us-east-1: use1-d leaves",
	},
	"PHONON.NODE LEAVE use1-a FORCE DRYRUN": l{"group system: use1-a leaves"},
	"PHONON.NODE LEAVE use1-b": clienttest.Error(
		"ERR group system would lose quorum while use1-c is down. Use --force to proceed anyway"),
	"PHONON.NODE LEAVE use1-x": clienttest.Error(
		`ERR there is no node "use1-x"; the nodes are use1-a, use1-b`),
	"PHONON.NODE LEAVE use1-c": clienttest.Error(
		"CLUSTERDOWN group system has no leader that can be reached"),
	"PHONON.NODE STAY use1-a":          l{},
	"PHONON.NODE REMOVE use1-d":        l{"group us-east-1: use1-d leaves"},
	"PHONON.NODE REMOVE use1-d DRYRUN": l{},
	"PHONON.NODE pause":                clienttest.Status("OK"),
	"PHONON.NODE resume":               clienttest.Status("OK"),
}

func TestNodeCommandsPrintReplicaChanges(t *testing.T) {
	node := clienttest.Start(t, nodeChanges).Addr
	for _, tt := range []struct {
		args string
		code int
		want string // text expected on standard output, or in the error
	}{
		{"leave use1-a", exitOK, `group system: use1-a leaves, use1-d becomes a voter
group us-east-1: use1-d leaves
Node use1-a is leaving. Shut it down once "phononctl members" stops listing it; "phononctl status" shows the progress.
`},
		{"leave use1-a --dry-run --force", exitOK, "group system: use1-a leaves\nNothing was changed.\n"},
		{"leave use1-a --cancel", exitOK, "Node use1-a stays.\n"},
		{"leave use1-a --dry-run --force -o json", exitOK, `{
  "node": "use1-a",
  "dry_run": true,
  "moves": [
    "group system: use1-a leaves"
  ]
}
`},
		{"remove use1-d", exitOK, "group us-east-1: use1-d leaves\nNode use1-d is removed.\n"},
		{"remove use1-d --dry-run", exitOK, "No replica would move. Nothing was changed.\n"},
		{"remove use1-d --dry-run -o json", exitOK, "{\n  \"node\": \"use1-d\",\n  \"dry_run\": true,\n  \"moves\": []\n}\n"},
		{"pause", exitOK, "Replica changes are paused until you run \"phononctl node resume\".\n"},
		{"pause -o json", exitOK, "{\n  \"paused\": true\n}\n"},
		{"pause --dry-run", exitUsage, "unknown flag: --dry-run"},
		{"resume", exitOK, "Replica changes are resumed; \"phononctl status\" shows the progress.\n"},
		{"leave use1-b", exitFailed, "Use --force to proceed anyway"},
		{"leave use1-x", exitFailed, `there is no node "use1-x"; the nodes are use1-a, use1-b`},
		{"leave use1-c", exitFailed, "Nothing was done: try again."},
		{"leave use1-a --cancel --dry-run", exitUsage, "--cancel cannot be combined"},
		{"leave", exitUsage, "usage: phononctl node leave NODE"},
		{"leav use1-a", exitUsage, "usage: phononctl node leave|remove|may-restart|pause|resume|proceed [NODE]"},
		{"pause use1-a", exitUsage, "usage: phononctl node pause"},
	} {
		expectRun(t, node, "node "+tt.args, tt.code, tt.want)
	}
}

// restartable holds the replies of a fake cluster that would lose quorum without use1-b.
var restartable = map[string]any{
	"PHONON.MEMBERS": l{m{"id", "use1-a"}, m{"id", "use1-b"}},
	"PHONON.STATUS": m{
		"node", "use1-a",
		"health", l{m{"group", "system", "needed", l{m{"node", "use1-b", "why", "group system would stop: use1-c is down"}}}},
	},
}

// partitionedNode returns the replies of a node that reaches no other.
func partitionedNode() map[string]any {
	unreachable := func(node string) m { return m{"node", node, "voter", 1, "trouble", "does not answer"} }
	minority := l{m{"node", "use1-a", "voter", 1}, unreachable("use1-b"), unreachable("use1-c")}
	return map[string]any{
		"PHONON.MEMBERS": restartable["PHONON.MEMBERS"],
		"PHONON.STATUS":  m{"node", "use1-a", "health", l{m{"group", "system", "replicas", minority}}},
	}
}

func TestMayRestartOutputAndExitCodes(t *testing.T) {
	noHealth := map[string]any{"PHONON.MEMBERS": restartable["PHONON.MEMBERS"], "PHONON.STATUS": m{"node", "use1-a"}}
	oneDown := maps.Clone(restartable)
	oneDown["PHONON.STATUS"] = m{
		"health", l{m{"group", "system"}},
		"unready_nodes", l{m{"node", "use1-c", "why", "is unreachable"}},
	}
	for _, tt := range []struct {
		args           string
		node           map[string]any
		code           int
		stdout, stderr string // expected substrings
	}{
		{args: "use1-a", node: restartable, code: exitOK, stdout: "yes: node use1-a may be restarted\n"},
		{args: "use1-a --wait", node: restartable, code: exitOK, stdout: "yes: "},
		{args: "--wait use1-a -o json", node: restartable, code: exitOK, stdout: `"may_restart": true`},
		{args: "use1-b", node: restartable, code: exitFailed, stdout: "no: group system would stop: use1-c is down\n"},
		{args: "use1-b -o json", node: restartable, code: exitFailed, stdout: `"may_restart": false`},
		{
			args:   "use1-b --wait --timeout 2s",
			node:   restartable,
			code:   exitFailed,
			stdout: "no: group system",
			stderr: "waiting: group system would stop",
		},
		{
			args:   "use1-a",
			node:   oneDown,
			code:   exitFailed,
			stdout: "no: 2 nodes would be down at once: use1-c is unreachable\n",
		},
		{args: "use1-a --max-down 2", node: oneDown, code: exitOK, stdout: "yes: "},
		{
			args:   "use1-x --wait",
			node:   restartable,
			code:   exitUnknown,
			stderr: `unknown node "use1-x": the nodes are use1-a, use1-b`,
		},
		{args: "use1-b", node: partitionedNode(), code: exitUnknown, stderr: "neither that node nor a quorum"},
		{args: "use1-a", node: noHealth, code: exitUnknown, stderr: "does not report the health"},
		{args: "use1-a --wait --timeout 10ms", code: exitUnknown, stderr: "node: "},
		{node: restartable, code: exitUsage, stderr: "usage: phononctl node "},
	} {
		node := clienttest.Start(t, tt.node)
		code, stdout, stderr := run(append([]string{"--addr", node.Addr, "node", "may-restart"},
			strings.Fields(tt.args)...)...)
		if code != tt.code || !strings.Contains(stdout, tt.stdout) || !strings.Contains(stderr, tt.stderr) ||
			tt.stdout == "" && stdout != "" || tt.stderr == "" && stderr != "" {
			t.Errorf("may-restart %s: exit code %d\n%s\n%s", tt.args, code, stdout, stderr)
		}
	}
}

func TestMayRestartQueriesTheNextNodeIfTheFirstIsPartitioned(t *testing.T) {
	addrs := clienttest.Start(t, partitionedNode()).Addr + "," + clienttest.Start(t, restartable).Addr
	code, stdout, stderr := run("--addr", addrs, "node", "may-restart", "use1-b")
	if code != exitFailed || !strings.HasPrefix(stdout, "no: group system") || stderr != "" {
		t.Errorf("exit code %d\n%s\n%s", code, stdout, stderr)
	}
}

// expectRun runs phononctl. text is the whole expected stdout on success, or a substring of stderr on failure.
func expectRun(t *testing.T, addr, args string, want int, text string) {
	t.Helper()
	code, stdout, stderr := run(append([]string{"--addr", addr}, strings.Fields(args)...)...)
	if code != want || code == exitOK && (stdout != text || stderr != "") ||
		code != exitOK && (stdout != "" || !strings.Contains(stderr, text)) {
		t.Errorf("%s: exit code %d\n%s\n%s", args, code, stdout, stderr)
	}
}

func TestRegionCommandsPrintReplicaChanges(t *testing.T) {
	node := clienttest.Start(t, map[string]any{
		"PHONON.REGION ADD eu":                 l{"group eu begins on the nodes use1-a, use1-b"},
		"PHONON.REGION REMOVE us-west-1 FORCE": l{"group us-west-1: it is at home in region us-east-1, usw1-a leaves"},
		"PHONON.REGION PRIMARY eu":             clienttest.Error("ERR region eu is already the primary region"),
		"PHONON.REGION WITNESS eu DRYRUN":      l{},
		"PHONON.REGION SURVIVE region DRYRUN": l{
			"group us-east-1: eu-a becomes a voter",
			"group us-east-1: a write will wait 70ms for other regions, instead of 0s",
		},
	}).Addr
	for _, tt := range []struct {
		args string
		code int
		want string // text expected on standard output, or in the error
	}{
		{
			"region add eu",
			exitOK,
			"group eu begins on the nodes use1-a, use1-b\n" +
				"Region eu exists, and nodes can join it. If a node is leaving it, " +
				"\"phononctl node leave NODE --cancel\" keeps that node.\n",
		},
		{"region remove us-west-1 --force -o json", exitOK, `{
  "region": "us-west-1",
  "dry_run": false,
  "moves": [
    "group us-west-1: it is at home in region us-east-1, usw1-a leaves"
  ]
}
`},
		{"region primary eu", exitFailed, "region eu is already the primary region"},
		{"region witness eu --dry-run", exitOK, "No replica would move. Nothing was changed.\n"},
		{
			"survive REGION --dry-run",
			exitOK,
			"group us-east-1: eu-a becomes a voter\n" +
				"group us-east-1: a write will wait 70ms for other regions, instead of 0s\nNothing was changed.\n",
		},
		{"region", exitUsage, "usage: phononctl region add|remove|primary|witness REGION"},
		{"survive", exitUsage, "usage: phononctl survive node|region"},
	} {
		expectRun(t, node, tt.args, tt.code, tt.want)
	}
}

func TestTransferLeaderSaysWhetherTheLeaderIsPinned(t *testing.T) {
	group := func(name, pinned string) m {
		return m{"group", name, "leader", "c-1", "leader_region", "c", "home_region", name, "pinned", pinned}
	}
	ok := clienttest.Status("OK")
	node := clienttest.Start(t, map[string]any{
		"PHONON.GROUPS":                l{group("a", "c-1"), group("b", ""), group("c", ""), group("d", "b-1")},
		"PHONON.TRANSFER-LEADER a c-1": ok, "PHONON.TRANSFER-LEADER b c-1": ok, "PHONON.TRANSFER-LEADER c c-1": ok,
		"PHONON.TRANSFER-LEADER d c-1": ok, "PHONON.TRANSFER-LEADER b": ok,
	}).Addr
	for name, want := range map[string]string{
		"a": "It is pinned until you run \"phononctl transfer-leader a\".\n",
		"b": "It is not pinned, so leadership will return to region b. A pin needs a quorum in group system.\n",
		"c": "",
		"d": "Leadership will return to node b-1, which is still pinned. " +
			"Repeat the command once group system has a quorum.\n",
	} {
		expectRun(t, node, "transfer-leader "+name+" c-1", exitOK, "Node c-1 leads group "+name+".\n"+want)
	}
	expectRun(t, node, "transfer-leader b", exitOK,
		"Node c-1 leads group b.\nLeadership will return to region b. To prevent that, name the node.\n")
}
