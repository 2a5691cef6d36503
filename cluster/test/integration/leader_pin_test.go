package integration

import (
	"testing"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/internal/placement"
	"phonond/scripts/harness/virtualtime"
)

//test:long
func TestOperatorsTransferHolds(t *testing.T) {
	t.Parallel()
	virtualtime.Test(t, func(t *testing.T) {
		c := New(t, Region{"a", 2}, Region{"b", 2}, Region{"c", 1})
		c.Goal = placement.GoalRegion
		c.Configure = func(conf *config.Config) {
			if conf.Node == "c-1" {
				sentinelOn(conf)
			}
		}
		defer c.Close()
		c.StartAll()
		staysAt := func(when string, region byte) {
			t.Helper()
			c.Wait("a leader in region "+string(region)+" "+when, func() bool { l := c.Leader("a"); return l != "" && l[0] == region })
			for range 70 {
				time.Sleep(time.Second)
				if leader := c.Leader("a"); leader == "" || leader[0] != region {
					t.Fatalf("%s, leadership moved from region %c to %q", when, region, leader)
				}
			}
		}
		c.Transfer("a", "c-1")
		staysAt("after the transfer", 'c')

		hook := c.connect("c-1", sentinelPort)
		hook.MustDo("SENTINEL", "FAILOVER", "a")
		hook.Close()
		c.Stop("c-1")
		c.Start("c-1")
		staysAt("after a restart of the pinned node, with a stop hook", 'c')

		if v := c.Client("b-1").Do("PHONON.TRANSFER-LEADER", "a"); v.IsError() {
			t.Fatal(v.Str)
		}
		staysAt("after the operator ended the pin", 'a')

		c.Transfer("a", "c-1")
		c.Crash("c-1")
		time.Sleep(45 * time.Second)
		c.Start("c-1")
		staysAt("after the pinned node failed", 'a')
	})
}
