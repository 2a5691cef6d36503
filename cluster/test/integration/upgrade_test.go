package integration

import (
	"strings"
	"testing"
	"time"

	"phonond/redisproto/feature"
)

// TestUpgradeKeepsOldFormatsUntilOperatorFinishesIt checks that an upgraded cluster writes nothing that its old release
// cannot read until the operator finishes the upgrade, across leader changes and restarts. Commands that need
// the new release fail with an error that says how to finish the upgrade.
func TestUpgradeKeepsOldFormatsUntilOperatorFinishesIt(t *testing.T) {
	t.Parallel()
	for _, old := range []int{feature.Base, feature.Members, feature.Chunks} {
		withSetup(t, func(c *Cluster) { c.Level = old }, func(t *testing.T, c *Cluster) {
			client := c.Client("solo-1")
			defer client.Close()
			level := func() int64 { return client.Do("PHONON.STATUS").Field("features").Int }
			if v := client.Do("PHONON.UPGRADE", "HOLD"); v.IsError() || v.Field("held").Int != 1 || v.Field("back_to").Str == "" {
				t.Fatalf("PHONON.UPGRADE HOLD = %+v", v)
			}
			time.Sleep(time.Minute) // give the leader time to raise the feature level by mistake
			c.Crash("solo-2")
			c.Start("solo-2")
			c.WaitReady("solo-2")
			for _, node := range []string{"solo-2", "solo-3"} {
				client.Do("PHONON.TRANSFER-LEADER", "system", node)
				time.Sleep(10 * time.Second)
			}
			if level() != int64(old) {
				t.Fatalf("feature level = %d, want it unchanged", level())
			}
			merges := [][]string{{"REF.MERGE", "r", "p", "", "payload"}, {"REF.RELEASE", "r", "p", "DEFER"}}
			for _, args := range merges {
				if v := client.Do(args...); !v.IsError() || !strings.Contains(v.Str, "phononctl upgrade finish") {
					t.Errorf("%s: %+v", args, v)
				}
			}
			if old < feature.Members {
				for _, command := range []string{
					"PFADD k a", "EVAL return{redis.call('PFADD',KEYS[1],'a')} 1 k", "CLIENT TRACKING ON",
					"PHONON.NODE LEAVE solo-3 FORCE", "PHONON.RAISE-TOKENS 1000000", "PHONON.RESTORE BEGIN id 1",
					"ACL SETUSER app on >x",
				} {
					if v := client.Do(strings.Fields(command)...); !v.IsError() || !strings.Contains(v.Str, "phononctl upgrade finish") {
						t.Errorf("%s: %+v", command, v)
					}
				}
				c.Crash("solo-3")
				c.Wipe("solo-3")
				c.Start("solo-3")
				c.Wait("the wiped node to log that it waits for the upgrade", func() bool {
					return strings.Contains(c.Logs(), "phononctl upgrade finish")
				})
			}
			client.Do("PHONON.UPGRADE", "FINISH")
			c.Wait("the upgrade to finish", func() bool { return level() == feature.Highest })
			if v := client.Do("PHONON.UPGRADE", "STATUS"); v.IsError() || v.Field("held").Int != 0 || v.Field("back_to").Str != "" {
				t.Errorf("PHONON.UPGRADE STATUS = %+v", v)
			}
			c.WaitReady("solo-3")
			if v := client.Do("PFADD", "k", "a"); v.Int != 1 {
				t.Errorf("PFADD = %+v, want 1", v)
			}
			for _, args := range merges {
				if v := client.Do(args...); v.IsError() {
					t.Errorf("%s: %+v", args, v)
				}
			}
			if v := client.Do("PHONON.UPGRADE", "HOLD"); !strings.Contains(v.Str, "too late to roll back to release 0.7.0") {
				t.Errorf("PHONON.UPGRADE HOLD = %+v, want \"too late to roll back to release 0.7.0\"", v)
			}
			c.CheckDigests()
		}, Region{"solo", 3})
	}
}
