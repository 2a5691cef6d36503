package migration_test

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"phonond/cluster/test/clustertest"
	"phonond/redisproto/resp"
)

// TestMigrationLosesNoWrites migrates counters between regions and back while clients of all nodes increment
// them.
func TestMigrationLosesNoWrites(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		admin := c.Client("east-1")
		defer admin.Close()
		c.WaitLevel(admin)
		const keys = 50
		for i := range keys {
			admin.Do("SET", fmt.Sprint("eu:", i), "0")
			admin.Do("SET", fmt.Sprint("other:", i), "0")
		}
		var counts [2][keys]atomic.Int64
		var stop atomic.Bool
		var working sync.WaitGroup
		for w, name := range c.Names() {
			working.Go(func() {
				client := c.Client(name)
				defer client.Close()
				for n := w; !stop.Load(); n += 7 {
					time.Sleep(20 * time.Millisecond)
					for of, prefix := range []string{"eu:", "other:"} {
						if v := client.Do("INCR", fmt.Sprint(prefix, n%keys)); v.Kind != resp.Integer {
							t.Errorf("INCR: %+v", v)
						} else {
							counts[of][n%keys].Add(1)
						}
					}
				}
			})
		}
		working.Go(func() { // each scan must find all keys despite the migration
			client := c.Client("west-2")
			defer client.Close()
			for !stop.Load() {
				found := map[string]bool{}
				for cursor := "0"; ; {
					v := client.Do("SCAN", cursor, "COUNT", "10")
					for _, key := range v.Elems[1].Elems {
						found[key.Str] = true
					}
					cursor = v.Elems[0].Str
					if cursor == "0" {
						break
					}
					time.Sleep(10 * time.Millisecond)
				}
				if len(found) != 2*keys {
					t.Errorf("a scan finds %d keys, want %d: %+v", len(found), 2*keys, client.Do("PHONON.PLACE", "LIST"))
				}
			}
		})
		time.Sleep(200 * time.Millisecond)
		c.Place(admin, "PREFIX", "eu:", "west")
		if here := c.KeysIn(admin, "west"); here != keys {
			t.Errorf("%d keys are in the west, want %d", here, keys)
		}
		time.Sleep(200 * time.Millisecond)
		c.Place(admin, "DEFAULT", "spread")
		time.Sleep(200 * time.Millisecond)
		c.Place(admin, "PREFIX", "eu:", "default")
		c.Place(admin, "DEFAULT", "primary")
		stop.Store(true)
		working.Wait()
		for of, prefix := range []string{"eu:", "other:"} {
			for i := range keys {
				if v := admin.Do("GET", fmt.Sprint(prefix, i)); v.Str != fmt.Sprint(counts[of][i].Load()) {
					t.Errorf("%s%d is %s, want %d", prefix, i, v.Str, counts[of][i].Load())
				}
			}
		}
		if v := admin.Do("DBSIZE"); v.Int != 2*keys {
			t.Errorf("DBSIZE: %+v", v)
		}
		c.CheckDigests()
	}, twoByTwo...)
}

// TestMigrationPreservesLockAndWaiters migrates a lock that a session holds, while a client in each region
// waits for it.
func TestMigrationPreservesLockAndWaiters(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		holder, admin := c.Client("east-1"), c.Client("west-1")
		defer admin.Close()
		defer holder.Close()
		c.WaitLevel(admin)
		session := holder.Do("SESSION.OPEN", "5000").Str
		token := fmt.Sprint(holder.Do("LOCK.ACQUIRE", "eu:lock", "me", "0", "SESSION", session).Elems[0].Int)
		alive := make(chan struct{})
		go func() {
			defer close(alive)
			client := c.Client("east-1")
			defer client.Close()
			for range 12 {
				if v := client.Do("SESSION.KEEPALIVE", session); len(v.Elems) != 2 || v.Elems[1].Int != 0 {
					t.Errorf("SESSION.KEEPALIVE = %+v, want no losses", v)
				}
				time.Sleep(time.Second)
			}
		}()
		first := c.StartWaiter("east-2", "LOCK.ACQUIRE", "eu:lock", "first", "60000", "WAIT", "0")
		time.Sleep(100 * time.Millisecond)
		second := c.StartWaiter("west-2", "LOCK.ACQUIRE", "eu:lock", "second", "60000", "WAIT", "0")
		time.Sleep(100 * time.Millisecond)

		c.Place(admin, "PREFIX", "eu:", "west")
		if c.KeysIn(admin, "west") != 1 {
			t.Error("the lock has not migrated")
		}
		if v := holder.Do("LOCK.CHECK", "eu:lock", token); v.Int != 1 {
			t.Errorf("the holder has lost the lock: %+v", v)
		}
		select {
		case v := <-first:
			t.Errorf("the lock was granted twice: %+v", v)
		case <-time.After(5 * time.Second):
		}
		holder.Do("LOCK.RELEASE", "eu:lock", token)
		v := <-first
		if len(v.Elems) != 3 || fmt.Sprint(v.Elems[0].Int) <= token {
			t.Fatalf("the first waiter got %+v, want a token above %s", v, token)
		}
		admin.Do("LOCK.RELEASE", "eu:lock", fmt.Sprint(v.Elems[0].Int))
		if v := <-second; len(v.Elems) != 3 {
			t.Errorf("the second waiter got %+v, want a grant", v)
		}
		<-alive
	}, twoByTwo...)
}

// TestWholeKeyspaceCommandsWaitOrFailDuringMigration checks that commands that need a consistent view of all keys are
// rejected or wait.
func TestWholeKeyspaceCommandsWaitOrFailDuringMigration(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		admin := c.Client("east-1")
		defer admin.Close()
		c.WaitLevel(admin)
		for i := range 50 {
			admin.Do("SET", fmt.Sprint("eu:", i), "x")
		}
		admin.Do("PHONON.PLACE", "PAUSE")
		admin.MustDo("PHONON.PLACE", "PREFIX", "eu:", "west")
		for args, says := range map[string]string{
			"SWAPDB 0 1":                      "TRYAGAIN SWAPDB is unavailable",
			"PHONON.PLACE PREFIX us: west":    "keys are already being moved",
			"PHONON.PLACE PREFIX eu:* west":   "a prefix is not a pattern",
			"PHONON.PLACE PREFIX eu: nowhere": "there is no region \"nowhere\"",
			"PHONON.PLACE DEFAULT nowhere":    "must be primary or spread",
		} {
			if v := admin.Do(strings.Fields(args)...); !strings.Contains(v.Str, says) {
				t.Errorf("%s: %+v, want %s", args, v, says)
			}
		}
		admin.Do("PHONON.PLACE", "RESUME")
		if v := admin.Do("FLUSHALL"); v.Str != "OK" {
			t.Errorf("FLUSHALL = %+v, want OK", v)
		}
		c.WaitMigrated(admin)
		if v := admin.Do("DBSIZE"); v.Int != 0 {
			t.Errorf("DBSIZE after FLUSHALL = %d, want 0", v.Int)
		}
	}, twoByTwo...)
}

// TestMigratedKeysSurviveRegionLoss checks that keys migrate to a region only while another region replicates
// them, so that they survive the region's loss.
//
//test:long
func TestMigratedKeysSurviveRegionLoss(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		client := c.Client("east-2")
		defer client.Close()
		c.WaitLevel(client)
		const keys = 50
		for i := range keys {
			client.Do("SET", fmt.Sprint("job:", i), "old")
		}
		if !slices.Contains(c.Voters("west"), "east-1") {
			c.T().Fatalf("the group west has the voters %v", c.Voters("west"))
		}
		c.Crash("east-1") // east-1 has group west's only replica outside region west
		client.MustDo("PHONON.PLACE", "PREFIX", "job:", "west")
		time.Sleep(time.Minute)
		if here := c.KeysIn(client, "west"); here != 0 {
			t.Errorf("%d keys migrated without a replica outside the region", here)
		}
		c.Start("east-1")
		c.WaitMigrated(client)
		c.Crash("west-1")
		c.Crash("west-2")
		c.Recover(client, "west")
		c.Wait("all keys to be served", func() bool { return client.Do("DBSIZE").Int == keys })
		for i := range keys {
			if v := client.Do("GETSET", fmt.Sprint("job:", i), "new"); v.Str != "old" {
				t.Errorf("job:%d = %+v, want old", i, v)
			}
		}
	}, twoByTwo...)
}

// TestRecoveredGroupDropsKeysThatMigratedAway recovers a group from a replica that was down while keys migrated away.
// Only their new group may serve them.
func TestRecoveredGroupDropsKeysThatMigratedAway(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		client := c.Client("west-1")
		defer client.Close()
		c.WaitLevel(client)
		const keys = 50
		for i := range keys {
			client.Do("SET", fmt.Sprint("job:", i), "old")
			client.Do("SET", fmt.Sprint("other:", i), "old")
		}
		c.CheckDigests()
		if !slices.Contains(c.Voters("east"), "west-2") {
			c.T().Fatalf("the group east has the voters %v", c.Voters("east"))
		}
		c.Crash("west-2")
		c.Place(client, "PREFIX", "job:", "west")
		client.Do("SET", "job:0", "new")
		c.Crash("east-1")
		c.Crash("east-2")
		c.Start("west-2")
		c.Recover(client, "system")
		c.Recover(client, "east")
		c.Wait("each key to be counted once", func() bool { return client.Do("DBSIZE").Int == 2*keys })
		c.Wait("the new group to serve the migrated keys", func() bool { return client.Do("GET", "job:0").Str == "new" })
		if v := client.Do("SET", "job:1", "new"); v.Str != "OK" {
			t.Errorf("SET = %+v, want OK", v)
		}
		c.Wait("the old copies to be deleted", func() bool { return c.KeysIn(client, "east") == keys })
	}, twoByTwo...)
}
