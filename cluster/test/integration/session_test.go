package integration

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"phonond/cluster/test/clustertest"
	"phonond/redisproto/resp"
)

// lockOwner returns the owner of the lock on key, or "" if it is free.
func lockOwner(client *Client, key string) string {
	info := client.Do("LOCK.INFO", key)
	if len(info.Elems) == 0 {
		return ""
	}
	return info.Field("holders").Elems[0].Field("owner").Str
}

// TestSessionHoldsLocksAcrossRegions checks that a session with locks in two groups ends in both when it
// expires, when it is closed, or when it expires in one of them.
func TestSessionHoldsLocksAcrossRegions(t *testing.T) {
	t.Parallel()
	withSpreadKeys(t, func(t *testing.T, c *Cluster) {
		east, west := c.keyIn("east"), c.keyIn("west")
		client, other := c.Client("west-1"), c.Client("east-1")
		defer client.Close()
		defer other.Close()
		open := func() string {
			t.Helper()
			id := client.Do("SESSION.OPEN", "5000", "NAME", "worker").Str
			for i, key := range []string{west, east} {
				if v := []*Client{client, other}[i].Do("LOCK.ACQUIRE", key, "me", "0", "SESSION", id); v.Kind != resp.Array {
					t.Fatalf("%s: %+v", key, v)
				}
			}
			return id
		}
		free := func() bool { return lockOwner(other, east) == "" && lockOwner(other, west) == "" }

		id := open()
		if !strings.HasSuffix(id, "@west") {
			t.Errorf("session ID = %s, want the suffix @west", id)
		}
		for range 10 {
			time.Sleep(3 * time.Second)
			if v := other.Do("SESSION.KEEPALIVE", id); v.Kind != resp.Array || v.Elems[0].Int != 5000 {
				t.Fatalf("SESSION.KEEPALIVE = %+v", v)
			}
		}
		if owns := other.Do("SESSION.INFO", id).Field("owns"); len(owns.Elems) != 2 {
			t.Errorf("the session owns %+v, want 2 locks", owns)
		}
		if list := other.Do("SESSION.LIST"); len(list.Elems) != 1 {
			t.Errorf("unexpected number of sessions: %d", len(list.Elems))
		}
		silent := time.Now()
		c.Wait("the locks of a silent client to be free", free)
		if since := time.Since(silent); since < 5*time.Second || since > 6*time.Second {
			t.Errorf("the session expired after %v, want 5 to 6 s", since)
		}

		id = open()
		if v := other.Do("SESSION.CLOSE", id); v.Int != 1 || !free() {
			t.Errorf("SESSION.CLOSE = %+v, lock owners %q and %q; want 1 and none", v, lockOwner(other, east), lockOwner(other, west))
		}

		// Partition the regions: the session's keep-alives reach only the west.
		id = client.Do("SESSION.OPEN", "15000").Str
		client.Do("LOCK.ACQUIRE", west, "me", "0", "SESSION", id)
		client.Do("LOCK.ACQUIRE", east, "me", "0", "SESSION", id)
		c.Wait("leaders in their home regions", func() bool {
			return strings.HasPrefix(c.Leader("east"), "east") && strings.HasPrefix(c.Leader("west"), "west")
		})
		c.partitionRegions()
		for cut := time.Now(); time.Since(cut) < 40*time.Second; time.Sleep(time.Second) {
			if v := client.Do("SESSION.KEEPALIVE", id); !v.IsError() {
				t.Errorf("SESSION.KEEPALIVE during the partition = %+v, want an error", v)
			}
		}
		if lockOwner(client, west) != "me" || lockOwner(other, east) != "" {
			t.Errorf("lock owners: west %q, east %q; want me and none", lockOwner(client, west), lockOwner(other, east))
		}
		c.Net.HealAll()
		c.Wait("the expired sub-session to close the session", func() bool {
			return strings.HasPrefix(client.Do("SESSION.KEEPALIVE", id).Str, "NOSESSION ")
		})
		if lockOwner(client, west) != "" {
			t.Error("a session that expired in the east still holds a lock in the west")
		}
	}, twoByTwo...)
}

// TestLockInRemoteRegionIsGrantedDespiteShortWait acquires a lock in another region with a WAIT shorter than the
// round trip that opens the session there.
func TestLockInRemoteRegionIsGrantedDespiteShortWait(t *testing.T) {
	t.Parallel()
	withSpreadKeys(t, func(t *testing.T, c *Cluster) {
		c.Net.Latency("east", "west", 50*time.Millisecond)
		client := c.Client("east-1")
		defer client.Close()
		id := client.Do("SESSION.OPEN", "5000").Str
		if v := client.Do("LOCK.ACQUIRE", c.keyIn("west"), "me", "0", "SESSION", id, "WAIT", "1"); len(v.Elems) != 3 {
			t.Errorf("LOCK.ACQUIRE = %+v, want a grant", v)
		}
	}, twoByTwo...)
}

// TestConnectionBoundSessionClosesWithConnection checks that a CONN session closes with its connection, unless another
// connection has taken it over.
func TestConnectionBoundSessionClosesWithConnection(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		key := c.keyIn("east")
		watcher := c.Client("east-2")
		defer watcher.Close()
		first := c.Client("east-1")
		id := first.Do("SESSION.OPEN", "4000", "CONN", "GRACE", "1000").Str
		first.Do("LOCK.ACQUIRE", key, "me", "0", "SESSION", id)
		time.Sleep(time.Minute)
		if lockOwner(watcher, key) != "me" {
			t.Fatal("the node does not keep the session of an open connection alive")
		}
		first.Close()
		time.Sleep(500 * time.Millisecond)
		second := c.Client("west-1")
		if v := second.Do("SESSION.KEEPALIVE", id, "CONN"); v.Kind != resp.Array {
			t.Fatalf("SESSION.KEEPALIVE = %+v, want an array", v)
		}
		time.Sleep(time.Minute)
		if lockOwner(watcher, key) != "me" {
			t.Fatal("the session of a connection that was taken over has ended")
		}
		second.Close()
		closed := time.Now()
		c.Wait("the lock to be free", func() bool { return lockOwner(watcher, key) == "" })
		if since := time.Since(closed); since < time.Second || since > 1500*time.Millisecond {
			t.Errorf("the session closed %v after its connection, want the grace period of 1s", since)
		}
	}, twoByTwo...)
}

// TestSessionsPerConnectionAreLimited checks the limit, and that closing a session frees its place.
func TestSessionsPerConnectionAreLimited(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		client := c.Client("east-1")
		open := func() (n int) {
			for range 2000 {
				if v := client.Do("SESSION.OPEN", "86400000", "CONN"); v.IsError() {
					break
				}
				n++
			}
			return n
		}
		if n := open(); n != 1000 {
			t.Errorf("unexpected number of sessions: %d", n)
		}
		id := client.Do("SESSION.LIST").Elems[0].Elems[1].Str
		if v := client.Do("SESSION.KEEPALIVE", id, "CONN"); v.IsError() {
			t.Errorf("SESSION.KEEPALIVE CONN of an attached session: %s", v.Str)
		}
		client.Do("SESSION.CLOSE", id)
		c.Wait("a free session slot", func() bool { return !client.Do("SESSION.OPEN", "86400000", "CONN").IsError() })
		client.Close()
		other := c.Client("east-2")
		defer other.Close()
		c.Wait("all sessions to close", func() bool { return len(other.Do("SESSION.LIST").Elems) == 0 })
	}, twoByTwo...)
}

// TestReopenedSessionMovesToNewConnection repeats SESSION.OPEN on another connection: as after a lost reply,
// and after a session that held locks in another group has ended.
//
//test:long
func TestReopenedSessionMovesToNewConnection(t *testing.T) {
	t.Parallel()
	withSpreadKeys(t, func(t *testing.T, c *Cluster) {
		east, west := c.keyIn("east"), c.keyIn("west")
		watcher := c.Client("east-2")
		defer watcher.Close()
		for round := range 3 {
			first, second := c.Client("east-1"), c.Client("east-2")
			id := first.Do("SESSION.OPEN", "4000", "ID", "worker", "CONN").Str
			second.Do("SESSION.OPEN", "4000", "ID", "worker", "CONN")
			second.Do("LOCK.ACQUIRE", east, "me", "0", "SESSION", id)
			var v resp.Value
			switch round {
			case 0, 1:
				v = second.Do("LOCK.ACQUIRE", west, "me", "0", "SESSION", id)
			case 2:
				v = second.Do("LOCK.ACQUIRE", west, "me", "0", "SESSION", id, "WAIT", "1000")
			}
			if v.Kind != resp.Array {
				t.Fatalf("round %d: LOCK.ACQUIRE = %+v, want a grant", round, v)
			}
			first.Close()
			time.Sleep(time.Minute)
			if lockOwner(watcher, east) != "me" || lockOwner(watcher, west) != "me" {
				t.Fatal("the session closed with its first connection")
			}
			second.Close()
			c.Wait("the locks to be free", func() bool { return lockOwner(watcher, east) == "" && lockOwner(watcher, west) == "" })
		}
	}, twoByTwo...)
}

// TestSessionAgeGrowsInIdleGroup checks that the reported age of a session grows even if its group applies no
// entries.
func TestSessionAgeGrowsInIdleGroup(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		client := c.Client("east-2")
		defer client.Close()
		id := client.Do("SESSION.OPEN", "60000").Str
		time.Sleep(20 * time.Second)
		for name, v := range map[string]resp.Value{"SESSION.INFO": client.Do("SESSION.INFO", id), "SESSION.LIST": client.Do("SESSION.LIST").Elems[0]} {
			if age := v.Field("open-ms").Int; age < 19_000 || age > 22_000 {
				t.Errorf("%s after 20 s: open-ms = %d, want about 20000", name, age)
			}
		}
	}, twoByTwo...)
}

// TestEventsResumeFromCursorAfterLeaderChange checks that EVENTS returns each event of a lock exactly once and
// in order.
func TestEventsResumeFromCursorAfterLeaderChange(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		key := c.keyIn("east")
		node := "west-1"
		client, reader := c.Client(node), c.Client(node)
		defer client.Close()
		defer reader.Close()
		cursor := reader.Do("EVENTS", key, "FROM", "$").Elems[0].Str
		waiting := make(chan resp.Value, 1)
		go func() {
			v, _ := reader.Try("EVENTS", key, "FROM", cursor, "BLOCK", "0")
			waiting <- v
		}()
		time.Sleep(30 * time.Second)
		var seen []string
		note := func(v resp.Value) {
			if v.Kind != resp.Array {
				t.Fatalf("EVENTS = %+v, want an array", v)
			}
			cursor = v.Elems[0].Str
			for _, e := range v.Elems[1].Elems {
				seen = append(seen, e.Field("event").Str+" "+e.Field("owner").Str)
			}
		}
		began := time.Now()
		token := client.Do("LOCK.ACQUIRE", key, "a", "60000").Elems[0].Int
		note(<-waiting)
		if since := time.Since(began); since > time.Second {
			t.Errorf("the event arrived after %v, want at most 1s", since)
		}
		if down := c.Leader("east"); down != node {
			c.Crash(down)
			c.Wait("a new leader", func() bool { return c.Leader("east") != "" && c.Leader("east") != down })
		}
		client.Do("LOCK.RELEASE", key, strconv.FormatInt(token, 10))
		for i := range 3 {
			v := client.Do("LOCK.ACQUIRE", key, fmt.Sprint("owner-", i), "60000")
			client.Do("LOCK.FORCE", key, strconv.FormatInt(v.Elems[0].Int, 10), "REASON", "test")
		}
		for len(seen) < 8 {
			before := len(seen)
			note(reader.Do("EVENTS", key, "FROM", cursor, "COUNT", "3"))
			if len(seen) == before {
				break
			}
		}
		want := "granted a,released a,granted owner-0,forced owner-0,granted owner-1,forced owner-1,granted owner-2,forced owner-2"
		if got := strings.Join(seen, ","); got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
		if v := reader.Do("EVENTS", key, "FROM", "east:999999"); !v.IsError() {
			t.Errorf("EVENTS with a future cursor = %+v, want an error", v)
		}
		if v := reader.Do("EVENTS", "*", "FROM", "0"); len(v.Elems) != 2 || len(v.Elems[1].Elems) != 8 {
			t.Errorf("EVENTS * FROM 0 = %+v, want 8 events", v)
		}
		if top := reader.Do("LOCK.TOP"); len(top.Elems) != 1 {
			t.Errorf("LOCK.TOP = %+v, want one lock", top)
		}
	}, twoByTwo...)
}

// TestSessionChannelAnnouncesLostLocks checks that a subscriber to a session's channel, on any node, is notified
// immediately when the session loses a lock in any region, and when it closes.
func TestSessionChannelAnnouncesLostLocks(t *testing.T) {
	t.Parallel()
	withSpreadKeys(t, func(t *testing.T, c *Cluster) {
		client := c.Client("east-1")
		defer client.Close()
		id := client.Do("SESSION.OPEN", "60000").Str
		var listening []*clustertest.Subscriber
		for _, name := range c.Names() {
			s := c.Subscribe(name, "SUBSCRIBE", "__session__:"+id)
			defer s.Close()
			listening = append(listening, s)
		}
		expectMessages := func(want ...string) {
			t.Helper()
			began := time.Now()
			c.Wait("all subscribers to be notified", func() bool {
				return !slices.ContainsFunc(listening, func(s *clustertest.Subscriber) bool { return len(s.Got()) < len(want) })
			})
			if since := time.Since(began); since > 200*time.Millisecond {
				t.Errorf("subscribers were notified after %v, want at most 200ms", since)
			}
			for i, s := range listening {
				if got := strings.Join(s.Got(), ","); got != strings.Join(want, ",") {
					t.Errorf("%s received %s", c.Names()[i], got)
				}
			}
		}
		lost, ended := "__session__:"+id+" lost", "__session__:"+id+" ended"
		for _, region := range []string{"east", "west"} {
			key := c.keyIn(region)
			v := client.Do("LOCK.ACQUIRE", key, "me", "0", "SESSION", id)
			client.Do("LOCK.FORCE", key, strconv.FormatInt(v.Elems[0].Int, 10))
		}
		for name, v := range map[string]resp.Value{"SESSION.INFO": client.Do("SESSION.INFO", id), "SESSION.LIST": client.Do("SESSION.LIST").Elems[0]} {
			if n := v.Field("losses").Int; n != 2 {
				t.Errorf("%s shows %d losses, want 2 (one per region)", name, n)
			}
		}
		expectMessages(lost, lost)
		client.Do("SESSION.CLOSE", id)
		expectMessages(lost, lost, ended, ended) // one "ended" message from each group that the session used
	}, twoByTwo...)
}

// TestReopeningSessionRenewsTTL checks that a second SESSION.OPEN returns the existing session and restarts its
// TTL.
func TestReopeningSessionRenewsTTL(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		client := c.Client("east-1")
		defer client.Close()
		for range 4 {
			id := client.Do("SESSION.OPEN", "5000", "ID", "s").Str
			time.Sleep(4 * time.Second)
			if v := client.Do("SESSION.INFO", id); v.IsError() {
				t.Error(v.Str)
			}
		}
	}, twoByTwo...)
}

// TestLockWaitFailsIfSessionExpiredInKeysRegion uses a session that has expired in the key's region but is still open in
// its own. The node must not retry forever.
func TestLockWaitFailsIfSessionExpiredInKeysRegion(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		key := c.keyIn("east")
		client := c.Client("west-1")
		defer client.Close()
		id := client.Do("SESSION.OPEN", "15000").Str
		client.Do("LOCK.ACQUIRE", key, "me", "0", "SESSION", id)
		c.Wait("leaders in their home regions", func() bool {
			return strings.HasPrefix(c.Leader("east"), "east") && strings.HasPrefix(c.Leader("west"), "west")
		})
		c.partitionRegions()
		for cut := time.Now(); time.Since(cut) < 40*time.Second; time.Sleep(time.Second) {
			client.Do("SESSION.KEEPALIVE", id) // during the partition, the keepalive reaches only region west
		}
		c.Net.HealAll()
		c.Wait("the west to reach the east", func() bool { return !client.Do("GET", key).IsError() })
		if v := client.Do("LOCK.ACQUIRE", key, "me", "0", "SESSION", id, "WAIT", "60000"); !strings.HasPrefix(v.Str, "NOSESSION ") {
			t.Errorf("LOCK.ACQUIRE = %+v, want \"NOSESSION\"", v)
		}
	}, twoByTwo...)
}

// partitionRegions partitions the two regions of twoByTwo from each other.
func (c *Cluster) partitionRegions() {
	for _, a := range []string{"east-1", "east-2"} {
		for _, b := range []string{"west-1", "west-2"} {
			c.Net.Cut(a, b)
		}
	}
}
