package main

import (
	"cmp"
	"context"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"phonond/client/clienttest"
	"phonond/redisproto/feature"
)

func TestUpgradePrintsRollbackStatus(t *testing.T) {
	progress := func(back string, held bool, behind ...any) m {
		return m{
			"features", feature.Lowest, "newest", feature.Highest, "back_to", back, "held", held, "behind", l(behind),
		}
	}
	for _, tt := range []struct {
		args  string
		reply any
		code  int
		want  string
	}{
		{
			args:  "upgrade",
			reply: progress("0.7.0", false, "use1-b"),
			code:  exitOK,
			want: `Nodes can still be rolled back to release 0.7.0.
These nodes run an older release or are unreachable: use1-b.
When all nodes are upgraded, the upgrade is finalized automatically. "phononctl upgrade hold" keeps rollback possible.
`,
		},
		{
			args:  "upgrade hold",
			reply: progress("0.7.0", true, "use1-b", "use1-c"),
			code:  exitOK,
			want: `Nodes can still be rolled back to release 0.7.0.
These nodes run an older release or are unreachable: use1-b, use1-c.
The upgrade is on hold. When all nodes are upgraded, finalize it with "phononctl upgrade finish".
`,
		},
		{
			args:  "upgrade",
			reply: progress("0.7.0", true),
			code:  exitOK,
			want: "Nodes can still be rolled back to release 0.7.0.\n" +
				"The upgrade is on hold. Finalize it with \"phononctl upgrade finish\".\n",
		},
		{
			args:  "upgrade finish",
			reply: progress("", false),
			code:  exitOK,
			want:  "All features of the cluster's release are enabled. Rollback is no longer possible.\n",
		},
		{
			args:  "upgrade -o json",
			reply: progress("0.7.0", true),
			code:  exitOK,
			want:  "{\n  \"back_to\": \"0.7.0\",\n  \"held\": true,\n  \"behind\": []\n}\n",
		},
		{
			args:  "upgrade hold",
			reply: clienttest.Error("ERR it is too late to go back to release 0.7.0"),
			code:  exitFailed,
			want:  "too late to go back to release 0.7.0",
		},
		{
			args:  "upgrade hold",
			reply: clienttest.Error("ERR unknown command 'PHONON.UPGRADE', with args beginning with: 'HOLD'"),
			code:  exitFailed,
			want:  "use the phononctl of that release",
		},
		{
			args:  "upgrade",
			reply: m{"features", feature.Lowest - 1, "newest", feature.Lowest - 1},
			code:  exitFailed,
			want:  "use the phononctl of that release, or of 0.7.0",
		},
		{args: "upgrade stop", reply: nil, code: exitUsage, want: "usage: phononctl upgrade"},
	} {
		replies := map[string]any{"PHONON.STATUS": m{}, "PHONON.MEMBERS": l{}, "PHONON.UPGRADE": tt.reply}
		expectRun(t, clienttest.Start(t, replies).Addr, tt.args, tt.code, tt.want)
		expectRun(t, clienttest.Start(t, replies, clienttest.RESP2()).Addr, tt.args, tt.code, tt.want)
	}
}

// fakeMember is a node of a cluster that has the features of release 0.7.0, unless level says otherwise.
type fakeMember struct {
	id, version string
	supports    int    // the highest feature level of its release
	level       int    // the cluster's feature level, as it believes
	announces   string // its announced address, if that is not its own; the test must listen there
	cluster     string
	password    string
	denies      string // a command that the user may not run
	ignores     string // a command that it never answers

	*clienttest.Node
}

func oldMember(id string) *fakeMember {
	return &fakeMember{id: id, version: "0.7.0", supports: feature.Lowest}
}

func newMember(id string) *fakeMember {
	return &fakeMember{id: id, version: "0.8.0", supports: feature.Highest}
}

// deadEnd returns the address of a server that closes every connection.
func deadEnd(t *testing.T) string {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	mustSucceed(t, err)
	t.Cleanup(func() { ln.Close() })
	go func() {
		for conn, err := ln.Accept(); err == nil; conn, err = ln.Accept() {
			conn.Close()
		}
	}()
	return ln.Addr().String()
}

// startMembers starts nodes that judge an upgrade by their own release, as real ones do.
func startMembers(t *testing.T, nodes ...*fakeMember) {
	var held atomic.Bool
	var members atomic.Value
	for _, n := range nodes {
		level := cmp.Or(n.level, feature.Lowest)
		backTo, behind, warnings := "", l{}, l{}
		if level < n.supports {
			backTo = feature.Release(level)
			warnings = l{"these nodes run an older release or are unreachable: a"}
			behind = l{"a"}
		}
		replies := map[string]any{
			"PHONON.MEMBERS": func([]string) any { return members.Load() },
			"PHONON.STATUS": m{
				"node", n.id, "cluster_id", n.cluster, "version", n.version, "healthy", true, "back_to", backTo,
				"warnings", warnings,
			},
			"PHONON.UPGRADE": func(args []string) any {
				if args[1] == upgradeHold && backTo == "" {
					return clienttest.Error("ERR it is too late to roll back")
				}
				if args[1] != upgradeStatus {
					held.Store(args[1] == upgradeHold)
				}
				return m{
					"features", level, "newest", n.supports, "back_to", backTo, "held", held.Load() && backTo != "",
					"behind", behind,
				}
			},
			n.denies:  clienttest.Error("NOPERM this user may not run " + n.denies),
			n.ignores: clienttest.Never{},
		}
		n.Node = clienttest.Start(t, replies, clienttest.Password(n.password))
	}
	members.Store(mapSlice(nodes, func(n *fakeMember) any {
		return m{"id", n.id, "version", n.version, "resp_addr", cmp.Or(n.announces, n.Addr)}
	}))
}

// changes returns the commands other than queries that the node has received.
func (n *fakeMember) changes() []string {
	return slices.DeleteFunc(n.Received(), func(c string) bool {
		return !strings.HasSuffix(c, upgradeHold) && !strings.HasSuffix(c, upgradeFinish)
	})
}

func TestUpgradeGivesTheSameAnswerThroughEveryNode(t *testing.T) {
	a, c := oldMember("a"), newMember("c")
	startMembers(t, a, c)
	for _, tt := range []struct{ args, want string }{
		{"upgrade", "Nodes can still be rolled back to release 0.7.0."},
		{"upgrade hold", "The upgrade is on hold."},
		{"upgrade -o json", `"held": true`},
		{"upgrade finish", "The upgrade has not finished yet."},
	} {
		want := expect(t, "", tt.args+" --addr "+c.Addr, exitOK, tt.want)
		expectRun(t, a.Addr, tt.args, exitOK, want)
	}
	if got := a.changes(); len(got) > 0 {
		t.Errorf("the old node received %q", got)
	}
}

func TestUpgradeFindsAReleaseThatIsNewerThanPhononctl(t *testing.T) {
	a, b := newMember("a"), &fakeMember{id: "b", version: "0.10.0", supports: feature.Highest + 1}
	startMembers(t, a, b)
	expect(t, "", "upgrade hold --addr "+a.Addr, exitOK, "on hold")
	if len(a.changes()) != 0 || len(b.changes()) != 1 {
		t.Errorf("the nodes received %q and %q", a.changes(), b.changes())
	}
}

func TestUpgradeIgnoresANodeThatHasMissedItsEnd(t *testing.T) {
	a, b := newMember("a"), newMember("b")
	b.level = feature.Highest
	startMembers(t, a, b)
	expect(t, "", "upgrade --addr "+a.Addr, exitOK, "Rollback is no longer possible")
}

func TestUpgradeDoesNotGuessWithoutAnUpgradedNode(t *testing.T) {
	stranger := newMember("b")
	stranger.cluster = "another"
	startMembers(t, stranger)
	nowhere := deadEnd(t)
	for address, cause := range map[string]string{nowhere: nowhere, stranger.Addr: "belongs to another cluster"} {
		a, b := oldMember("a"), newMember("b")
		b.announces = address
		startMembers(t, a, b)
		for _, args := range []string{"upgrade", "upgrade hold", "upgrade finish"} {
			stdout := expect(t, "", args+" --addr "+a.Addr, exitFailed, "is unknown", "node b, which runs 0.8.0", cause)
			if stdout != "" {
				t.Errorf("%s prints %q", args, stdout)
			}
		}
		if got := slices.Concat(a.changes(), stranger.changes()); len(got) > 0 {
			t.Errorf("the wrong nodes received %q", got)
		}
		expect(t, "", "status -o wide --addr "+a.Addr, exitOK, "the state of the upgrade is unknown")
		expect(t, "", "upgrade hold --addr "+a.Addr+","+b.Addr, exitOK, "on hold")
	}
}

func TestUpgradeNeedsNoAnswerFromOldNodes(t *testing.T) {
	a, b, c := oldMember("a"), oldMember("b"), newMember("c")
	b.announces = deadEnd(t)
	startMembers(t, a, b, c)
	expect(t, "", "upgrade hold --addr "+a.Addr, exitOK, "on hold")
}

func TestHoldDoesNotWaitForHungNodesThatCannotKnowMore(t *testing.T) {
	t.Parallel()
	a, b, suspended, stuck := oldMember("a"), newMember("b"), oldMember("c"), newMember("d")
	stuck.ignores = "PHONON.STATUS"
	startMembers(t, a, stuck, suspended, b)
	suspended.Hang()
	expect(t, "", "upgrade hold --timeout 24h --addr "+a.Addr, exitOK, "on hold")
}

// While a node hangs, each PHONON.STATUS takes 2 s. With --timeout 6s, the second one needs more than half of the rest.
func TestInquiryMayUseMostButNotAllOfTheRemainingTime(t *testing.T) {
	node := newMember("a")
	startMembers(t, node)
	a := &app{connection: connection{addr: node.Addr, defaults: "none", timeout: time.Hour}}
	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	defer cancel()
	var limit time.Time
	reports, _, err := a.askNodes(ctx, inquiry{
		identify: func(ctx context.Context, _ *upgradeReport) error {
			limit, _ = ctx.Deadline()
			return nil
		},
		suffice: func([]*upgradeReport) bool { return true },
	})
	mustSucceed(t, err)
	if left := time.Until(limit); left < 40*time.Minute || left > 50*time.Minute {
		t.Fatalf("the node has %v of an hour to answer", left)
	}
	reports[0].client.Close()
}

func TestInquiryWaitsOnlyForASlowNodeThatKnowsMore(t *testing.T) {
	fast := upgradeReport{supports: feature.Highest, level: feature.Lowest}
	for name, tt := range map[string]struct {
		slow    upgradeReport
		reports int
	}{
		"a higher level":       {upgradeReport{supports: feature.Highest, level: feature.Highest}, 2},
		"the same, but --addr": {upgradeReport{supports: feature.Highest, level: feature.Lowest, preference: 1}, 2},
		"the same":             {fast, 1},
		"an older release":     {upgradeReport{supports: feature.Lowest, level: feature.Lowest, preference: 1}, 1},
	} {
		q := inquiry{suffice: func([]*upgradeReport) bool { return true }}
		answers, waiting, done := make(chan answer), make(chan time.Time), make(chan []*upgradeReport)
		pending := map[string]*upgradeReport{"fast": {}, "slow": {}}
		go func() { done <- q.collect(answers, waiting, pending, addressErrors{}) }()
		answers <- answer{addr: "slow", report: tt.slow}
		answers <- answer{addr: "fast", report: fast, final: true}
		waiting <- time.Time{}

		var reports []*upgradeReport
		select {
		case answers <- answer{addr: "slow", report: tt.slow, final: true}:
			reports = <-done
		case reports = <-done:
		}
		if len(reports) != tt.reports {
			t.Errorf("%s: got %d reports, want %d", name, len(reports), tt.reports)
		}
	}
}

// Each query would wait for a node that hangs.
func TestUpgradeAsksANodeForItsLevelsOnce(t *testing.T) {
	a := newMember("a")
	startMembers(t, a)
	expect(t, "", "upgrade --addr "+a.Addr, exitOK, "can still be rolled back")
	if got := strings.Join(a.Received(), ", "); strings.Count(got, "PHONON.UPGRADE") != 1 {
		t.Errorf("the node received %s", got)
	}
}

func TestHoldGoesToTheGivenNodeIfNoneKnowsMore(t *testing.T) {
	a, b := newMember("a"), newMember("b")
	startMembers(t, a, b)
	expect(t, "", "upgrade hold --addr "+b.Addr, exitOK, "on hold")
	if len(a.changes()) != 0 || len(b.changes()) != 1 {
		t.Errorf("the nodes received %q and %q", a.changes(), b.changes())
	}
}

func TestUpgradeSaysThatNoneHasBegun(t *testing.T) {
	a, b := oldMember("a"), oldMember("b")
	b.announces = deadEnd(t)
	startMembers(t, a, b)
	expect(t, "", "upgrade --addr "+a.Addr, exitOK, "No upgrade is in progress", "release 0.7.0")
	expect(t, "", "upgrade hold --addr "+a.Addr, exitFailed, "no upgrade is in progress")
}

func TestUpgradeSaysThatVersionsWithTheSameFeaturesAreInterchangeable(t *testing.T) {
	a, b := newMember("a"), newMember("b")
	a.level, b.level, b.version = feature.Highest, feature.Highest, "0.8.1"
	startMembers(t, a, b)
	expect(t, "", "upgrade --addr "+a.Addr, exitOK, "each node can run any of them")

	a.version, b.version, b.announces = b.version, a.version, deadEnd(t)
	startMembers(t, a, b)
	expect(t, "", "upgrade --addr "+a.Addr, exitOK, "each node can run any of them")
}

func TestUpgradeNeedsThePermissionToListNodes(t *testing.T) {
	a := newMember("a")
	a.denies = "PHONON.MEMBERS"
	startMembers(t, a)
	expect(t, "", "upgrade hold --addr "+a.Addr, exitFailed, "NOPERM", "PHONON.MEMBERS")
	if got := a.changes(); len(got) > 0 {
		t.Errorf("the node received %q", got)
	}
	expect(t, "", "status --addr "+a.Addr, exitOK, "healthy", "only this node was asked", "PHONON.MEMBERS")
}

func TestBackupOfAnUnsupportedReleaseSaysWhichPhononctlToUse(t *testing.T) {
	for version, reply := range map[string]any{
		"0.6.0":   m{},
		"1ff3b98": clienttest.Error("ERR unknown subcommand 'BEGIN'"),
	} {
		node := clienttest.Start(t, map[string]any{"PHONON.STATUS": m{"version", version}, "PHONON.BACKUP": reply})
		expectRun(t, node.Addr, "backup "+t.TempDir()+"/file", exitFailed, "use the phononctl of that release")
	}
}

func TestPasswordGoesToAnnouncedAddressesOnlyIfOneIsGiven(t *testing.T) {
	a, b := oldMember("a"), newMember("b")
	a.password, b.password = "secret", "secret"
	a.announces = deadEnd(t) // as if a were reached through a tunnel
	startMembers(t, a, b)
	expect(t, "", "upgrade --password secret --addr "+a.Addr, exitFailed, "is unknown", "the password is not sent")
	if got := b.Received(); len(got) > 0 {
		t.Errorf("the announced address received %q", got)
	}

	a.announces = ""
	startMembers(t, a, b)
	expect(t, "", "upgrade --password secret --addr "+a.Addr, exitOK, "can still be rolled back")
}

func TestStatusShowsTheUpgradeThroughEveryNode(t *testing.T) {
	a, b := oldMember("a"), newMember("b")
	startMembers(t, a, b)
	for _, n := range []*fakeMember{a, b} {
		stdout := expect(t, "", "status --addr "+n.Addr, exitOK, n.version, "can still be rolled back to release 0.7.0")
		if strings.Count(stdout, "run an older release") != 1 {
			t.Errorf("through node %s, want one warning about the upgrade:\n%s", n.id, stdout)
		}
	}
}

func TestStatusAsksAMemberWhoseVersionHasNoNumber(t *testing.T) {
	a, b := oldMember("a"), newMember("b")
	b.version = "nightly"
	startMembers(t, a, b)
	expect(t, "", "status --addr "+a.Addr, exitOK, "can still be rolled back to release 0.7.0")

	b.announces = deadEnd(t)
	startMembers(t, a, b)
	expect(t, "", "status --addr "+a.Addr, exitOK, "is unknown", "node b, which runs nightly")
	expect(t, "", "status --addr "+b.Addr, exitOK, "!is unknown")
}

func TestVersionsAreOrderedOnlyIfTheyShowWhichIsNewer(t *testing.T) {
	ascending := []string{"0.5.0", "0.5.1-dev.20261230.999+f", "0.5.1-dev.20261230.1000+a", "0.5.1", "v0.6.0", "0.10.0"}
	for i, x := range ascending {
		for j, y := range ascending {
			if got := compareVersions(x, y); got != cmp.Compare(i, j) {
				t.Errorf("compareVersions(%s, %s) = %d", x, y, got)
			}
		}
	}
	for _, x := range []string{"", "1ff3b98", "0.5.1-dev", "0.5.1-dev.20261230+b"} {
		if got := compareVersions(x, ascending[1]); got != 0 {
			t.Errorf("compareVersions(%q, %s) = %d, want 0", x, ascending[1], got)
		}
	}
}
