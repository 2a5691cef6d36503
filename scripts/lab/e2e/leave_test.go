package e2e

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"

	"phonond/client"
	"phonond/scripts/harness/proctest"
)

// TestLeavingNodeAnswersInFlightCommands has a node leave the cluster. Its clients get replies to all their commands, and go on at
// another node. One may fail, because a machine that stalls can keep a client from sending until its connection ends.
func TestLeavingNodeAnswersInFlightCommands(t *testing.T) {
	t.Parallel()
	c := startRegions(t, []proctest.Region{{Name: "east", Nodes: 2}})
	stays, leaves := c.Nodes()[0], c.Nodes()[1]
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	var lost atomic.Int64
	for range 16 {
		cl, err := client.New(client.Config{Addrs: []string{leaves.RESP, stays.RESP}})
		must(t, err)
		t.Cleanup(func() { cl.Close() })
		running.Go(func() {
			for n := int64(1); ctx.Err() == nil; n++ {
				if _, err := cl.Do(t.Context(), "INCR", "n"); err != nil {
					t.Logf("increment %d of a client: %v", n, err)
					lost.Add(1)
				}
			}
		})
	}
	must(t, proctest.Until(within(t, timeout), func() error {
		_, err := proctest.Call(stays.RESP, "PHONON.NODE", "LEAVE", leaves.ID, "FORCE") // until all nodes have confirmed their release
		return err
	}))
	code, err := leaves.Exit(within(t, timeout))
	stop()
	running.Wait()
	if err != nil || code != 1 {
		t.Errorf("the node ended with code %d (%v)", code, err)
	}
	if n := lost.Load(); n > 1 {
		t.Errorf("%d commands have failed", n)
	}
	c.Forget(leaves)
}
