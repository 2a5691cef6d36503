package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"phonond/scripts/harness/proctest"
)

// TestOldDirectoryIsRefused starts a node with an older copy of its data directory, while the only
// other node with the latest writes is down. With a third node, which has missed these writes, it
// would have a majority without them.
func TestOldDirectoryIsRefused(t *testing.T) {
	t.Parallel()
	const writes, before = 50, 16
	c := startRegions(t, []proctest.Region{{Name: "us-east-1", Nodes: 3}})
	late, full, old := c.Nodes()[0], c.Nodes()[1], c.Nodes()[2]

	stop(t, old)
	restore := keep(t, old)
	must(t, old.Start())
	must(t, old.Ready(within(t, patience)))
	serves(t, c.Nodes())
	settled(t, c)
	stop(t, old) // the others learn its position before
	must(t, old.Start())
	must(t, old.Ready(within(t, patience)))

	stop(t, late)
	conn := dial(t, full.RESP)
	for i := range writes {
		do(t, conn, "SET", fmt.Sprint("write:", i), "acknowledged")
	}
	must(t, c.Kill(full, old))
	latest := keep(t, old)
	restore()

	must(t, late.Start())
	must(t, old.Start())
	must(t, proctest.Until(within(t, patience), func() error {
		if !old.Running() {
			return nil
		}
		if old.Ready(within(t, 0)) != nil {
			return fmt.Errorf("node %s neither serves requests nor ends", old.ID)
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
	must(t, old.Start())
	must(t, old.Ready(within(t, patience)))
	if left := do(t, dial(t, old.RESP), "DBSIZE").Int - before; left != writes {
		t.Errorf("%d of %d acknowledged writes are there", left, writes)
	}
}

// stop stops a node as a supervisor does.
func stop(t *testing.T, node *proctest.Node) {
	t.Helper()
	if code, _, err := node.Terminate(within(t, patience)); err != nil || code != 0 {
		t.Fatalf("node %s ends with %d: %v", node.ID, code, err)
	}
}

// TestAllDirectoriesOfOneMoment restores all nodes from copies of the same moment. No node knows
// about later writes, and all earlier acknowledged writes must be there.
func TestAllDirectoriesOfOneMoment(t *testing.T) {
	t.Parallel()
	c := startRegions(t, []proctest.Region{{Name: "us-east-1", Nodes: 3}})
	serves(t, c.Nodes())
	must(t, c.Kill(c.Nodes()...))
	var restore []func()
	for _, n := range c.Nodes() {
		restore = append(restore, keep(t, n))
	}
	must(t, c.Start(within(t, patience)))
	serves(t, c.Nodes())
	settled(t, c)
	for _, n := range c.Nodes() {
		stop(t, n)
	}
	for _, f := range restore {
		f()
	}
	must(t, c.Start(within(t, patience)))
	if got := do(t, dial(t, c.Nodes()[0].RESP), "GET", "served:0").Str; got != "3" {
		t.Errorf("%s of 3 increments from before the copies are there", got)
	}
}
