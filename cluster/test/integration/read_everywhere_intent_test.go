package integration

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"phonond/fsm"
)

// TestEveryKindOfWriteIsVisibleToLocalReadsInAllRegions checks that replicas in all regions see each write to a
// read-everywhere key, even if the leader cannot predict the write's keys. Reads then become local again.
func TestEveryKindOfWriteIsVisibleToLocalReadsInAllRegions(t *testing.T) {
	t.Parallel()
	large := strings.Repeat("x", 1<<20)
	withEverywhereKeys(t, nil, func(t *testing.T, c *everywhereCluster) {
		for _, step := range []struct {
			write []string
			want  string
		}{
			{[]string{"EVAL return(redis.call('SET','config:k','script')) 0"}, "script"},
			{[]string{"SET config:k " + large}, large},
			{[]string{"EVAL return(redis.call('SET',KEYS[1],ARGV[1])) 1 config:k y" + large}, "y" + large},
			{[]string{"SWAPDB 0 1"}, ""},
			{[]string{"SET plain renamed", "RENAME plain config:k"}, "renamed"},
			{[]string{"FLUSHALL"}, ""},
			{[]string{"LOCK.ACQUIRE config:k me 60000 WAIT 1000"}, "me"},
		} {
			c.home.run(step.write...)
			if got := c.away.run("GET config:k").Str; got != step.want {
				t.Errorf("after %.40q the west reads %.20q", step.write, got)
			}
			c.waitLocal("config:k")
		}
	})
}

// TestPushDoesNotWaitForWokenBLMoveToReachAllRegions checks that RPUSH returns immediately, although the BLMOVEs
// that it wakes write to a read-everywhere key and so must first notify all regions.
func TestPushDoesNotWaitForWokenBLMoveToReachAllRegions(t *testing.T) {
	t.Parallel()
	const waiters = 5
	withEverywhereKeys(t, nil, func(t *testing.T, c *everywhereCluster) {
		var blocked sync.WaitGroup
		for i := range waiters {
			client := c.connect(c.follower())
			blocked.Go(func() {
				if got := client.run("BLMOVE jobs config:jobs LEFT RIGHT 0").Str; got != fmt.Sprint(i) {
					t.Errorf("waiter %d got %q, want the element with its number", i, got)
				}
			})
			time.Sleep(time.Millisecond)
		}
		for i := range waiters + 2 {
			if took := c.home.latency(fmt.Sprint("RPUSH jobs ", i)); took > westRTT/10 {
				t.Errorf("RPUSH %d took %v, want no cross-region round trip", i, took)
			}
			time.Sleep(westRTT / 4)
		}
		blocked.Wait()
		c.waitLocal("config:jobs")
		if moved, left := c.away.run("LLEN config:jobs").Int, c.away.run("LLEN jobs").Int; moved != waiters || left != 2 {
			t.Errorf("%d elements were moved and %d are left, want 5 and 2", moved, left)
		}
	})
}

// TestSessionExpiryIsNotDelayedByAnotherBlockedExpiry expires two sessions during a partition. Releasing one's
// locks on read-everywhere keys must wait out a read lease; the other's ordinary lock must be released on time.
func TestSessionExpiryIsNotDelayedByAnotherBlockedExpiry(t *testing.T) {
	t.Parallel()
	const locks = 2*fsm.DrainLimit + 1
	withEverywhereKeys(t, nil, func(t *testing.T, c *everywhereCluster) {
		everywhereKey, plain := c.home.run("SESSION.OPEN 3000").Str, c.home.run("SESSION.OPEN 3000").Str
		var acquires []string
		for i := range locks {
			acquires = append(acquires, fmt.Sprintf("LOCK.ACQUIRE config:lock:%d me 0 SESSION %s", i, everywhereKey))
		}
		opened := time.Now()
		c.home.run(append(acquires, "LOCK.ACQUIRE plain me 0 SESSION "+plain)...)
		time.Sleep(2800*time.Millisecond - time.Since(opened))
		c.Net.Cut("east", "west")
		c.home.run("LOCK.ACQUIRE plain next 60000 WAIT 10000")
		if took, held := time.Since(opened), c.home.run("EXISTS config:lock:0").Int; took > 3200*time.Millisecond || held != 1 {
			t.Errorf("the ordinary lock was free after %v, want about 3s; EXISTS of the everywhere lock = %d, want 1", took, held)
		}
		c.Net.HealAll()
		c.Wait("all locks on everywhere keys to be released", func() bool { return c.home.run("DBSIZE").Int == 2 })
		c.waitLocal("config:lock:0")
	})
}

// TestBlockedWriteToLocallyReadKeyIsNotStarved blocks a command that needs an ordinary key and a read-everywhere
// key. Later clients may take the ordinary key ahead of it at most once.
func TestBlockedWriteToLocallyReadKeyIsNotStarved(t *testing.T) {
	t.Parallel()
	withEverywhereKeys(t, nil, func(t *testing.T, c *everywhereCluster) {
		c.home.run("SET mutex x")
		for _, tc := range []struct{ wait, free, take, everywhereKey string }{
			{"BLMOVE src config:dst LEFT LEFT 10", "RPUSH src e", "LPOP src", "config:dst"},
			{"LOCK.MULTI 2 mutex config:mutex me 60000 WAIT 10000", "DEL mutex", "SET mutex x NX", "config:mutex"},
		} {
			var blocked sync.WaitGroup
			waiter := c.connect(c.follower())
			blocked.Go(func() { waiter.run(tc.wait) })
			overtaken := 0
			for ; overtaken < 3; overtaken++ {
				time.Sleep(time.Second)
				if c.home.run(tc.free, tc.take).Str == "" {
					break
				}
			}
			blocked.Wait()
			if served := c.away.run("EXISTS " + tc.everywhereKey).Int; overtaken > 1 || served != 1 {
				t.Errorf("%s was overtaken %d times and served %d times, want at most once and once", tc.wait, overtaken, served)
			}
			c.waitLocal(tc.everywhereKey)
		}
	})
}

// TestOneBlockedWriteDoesNotExhaustRequestIDs blocks one write, and then sends more writes than a node's limit on
// unacknowledged requests.
//
//test:long
func TestOneBlockedWriteDoesNotExhaustRequestIDs(t *testing.T) {
	t.Parallel()
	const clients = 400
	withEverywhereKeys(t, nil, func(t *testing.T, c *everywhereCluster) {
		var writers sync.WaitGroup
		var waited atomic.Int64
		c.Net.Cut("east", "west")
		writers.Go(func() { c.home.run("SET config:k 1") })
		time.Sleep(time.Millisecond)
		for range clients {
			client := c.connect(c.Leader("east"))
			writers.Go(func() {
				for range fsm.MaxUnacked/2/clients + 2 {
					if client.latency("SET plain 1") > westRTT {
						waited.Add(1)
					}
				}
			})
		}
		writers.Wait()
		if waited.Load() > 0 {
			t.Errorf("%d ordinary writes waited for the everywhere write, want 0", waited.Load())
		}
		c.Net.HealAll()
	})
}

// TestScriptTouchingMigratingKeyIsRolledBack checks that TRYAGAIN means that nothing was applied, even if the
// script had already written.
//
//test:long
func TestScriptTouchingMigratingKeyIsRolledBack(t *testing.T) {
	t.Parallel()
	withSetup(t, func(c *Cluster) { c.Net.Latency("east", "west", westRTT) }, func(t *testing.T, c *Cluster) {
		admin, client := c.Client("east-1"), c.Client("east-1")
		defer admin.Close()
		defer client.Close()
		c.WaitLevel(admin)
		admin.run("SET eu:x 1")
		rejected := 0
		stop := repeat(2*time.Millisecond, func() {
			before := client.Do("GET", "n").Str
			v := client.Do("EVAL", "redis.call('INCR', KEYS[1]) return redis.call('GET', 'eu:x')", "1", "n")
			if strings.HasPrefix(v.Str, "TRYAGAIN") {
				rejected++
				if client.Do("GET", "n").Str != before {
					t.Errorf("the script failed with %q, but its INCR was applied", v.Str)
				}
			}
		})
		c.Place(admin, "PREFIX", "eu:", "west")
		c.Place(admin, "PREFIX", "eu:", "default")
		stop()
		if rejected == 0 {
			t.Error("no script overlapped the migration")
		}
	}, Region{"east", 3}, Region{"west", 1})
}

// TestLockWaitDoesNotTimeOutBehindDelayedGrantThatFails delays the grant of a read-everywhere lock by a partition.
// The session of the first waiter ends meanwhile, so the lock is free throughout and the second waiter must get it.
//
//test:long
func TestLockWaitDoesNotTimeOutBehindDelayedGrantThatFails(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name, meanwhile, holder string
	}{{"first waiter fails", "SESSION.CLOSE", "late"}, {"first waiter is served", "SESSION.KEEPALIVE", "first"}} {
		t.Run(tc.name, func(t *testing.T) {
			withEverywhereKeys(t, nil, func(t *testing.T, c *everywhereCluster) {
				session := c.home.run("SESSION.OPEN 60000").Str
				first, late := c.connect(c.follower()), c.connect(c.follower())
				c.Net.Cut("east", "west")
				var blocked sync.WaitGroup
				var granted bool
				blocked.Go(func() { first.Do("LOCK.ACQUIRE", "config:k", "first", "0", "SESSION", session, "WAIT", "10000") })
				time.Sleep(50 * time.Millisecond)
				blocked.Go(func() { granted = len(late.run("LOCK.ACQUIRE config:k late 60000 WAIT 100").Elems) > 0 })
				time.Sleep(500 * time.Millisecond)
				c.home.run(tc.meanwhile + " " + session)
				blocked.Wait()
				if holder := c.home.run("GET config:k").Str; holder != tc.holder || granted != (tc.holder == "late") {
					t.Errorf("holder = %q, second waiter granted = %v; want holder %q", holder, granted, tc.holder)
				}
			})
		})
	}
}
