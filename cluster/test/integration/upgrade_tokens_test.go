package integration

import (
	"fmt"
	"strings"
	"testing"

	"phonond/cluster/test/clustertest"
	"phonond/redisproto/feature"
)

// TestRaisingFencingTokensIsRejectedDuringUpgrade checks that PHONON.RAISE-TOKENS is rejected until all nodes are upgraded,
// because release 0.1.0 would halt on its log entry. After the upgrade it works even with a node down.
func TestRaisingFencingTokensIsRejectedDuringUpgrade(t *testing.T) {
	t.Parallel()
	withSetup(t, func(c *Cluster) {
		c.Configure = clustertest.Spread
		c.Level = feature.Base
	}, func(t *testing.T, c *Cluster) {
		client := c.Client("east-1")
		defer client.Close()
		client.Do("PHONON.UPGRADE", "HOLD")
		const above = 1<<48 + 1_000_000
		keys := map[string]string{"east": c.keyIn("east"), "west": c.keyIn("west")}
		c.Crash("west-2")
		if v := client.Do("PHONON.RAISE-TOKENS", fmt.Sprint(above)); !v.IsError() || !strings.Contains(v.Str, "phononctl upgrade finish") {
			t.Errorf("PHONON.RAISE-TOKENS during the upgrade = %+v, want a version-gate error", v)
		}
		for region, key := range keys {
			if v := client.Do("LOCK.ACQUIRE", key, "me", "1000"); v.Elems[0].Int > above {
				t.Errorf("group %s raised its tokens although the command failed", region)
			}
		}
		c.Start("west-2")
		c.WaitReady("west-2")
		client.Do("PHONON.UPGRADE", "FINISH")
		c.WaitLevel(client)
		c.Crash("west-2")
		if v := client.Do("PHONON.RAISE-TOKENS", fmt.Sprint(above)); v.Str != "OK" {
			t.Errorf("PHONON.RAISE-TOKENS with a node down, after the upgrade = %+v, want OK", v)
		}
		for region, key := range keys {
			if v := client.Do("LOCK.ACQUIRE", "{"+key+"}another", "me", "1000"); v.Elems[0].Int <= above {
				t.Errorf("group %s granted token %d, want one above the raised floor", region, v.Elems[0].Int)
			}
		}
		c.CheckDigests()
	}, twoByTwo...)
}
