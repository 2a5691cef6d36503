package integration

import (
	"strconv"
	"testing"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/virtualtime"
)

// leaderless measures how long a group has no leader, until stop is called.
func (c *Cluster) leaderless(group string) (stop func() time.Duration) {
	done, total := make(chan struct{}), make(chan time.Duration)
	go func() {
		var sum time.Duration
		last := time.Now()
		for {
			select {
			case <-done:
				total <- sum
				return
			case <-time.After(time.Millisecond):
			}
			if c.Leader(group) == "" {
				sum += time.Since(last)
			}
			last = time.Now()
		}
	}()
	return func() time.Duration { close(done); return <-total }
}

// keyIn returns a key that lives in a region's group.
func (c *Cluster) keyIn(region string) string {
	client := c.Client(c.Names()[0])
	defer client.Close()
	for _, key := range []string{"lock-a", "lock-b", "lock-c", "lock-d", "lock-e", "lock-f", "lock-g", "lock-h"} {
		n := c.Node(c.Leader(region))
		before := appliedRequests(n.Statuses(), region)
		client.Do("SET", key, "probe")
		client.Do("DEL", key)
		if appliedRequests(n.Statuses(), region) > before {
			return key
		}
	}
	c.t.Fatalf("none of the keys lives in %s", region)
	return ""
}

// TestLockTTLSurvivesClockJumpsAndLeaderChanges acquires a lock for 30 s. Meanwhile the wall clocks jump by up
// to an hour, and leadership changes five times, once by a crash. The lock must last at least 30 s of real
// time, and at most 30 s plus the time without a leader.
func TestLockTTLSurvivesClockJumpsAndLeaderChanges(t *testing.T) {
	t.Parallel()
	virtualtime.Test(t, func(t *testing.T) {
		c := New(t, twoByTwo...)
		c.StartAll()
		key := c.keyIn("east")
		const ttl = 30 * time.Second

		client := c.Client("west-2")
		without := c.leaderless("east")
		asked := time.Now()
		if v := client.Do("SET", key, "me", "NX", "PX", "30000"); v.Str != "OK" {
			t.Fatalf("the lock was not granted: %+v", v)
		}
		granted := time.Now()

		gone := make(chan time.Time)
		go func() {
			poll := c.Client("west-1")
			defer poll.Close()
			for {
				v := poll.Do("GET", key)
				if v.Kind == resp.Nil {
					gone <- time.Now()
					return
				}
				if v.Str != "me" {
					t.Errorf("GET of the lock = %+v, want me", v)
				}
				time.Sleep(10 * time.Millisecond)
			}
		}()

		for i, step := range []func(){
			func() { c.Transfer("east", "east-2") },
			func() { c.Transfer("east", "east-1") },
			func() { c.Transfer("east", "east-2") },
			func() { c.Crash("east-2") },
			func() { c.Start("east-2"); c.WaitReady("east-2"); c.Transfer("east", "east-2") },
		} {
			time.Sleep(3 * time.Second)
			for _, name := range c.Names() {
				hour := time.Hour
				if i%2 == 1 {
					hour = -hour
				}
				c.SetWall(name, hour)
			}
			step()
		}
		when := <-gone
		lost := without()
		if early := when.Sub(asked); early < ttl {
			t.Errorf("the lock expired %v after the request, before its TTL", early)
		}
		// Allow for the polling interval, and for the entry that the poll waits for.
		if late := when.Sub(granted) - ttl; late > lost+500*time.Millisecond {
			t.Errorf("the lock expired %v later than its TTL of %v, with %v without a leader", late, ttl, lost)
		}
		t.Logf("expired after %v, including %v without a leader", when.Sub(asked), lost)
		client.Close()
		c.CheckDigests()
		c.Close()
	})
}

// TestTTLPausesWhileClusterIsDown checks that a TTL does not elapse while no node runs. The TTL may also be
// extended by the time between the last log entry and the shutdown, but no more.
func TestTTLPausesWhileClusterIsDown(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		client := c.Client("east-1")
		client.Do("SET", "k", "v", "PX", "60000")
		time.Sleep(20 * time.Second)
		client.Close()
		c.crashAll()
		time.Sleep(time.Hour)
		c.StartAll()
		client = c.Client("west-1")
		defer client.Close()
		if left := client.Do("PTTL", "k").Int; left < 35_000 || left > 51_000 {
			t.Errorf("PTTL = %d ms after 20 s of a 60 s TTL and an hour of downtime, want 35 to 51 s", left)
		}
		time.Sleep(51 * time.Second)
		if v := client.Do("GET", "k"); v.Kind != resp.Nil {
			t.Errorf("GET after the time to live = %+v, want nil", v)
		}
	}, twoByTwo...)
}

// TestLeaderExpiresKeysWithoutClientAccess checks that the leader writes an entry when keys are due to expire, and none
// otherwise.
func TestLeaderExpiresKeysWithoutClientAccess(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		client := c.Client("east-1")
		defer client.Close()
		for range 3 {
			client.Do("SET", "k", "v", "PX", "5000")
		}
		c.CheckDigests() // wait until every replica has applied all writes
		before := appliedEntries(c)
		time.Sleep(3 * time.Second)
		if n := appliedEntries(c) - before; n != 0 {
			t.Errorf("%d entries were written while nothing was due", n)
		}
		due := time.Now()
		c.Wait("the key to be removed", func() bool { return appliedEntries(c) > before })
		if late := time.Since(due); late > 3*time.Second {
			t.Errorf("the key was removed after %v, want about 2s", late)
		}
		c.CheckDigests()
		idle := appliedEntries(c)
		time.Sleep(time.Minute)
		if n := appliedEntries(c) - idle; n != 0 {
			t.Errorf("%d entries were written by an idle cluster", n)
		}
	}, twoByTwo...)
}

// TestClusterWallTimeAdvancesWithoutLeader checks that leaderless periods do not make the cluster wall time lag
// behind the nodes' clocks. Otherwise clients would see wrong absolute deadlines.
func TestClusterWallTimeAdvancesWithoutLeader(t *testing.T) {
	t.Parallel()
	virtualtime.Test(t, func(t *testing.T) {
		c := New(t, twoByTwo...)
		for _, name := range c.Names() {
			c.Start(name)
			time.Sleep(2 * time.Second)
		}
		c.WaitReady(c.Names()...)
		key := c.keyIn("east")
		first := c.Client("west-1")
		if v := first.Do("TIME"); len(v.Elems) != 2 || v.Elems[0].Str != strconv.FormatInt(time.Now().Unix(), 10) {
			t.Errorf("TIME at %d = %+v", time.Now().Unix(), v)
		}
		first.Close()
		for range 3 {
			leader := c.Leader("east")
			c.Crash(leader)
			client := c.Client(map[bool]string{true: "west-1", false: "west-2"}[leader == "west-2"])
			client.Do("SET", key, "x", "PX", "100000")
			at := client.Do("PEXPIRETIME", key)
			if off := time.Until(time.UnixMilli(at.Int)) - 100*time.Second; off.Abs() > 200*time.Millisecond {
				t.Errorf("after a leader crash, PEXPIRETIME is off by %v", off)
			}
			client.Close()
			c.Start(leader)
			c.WaitReady(leader)
		}
		c.Close()
	})
}
