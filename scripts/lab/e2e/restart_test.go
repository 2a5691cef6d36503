package e2e

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"phonond/scripts/harness/proctest"
)

// TestFullClusterCrashLosesNoAcknowledgedWrite kills all nodes under load and starts them again: with their old
// addresses, with new ones for all, and with a new one for a single node. No acknowledged write may
// be lost. PHONOND_ROUNDS is how often this is done.
func TestFullClusterCrashLosesNoAcknowledgedWrite(t *testing.T) {
	t.Parallel()
	c := start(t, spreadKeys)
	all := c.Nodes()
	var loads []*proctest.Load
	for round := range number(t, "PHONOND_ROUNDS", 1) {
		for _, restart := range []struct {
			name  string
			kill  []*proctest.Node
			moved []*proctest.Node
		}{
			{"with the same addresses", all, nil},
			{"with new addresses for all", all, all},
			{"with a new address for one of them", all, all[:1]},
			{"with a new address for one while the others run", all[len(all)-1:], all[len(all)-1:]},
		} {
			load := startLoad(t, fmt.Sprintf("all%d %s", round, restart.name), all)
			loads = append(loads, load)
			must(t, load.Progress(within(t, timeout), steady))
			must(t, c.Kill(restart.kill...))
			if err := load.Stop(); err == nil {
				t.Fatal("no client got an error when its node was killed")
			}
			must(t, c.Move(restart.moved...))
			began := time.Now()
			must(t, c.Start(within(t, timeout)))
			ready := time.Since(began)
			for _, n := range all {
				for _, load := range loads {
					if err := load.Check(n.RESP); err != nil {
						t.Fatalf("restarted %s: by %s: %v", restart.name, n.ID, err)
					}
				}
			}
			awaitConvergence(t, c)
			t.Logf("round %d, %s: ready after %v, %d increments kept", round, restart.name, ready.Round(time.Millisecond), load.Acked())
		}
	}
}

// TestLaggingNodeCatchesUpOnLargeValues kills a node, writes values of 1 to 16 MiB, and restarts the node.
func TestLaggingNodeCatchesUpOnLargeValues(t *testing.T) {
	c := startRegions(t, []proctest.Region{{Name: "eu", Nodes: 3}})
	away := c.Nodes()[2]
	must(t, c.Kill(away))
	client, value := dial(t, c.Nodes()[0].RESP), strings.Repeat("v", 16<<20)
	for size := 1 << 20; size <= len(value); size += 1 << 20 {
		do(t, client, "SET", "k", value[:size])
	}
	must(t, c.Start(within(t, timeout)))
	awaitConvergence(t, c)
}
