package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"phonond/scripts/harness/proctest"
)

// TestNodeRefusesStaleDataDirectory starts a node from an old copy of its data directory, while the only other
// node with the latest writes is down. It must exit, because with the lagging third node it would form a quorum
// that has lost those writes.
func TestNodeRefusesStaleDataDirectory(t *testing.T) {
	t.Parallel()
	const writes, before = 50, 16
	c := startRegions(t, []proctest.Region{{Name: "us-east-1", Nodes: 3}})
	late, full, old := c.Nodes()[0], c.Nodes()[1], c.Nodes()[2]

	stop(t, old)
	restore := saveDataDir(t, old)
	must(t, old.StartAndWait(within(t, timeout)))
	checkWritable(t, c.Nodes())
	awaitConvergence(t, c)
	stop(t, old) // a graceful stop lets the other nodes record this node's log position
	must(t, old.StartAndWait(within(t, timeout)))

	stop(t, late)
	conn := dial(t, full.RESP)
	for i := range writes {
		do(t, conn, "SET", fmt.Sprint("write:", i), "acknowledged")
	}
	must(t, c.Kill(full, old))
	latest := saveDataDir(t, old)
	restore()

	must(t, late.Start())
	must(t, old.Start())
	must(t, proctest.Until(within(t, timeout), func() error {
		if !old.Running() {
			return nil
		}
		if old.Ready(within(t, 0)) != nil {
			return fmt.Errorf("node %s is neither ready nor has it exited", old.ID)
		}
		left := do(t, dial(t, old.RESP), "DBSIZE").Int - before
		t.Fatalf("%d of %d acknowledged writes are lost, and the cluster serves requests", writes-left, writes)
		return nil
	}))
	said, err := os.ReadFile(filepath.Join(old.DataDir, "fatal.txt"))
	must(t, err)
	for _, want := range []string{"group ", "had acknowledged entry", "old copy", "the directory that it used last"} {
		if !strings.Contains(string(said), want) {
			t.Errorf("the message does not say %q:\n%s", want, said)
		}
	}

	latest()
	must(t, old.StartAndWait(within(t, timeout)))
	if left := do(t, dial(t, old.RESP), "DBSIZE").Int - before; left != writes {
		t.Errorf("only %d of %d acknowledged writes survived", left, writes)
	}
}

// TestClusterRestartsFromConsistentDirectoryCopies restores all nodes from copies taken at the same moment. No
// node knows of later writes, so the cluster must start, with all earlier acknowledged writes.
func TestClusterRestartsFromConsistentDirectoryCopies(t *testing.T) {
	t.Parallel()
	c := startRegions(t, []proctest.Region{{Name: "us-east-1", Nodes: 3}})
	checkWritable(t, c.Nodes())
	must(t, c.Kill(c.Nodes()...))
	var restore []func()
	for _, n := range c.Nodes() {
		restore = append(restore, saveDataDir(t, n))
	}
	must(t, c.Start(within(t, timeout)))
	checkWritable(t, c.Nodes())
	awaitConvergence(t, c)
	for _, n := range c.Nodes() {
		stop(t, n)
	}
	for _, f := range restore {
		f()
	}
	must(t, c.Start(within(t, timeout)))
	if got := do(t, dial(t, c.Nodes()[0].RESP), "GET", "served:0").Str; got != "3" {
		t.Errorf("counter = %s after restoring the copies, want 3", got)
	}
}

// TestNodeRefusesChangedIDOrRegion restarts a node with another ID, then with another region. It must exit with
// an error that gives the reason, while the other nodes keep serving.
func TestNodeRefusesChangedIDOrRegion(t *testing.T) {
	t.Parallel()
	c := start(t)
	node := c.Node("us-west-1-2")
	others := c.Others(node)
	moved := fmt.Sprintf("  us-east-1: [%q, %q, %q]\n  us-west-1: [%q]\n",
		others[0].Cluster, others[1].Cluster, node.Cluster, others[2].Cluster)
	for _, test := range []struct {
		name   string
		spoil  func()
		expect []string
	}{
		{"another id", func() { must(t, node.Configure("somebody", node.Region, "")) },
			[]string{node.DataDir + "/node.json", "us-west-1-2", "somebody", "swap them back"}},
		{"another region", func() { must(t, node.Configure(node.ID, "us-east-1", moved)) },
			[]string{node.DataDir + "/node.json", "us-west-1", "us-east-1", "cannot move between regions"}},
	} {
		t.Run(test.name, func(t *testing.T) {
			must(t, node.Kill())
			restore := saveDataDir(t, node)
			defer func() {
				must(t, node.Kill())
				restore()
				must(t, node.Configure(node.ID, node.Region, ""))
				must(t, node.StartAndWait(within(t, timeout)))
				awaitConvergence(t, c)
			}()
			test.spoil()
			output := startFails(t, node)
			for _, want := range test.expect {
				if !strings.Contains(output, want) {
					t.Errorf("the message does not say %q:\n%s", want, output)
				}
			}
			checkWritable(t, others)
		})
	}
}

// TestNodeRejoinsWithEmptyDataDirectory restarts a node without its data. It must catch up, and afterwards
// refuse to start with its previous directory.
func TestNodeRejoinsWithEmptyDataDirectory(t *testing.T) {
	t.Parallel()
	c := start(t)
	node := c.Node("us-west-1-2")
	must(t, node.AwaitLatestFeatures(within(t, timeout)))
	must(t, node.Kill())
	restore := saveDataDir(t, node)
	must(t, os.RemoveAll(node.DataDir))
	must(t, node.StartAndWait(within(t, timeout)))
	awaitConvergence(t, c)
	must(t, node.Kill())
	restore()
	if output := startFails(t, node); !strings.Contains(output, "rejoined with another data directory") {
		t.Errorf("unexpected error for the replaced directory:\n%s", output)
	}
	checkWritable(t, c.Others(node))
}

// TestSecondProcessRefusesLockedDataDirectory starts a second process with the data directory of a running node, once
// with the same addresses and once with others. It must refuse to start, and the running node must
// not be affected.
func TestSecondProcessRefusesLockedDataDirectory(t *testing.T) {
	t.Parallel()
	c := start(t)
	for _, movedAway := range []bool{false, true} {
		first := c.Node("us-east-1-1")
		second, err := first.Duplicate(movedAway)
		must(t, err)
		output := startFails(t, second)
		for _, want := range []string{first.DataDir, "in use by another process"} {
			if !strings.Contains(output, want) {
				t.Errorf("the message does not say %q:\n%s", want, output)
			}
		}
		load := startLoad(t, fmt.Sprint("twin", movedAway), c.Nodes())
		// Move leadership away and back, so that every node has to reach the original process again.
		for _, g := range []string{"us-east-1", "us-west-1"} {
			must(t, c.Node("us-west-1-2").TakeLeadership(within(t, timeout), g))
			must(t, first.TakeLeadership(within(t, timeout), g))
		}
		must(t, load.Progress(within(t, timeout), steady))
		must(t, load.Stop())
		must(t, load.Check(first.RESP))
		awaitConvergence(t, c)
		for _, n := range c.Nodes() {
			if addr, err := n.AddrOf(first.ID); err != nil || addr != first.Cluster {
				t.Errorf("node %s has the address of %s as %q, want %s: %v", n.ID, first.ID, addr, first.Cluster, err)
			}
		}
	}
}

func TestCloneOfARunningNodeRefusesToStart(t *testing.T) {
	t.Parallel()
	c := startRegions(t, []proctest.Region{{Name: "us-east-1", Nodes: 3}})
	original := c.Nodes()[0]
	clone, err := original.Duplicate(true)
	must(t, err)
	clone.DataDir = t.TempDir()
	must(t, clone.Configure(clone.ID, clone.Region, fmt.Sprintf("  us-east-1: [%q]\n", clone.Cluster)))
	stop(t, original)
	must(t, os.CopyFS(clone.DataDir, os.DirFS(original.DataDir)))
	must(t, original.StartAndWait(within(t, timeout)))

	if output := startFails(t, clone); !strings.Contains(output, "already runs at "+original.Cluster) {
		t.Errorf("the message does not name the original:\n%s", output)
	}
	checkWritable(t, c.Nodes())
}
