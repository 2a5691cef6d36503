package integration

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/test/clustertest"
	"phonond/redisproto/resp"
)

// TestRecoverAfterLossOfPrimaryRegion loses the first region, and with it the quorums of its own group and the
// system group. Both are recovered in the other region. The lost nodes then rejoin one at a time, with or
// without their disks.
//
//test:long
func TestRecoverAfterLossOfPrimaryRegion(t *testing.T) {
	t.Parallel()
	for _, wiped := range [][]string{nil, {"east-1"}, {"east-2"}, {"east-1", "east-2"}} {
		withSpreadKeys(t, func(t *testing.T, c *Cluster) {
			client := c.Client("west-1")
			defer client.Close()
			c.WaitLevel(client)
			key := c.keyIn("east")
			token := client.Do("LOCK.ACQUIRE", key, "me", "600000").Elems[0].Int
			client.Do("SET", "{"+key+"}v", "before")
			c.CheckDigests() // wait until the replica in region west has the lock and the value
			for _, name := range []string{"east-1", "east-2"} {
				c.Crash(name)
			}
			if v := client.Do("PHONON.RECOVER", "west"); !v.IsError() {
				t.Errorf("PHONON.RECOVER = %+v, want an error", v)
			}
			c.Recover(client, "system")
			c.Recover(client, "east")
			c.Wait("writes to succeed", func() bool { return client.Do("INCR", "{"+key+"}n").Int == 1 })
			if v := client.Do("GET", "{"+key+"}v"); v.Str != "before" {
				t.Errorf("GET = %+v, want before", v)
			}
			if v := client.Do("LOCK.ACQUIRE", "{"+key+"}other", "me", "600000"); len(v.Elems) == 0 || v.Elems[0].Int < token+1_000_000 {
				t.Errorf("after token %d, the recovered group granted %+v, want a million more for each second since", token, v)
			}
			for _, name := range wiped {
				c.Wipe(name)
			}
			c.Start("east-2")
			c.Wait("east-2 to be one of three voters", func() bool {
				return !slices.ContainsFunc([]string{"system", "east"}, func(group string) bool {
					voters := c.Voters(group)
					return len(voters) < 3 || !slices.Contains(voters, "east-2")
				})
			})
			c.Crash("west-2")
			c.Wait("writes to succeed with west-2 down", func() bool { return client.Do("INCR", "{"+key+"}n").Int == 2 })
			c.Start("west-2")
			c.Start("east-1")
			c.WaitReady(c.Names()...)
			c.CheckDigests()
			c.Wait("leadership to return to the home region", func() bool {
				return c.Leader("east") == "east-1" || c.Leader("east") == "east-2"
			})
			if v := client.Do("INCR", "{"+key+"}n"); v.Int != 3 {
				t.Errorf("INCR = %+v, want 3", v)
			}
		}, twoByTwo...)
	}
}

// TestRecoverFromRestartedSurvivors restarts the surviving nodes before the recovery, so that they have not
// applied their logs. The cluster is too young to have snapshots.
func TestRecoverFromRestartedSurvivors(t *testing.T) {
	t.Parallel()
	withSpreadKeys(t, func(t *testing.T, c *Cluster) {
		client := c.Client("west-1")
		c.WaitLevel(client)
		key := c.keyIn("east")
		client.Do("SET", "{"+key+"}v", "before")
		written := time.Now()
		c.CheckDigests() // wait until the replica in region west has the lock and the value
		client.Close()
		c.crashAll()
		c.Start("west-1")
		c.Start("west-2")
		client = c.Client("west-1")
		defer client.Close()
		c.Recover(client, "system")
		c.Wait("PHONON.RECOVER to report the time of the last entry", func() bool {
			left := client.Do("PHONON.RECOVER", "east")
			replicas := left.Field("replicas").Elems
			if len(replicas) == 0 {
				return false
			}
			last := replicas[0].Field("wall").Int
			return last >= written.UnixMilli() && last <= time.Now().UnixMilli() && left.Field("wall").Int == last-500
		})
		c.Recover(client, "east")
		c.Wait("the recovered group to serve reads", func() bool { return client.Do("GET", "{"+key+"}v").Str == "before" })
	}, twoByTwo...)
}

// TestRecoverWhilePartitionedRegionStillServes recovers the first region's group in the other region, while the
// first is only partitioned and keeps serving. After the partition heals, all nodes must have the recovered
// state. Earlier fencing tokens are invalid, and their holders are notified.
func TestRecoverWhilePartitionedRegionStillServes(t *testing.T) {
	t.Parallel()
	withSpreadKeys(t, func(t *testing.T, c *Cluster) {
		west, east := c.Client("west-1"), c.Client("east-1")
		defer west.Close()
		defer east.Close()
		c.WaitLevel(west)
		key := c.keyIn("east")
		session := east.Do("SESSION.OPEN", "3600000").Str
		token := fmt.Sprint(east.Do("LOCK.ACQUIRE", key, "me", "0", "SESSION", session).Elems[0].Int)
		c.CheckDigests() // wait until the replica in region west has the lock and the value
		c.Net.Cut("east", "west")
		c.Recover(west, "system")
		c.Recover(west, "east")
		if v := east.Do("SET", "{"+key+"}n", "lost"); v.Str != "OK" {
			t.Errorf("SET in the partitioned region = %+v, want OK", v)
		}
		c.Wait("the recovered group to accept writes", func() bool { return west.Do("INCR", "{"+key+"}n").Int == 1 })
		if v := west.Do("LOCK.CHECK", key, token); v.Int != 0 {
			t.Errorf("the old token is valid where the group was recovered: %+v", v)
		}
		if v := west.Do("LOCK.ACQUIRE", key, "other", "3600000"); len(v.Elems) != 0 {
			t.Errorf("another client gets the lock before its holder can have noticed the loss: %+v", v)
		}
		west.Do("LOCK.FORCE", key, fmt.Sprint(west.Do("LOCK.INFO", key).Field("holders").Elems[0].Field("token").Int))
		other := west.Do("LOCK.ACQUIRE", key, "other", "3600000")
		c.Net.HealAll()
		c.Wait("the east to adopt the recovered state", func() bool { return east.Do("GET", "{"+key+"}n").Str == "1" })
		for range 100 {
			if v := east.Do("GET", "{"+key+"}n"); v.Str != "1" {
				t.Fatalf("GET = %+v, want the recovered value 1", v)
			}
		}
		c.WaitReady(c.Names()...)
		c.CheckDigests()
		if v := east.Do("LOCK.CHECK", key, token); v.Int != 0 {
			t.Errorf("the old token is valid: %+v", v)
		}
		if v := east.Do("LOCK.CHECK", key, fmt.Sprint(other.Elems[0].Int)); v.Int != 1 {
			t.Errorf("the new token is not valid: %+v", v)
		}
		if v := east.Do("SESSION.KEEPALIVE", session); len(v.Elems) != 2 || v.Elems[1].Int == 0 {
			t.Errorf("SESSION.KEEPALIVE = %+v, want a reported loss", v)
		}
	}, twoByTwo...)
}

// TestRecoveryAbortsWatchedTransaction recovers the group of a watched key. The client may have read lost
// writes, so EXEC must abort, whether it is sent after the recovery or waits for it.
func TestRecoveryAbortsWatchedTransaction(t *testing.T) {
	t.Parallel()
	longTimeout := func(c *config.Config) {
		clustertest.Spread(c)
		c.RequestTimeout = time.Minute // a partitioned node fails fast after half of this, and a recovery takes up to 9 s
	}
	for _, early := range []bool{false, true} {
		withConfig(t, longTimeout, func(t *testing.T, c *Cluster) {
			admin, client := c.Client("west-1"), c.Client("west-2")
			defer admin.Close()
			defer client.Close()
			c.WaitLevel(admin)
			key := c.keyIn("east")
			client.Do("SET", key, "1")
			client.Do("WATCH", key)
			c.CheckDigests()
			c.Crash("east-1")
			c.Crash("east-2")
			client.Do("MULTI")
			client.Do("INCR", key)
			outcome := make(chan resp.Value, 1)
			if early {
				go func() { outcome <- client.Do("EXEC") }()
				time.Sleep(time.Second)
			}
			c.Recover(admin, "system")
			c.Recover(admin, "east")
			if !early {
				outcome <- client.Do("EXEC")
			}
			if v := <-outcome; v.Kind != resp.NilArray && v.Kind != resp.Nil {
				t.Errorf("EXEC (sent before the recovery: %v) = %+v, want nil", early, v)
			}
			if v := admin.Do("GET", key); v.Str != "1" {
				t.Errorf("GET (EXEC sent before the recovery: %v) = %+v, want 1", early, v)
			}
		}, twoByTwo...)
	}
}

// TestRecoveryResumesAfterCrash kills the surviving nodes at various times after PHONON.RECOVER. They must
// resume the recovery without losing data.
//
//test:long
func TestRecoveryResumesAfterCrash(t *testing.T) {
	t.Parallel()
	for after := time.Duration(0); after < 4*time.Second; after += time.Second {
		withSpreadKeys(t, func(t *testing.T, c *Cluster) {
			client := c.Client("west-1")
			c.WaitLevel(client)
			key := "{" + c.keyIn("east") + "}v"
			client.Do("SET", key, "before")
			c.CheckDigests()
			c.Crash("east-1")
			c.Crash("east-2")
			c.Recover(client, "system")
			left := client.Do("PHONON.RECOVER", "east")
			client.Do("PHONON.RECOVER", "east", "FROM", left.Field("from").Str)
			time.Sleep(after)
			client.Close()
			for _, name := range []string{"west-1", "west-2"} {
				c.Crash(name)
			}
			for _, name := range []string{"west-1", "west-2"} {
				c.Start(name)
			}
			client = c.Client("west-2")
			defer client.Close()
			c.Wait(fmt.Sprint("the data to be readable, with a delay of ", after), func() bool {
				return client.Do("GET", key).Str == "before"
			})
			c.Start("east-1")
			c.Start("east-2")
			c.WaitReady(c.Names()...)
			c.CheckDigests()
			if v := client.Do("GET", key); v.Str != "before" {
				t.Errorf("crash %v into the recovery: GET = %+v, want before", after, v)
			}
		}, twoByTwo...)
	}
}

// TestConcurrentRecoveriesOfSeveralGroups checks that the only surviving node recovers all groups, however two
// operators' commands overlap.
func TestConcurrentRecoveriesOfSeveralGroups(t *testing.T) {
	t.Parallel()
	for after := time.Duration(0); after < 6*time.Second; after += 2 * time.Second {
		withSpreadKeys(t, func(t *testing.T, c *Cluster) {
			client, other := c.Client("east-1"), c.Client("east-1")
			defer client.Close()
			defer other.Close()
			c.WaitLevel(client)
			keys := []string{c.keyIn("east"), c.keyIn("west")}
			for _, key := range keys {
				client.Do("SET", key, "before")
			}
			c.CheckDigests()
			c.Net.Cut("east", "west")
			c.Recover(client, "system")
			groups, from := []string{"east", "west"}, []string{}
			for _, group := range groups {
				from = append(from, client.Do("PHONON.RECOVER", group).Field("from").Str)
			}
			var operators sync.WaitGroup
			for i, with := range []*Client{client, other} {
				operators.Go(func() {
					time.Sleep(time.Duration(i) * after)
					if v := with.Do("PHONON.RECOVER", groups[i], "FROM", from[i]); v.Str != "OK" {
						t.Errorf("after %v, recovering %s = %+v, want OK", after, groups[i], v)
					}
				})
			}
			operators.Wait()
			for _, key := range keys {
				c.Wait(fmt.Sprint("the data to be readable, with a delay of ", after), func() bool {
					return client.Do("GET", key).Str == "before"
				})
			}
		}, Region{Name: "east", Nodes: 1}, Region{Name: "west", Nodes: 1})
	}
}

// TestRecoveryOnBothSidesOfPartition recovers the leaderless groups on each side of a partition. The side that
// recovered the system group wins, and its state replaces that of groups that the other side recovered.
//
//test:long
func TestRecoveryOnBothSidesOfPartition(t *testing.T) {
	t.Parallel()
	withSpreadKeys(t, func(t *testing.T, c *Cluster) {
		west, east := c.Client("west-1"), c.Client("east-1")
		defer west.Close()
		defer east.Close()
		c.WaitLevel(west)
		key := c.keyIn("west")
		west.Do("SET", key, "before")
		c.CheckDigests()
		c.Net.Cut("east", "west")
		west.Do("SET", key, "west")
		c.Recover(west, "system")
		c.Recover(west, "east")
		c.Recover(east, "west")
		c.Wait("both sides to accept writes", func() bool {
			return west.Do("INCR", "{"+key+"}n").Int > 1 && east.Do("INCR", "{"+key+"}n").Int > 4
		})
		east.Do("SET", key, "east")
		c.Net.HealAll()
		c.Wait("the west's state to win", func() bool { return east.Do("GET", key).Str == "west" })
		c.WaitReady(c.Names()...)
		c.CheckDigests()
		if v := east.Do("GET", key); v.Str != "west" {
			t.Errorf("GET = %+v, want west", v)
		}
	}, twoByTwo...)
}

// TestRecoveredGroupRefillsVotersFromLiveNodes loses one region, but not the system group's quorum. The
// recovered group must get its full number of voters among the live nodes.
//
//test:long
func TestRecoveredGroupRefillsVotersFromLiveNodes(t *testing.T) {
	t.Parallel()
	withSpreadKeys(t, func(t *testing.T, c *Cluster) {
		client := c.Client("east-1")
		defer client.Close()
		c.WaitLevel(client)
		key := c.keyIn("west")
		client.Do("SET", key, "v")
		c.CheckDigests()
		c.Crash("west-1")
		c.Crash("west-2")
		c.Recover(client, "west")
		c.Wait("three live voters", func() bool {
			voters := c.Voters("west")
			return len(voters) == 3 && !slices.ContainsFunc(voters, func(v string) bool { return strings.HasPrefix(v, "west-") })
		})
		lost := c.Leader("west")
		other := c.Client("north-1")
		if lost == "north-1" {
			other = c.Client("north-2")
		}
		defer other.Close()
		c.Crash(lost)
		c.Wait("reads to succeed after another crash", func() bool { return other.Do("GET", key).Str == "v" })
		for _, name := range []string{lost, "west-1", "west-2"} {
			c.Start(name)
		}
		c.WaitReady(c.Names()...)
		c.Wait("leadership to return to the home region", func() bool { return strings.HasPrefix(c.Leader("west"), "west-") })
		c.CheckDigests()
	}, Region{"east", 2}, Region{"west", 2}, Region{"north", 2})
}
