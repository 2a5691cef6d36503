package e2e

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"

	"phonond/client"
	"phonond/scripts/harness/proctest"
)

// TestLeavingNodeAnswersInFlightCommands removes a node from the cluster under load. Its clients must get a
// reply to every command, and fail over to the other node. One failure is tolerated, because a stalled machine
// can delay a client's command until its connection has closed.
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
	// LEAVE is rejected until all nodes have reported their version.
	must(t, proctest.Until(within(t, timeout), func() error {
		_, err := proctest.Call(stays.RESP, "PHONON.NODE", "LEAVE", leaves.ID, "FORCE")
		return err
	}))
	code, err := leaves.Exit(within(t, timeout))
	stop()
	running.Wait()
	if err != nil || code != 78 {
		t.Errorf("the removed node exited with code %d (%v), want 78", code, err)
	}
	if n := lost.Load(); n > 1 {
		t.Errorf("%d commands failed, want at most 1", n)
	}
	c.Forget(leaves)
}
