package e2e

import (
	"strings"
	"testing"

	"phonond/scripts/harness/proctest"
)

// TestNodeFarBehindCatchesUp kills a node, writes values of 1 to 16 MiB, and starts the node again.
func TestNodeFarBehindCatchesUp(t *testing.T) {
	c := startRegions(t, []proctest.Region{{Name: "eu", Nodes: 3}})
	away := c.Nodes()[2]
	must(t, c.Kill(away))
	client, value := dial(t, c.Nodes()[0].RESP), strings.Repeat("v", 16<<20)
	for size := 1 << 20; size <= len(value); size += 1 << 20 {
		do(t, client, "SET", "k", value[:size])
	}
	must(t, c.Start(within(t, patience)))
	settled(t, c)
}
