package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
)

// recoverGroup forces a group that has lost its quorum to continue with the surviving replicas.
func recoverGroup(t *testing.T, c *proctest.Conn, group string) {
	t.Helper()
	must(t, proctest.Until(within(t, timeout), func() error {
		left, err := c.Do("PHONON.RECOVER", group)
		if err == nil && left.IsError() {
			err = errors.New(left.Str)
		}
		if err != nil {
			return err
		}
		v, err := c.Do("PHONON.RECOVER", group, "FROM", left.Field("from").Str)
		if err == nil && v.Str != "OK" {
			err = fmt.Errorf("recovering %s: %+v", group, v)
		}
		return err
	}))
}

// TestRecoveryAfterRegionLoss kills the first of two regions, and recovers its group and the system group in
// the other. They must survive a restart, and readmit the first region's nodes.
func TestRecoveryAfterRegionLoss(t *testing.T) {
	t.Parallel()
	for _, store := range []string{"bolt", "wal"} {
		t.Run(store, func(t *testing.T) {
			t.Parallel()
			c := start(t, "--log-store="+store)
			lost, left := c.Nodes()[:2], c.Nodes()[2:]
			conn := dial(t, left[0].RESP)
			must(t, left[0].AwaitLatestFeatures(within(t, timeout)))
			for i := range 100 {
				do(t, conn, "SET", fmt.Sprint("key:", i), "value")
			}
			awaitConvergence(t, c) // so that the surviving region has all writes
			must(t, c.Kill(lost...))
			recoverGroup(t, conn, "system")
			recoverGroup(t, conn, lost[0].Region)
			wrote := func(conn *proctest.Conn, want int64) {
				t.Helper()
				must(t, proctest.Until(within(t, timeout), func() error {
					if v, err := conn.Do("INCR", "n"); err != nil || v.Kind != resp.Integer || v.Int != want {
						return fmt.Errorf("%+v, %v", v, err)
					}
					return nil
				}))
			}
			wrote(conn, 1)
			if v := do(t, conn, "DBSIZE"); v.Int != 101 {
				t.Errorf("DBSIZE = %d, want 101", v.Int)
			}
			must(t, c.Kill(left...))
			for _, n := range left {
				must(t, n.Start())
			}
			for _, n := range left {
				must(t, n.Ready(within(t, timeout)))
			}
			wrote(dial(t, left[0].RESP), 2)
			for _, n := range lost {
				must(t, n.Start())
			}
			for _, n := range lost {
				must(t, n.Ready(within(t, timeout)))
			}
			wrote(dial(t, lost[0].RESP), 3)
			awaitConvergence(t, c)
			must(t, proctest.Until(within(t, timeout), func() error { // the data from before the recovery must eventually be deleted
				for _, n := range c.Nodes() {
					if _, err := os.Stat(filepath.Join(n.DataDir, "groups", "system")); err == nil {
						return fmt.Errorf("node %s still has the old system group", n.ID)
					}
				}
				return nil
			}))
		})
	}
}
