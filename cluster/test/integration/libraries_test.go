package integration

import (
	"strings"
	"testing"
	"time"

	"phonond/cluster/config"
	"phonond/redisproto/resp"
)

// The tests in this file cover behaviour of Redis on which libraries rely without checking it.

func TestWatchFollowsAKeyThatMigratesAndReturns(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		admin := c.Client("east-1")
		defer admin.Close()
		c.WaitLevel(admin)
		for _, regions := range [][]string{{"west"}, {"east", "west"}} {
			watchers := map[string]*Client{}
			for key := range strings.FieldsSeq("eu:kept eu:written eu:missing eu:missing-written") {
				admin.MustDo("SET", key, "v")
				if strings.HasPrefix(key, "eu:missing") {
					admin.MustDo("DEL", key)
				}
				watchers[key] = c.Client("west-1")
				watchers[key].MustDo("WATCH", key)
			}
			for i, region := range regions {
				c.Place(admin, "PREFIX", "eu:", region)
				if i == 0 {
					admin.run("SET eu:written v", "SET eu:missing-written v", "DEL eu:missing-written")
				}
			}
			for key, watcher := range watchers {
				watcher.run("MULTI", "SET eu:result v")
				if v := watcher.Do("EXEC"); v.IsError() || (v.Kind != resp.Array) != strings.HasSuffix(key, "written") {
					t.Errorf("EXEC after %s has migrated to %v = %+v", key, regions, v)
				}
				watcher.Close()
			}
		}
	}, twoByTwo...)
}

//test:long
func TestResentAcquisitionKeepsItsSession(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		node    string // to which the client reconnects
		acquire []string
		crash   bool // the first node crashes, so that nobody keeps the session alive
	}{
		"same node":       {node: "east-2", acquire: []string{"LOCK.ACQUIRE k me 0 SESSION %s"}},
		"other node":      {node: "west-1", acquire: []string{"LOCK.ACQUIRE k me 0 SESSION %s"}},
		"waiting":         {node: "west-1", acquire: []string{"LOCK.ACQUIRE k me 0 SESSION %s WAIT 0"}},
		"transaction":     {node: "west-1", acquire: []string{"MULTI", "LOCK.ACQUIRE k me 0 SESSION %s", "EXEC"}},
		"after its crash": {node: "west-1", acquire: []string{"LOCK.ACQUIRE k me 0 SESSION %s"}, crash: true},
	} {
		t.Run(name, func(t *testing.T) {
			withCluster(t, func(t *testing.T, c *Cluster) {
				observer, first := c.Client("east-1"), c.Client("east-2")
				defer observer.Close()
				c.WaitLevel(observer)
				id := first.Do("SESSION.OPEN", "10000", "CONN", "GRACE", "2000").Str
				first.MustDo("CLIENT", "SETNAME", "first")
				if tt.crash {
					c.Crash("east-2")
				}
				first.Close()
				if name == "waiting" {
					observer.MustDo("LOCK.ACQUIRE", "k", "other", "5000") // for longer than the grace period
					// A call adopts the session before and after it waits, and only from a connection known to be closed.
					c.Wait("the node to notice the close", func() bool {
						return !strings.Contains(observer.Do("CLIENT", "LIST").Str, " name=first ")
					})
				}
				second := c.Client(tt.node)
				for _, line := range tt.acquire {
					second.run(strings.ReplaceAll(line, "%s", id))
				}
				time.Sleep(time.Minute)
				if owner := lockOwner(observer, "k"); owner != "me" {
					t.Errorf("the lock's owner is %q although its holder is connected", owner)
				}
				second.Close()
				c.Wait("the session to end with the second connection", func() bool { return lockOwner(observer, "k") == "" })
			}, twoByTwo...)
		})
	}
}

func TestAcquiringThroughAPoolLeavesTheSessionWithItsConnection(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		own, near, far := c.Client("east-2"), c.Client("east-2"), c.Client("west-1")
		defer near.Close()
		defer far.Close()
		c.WaitLevel(own)
		c.Transfer("east", "east-1")
		id := own.Do("SESSION.OPEN", "600000", "CONN").Str
		near.MustDo("LOCK.ACQUIRE", "a", "me", "0", "SESSION", id)
		far.MustDo("LOCK.ACQUIRE", "b", "me", "0", "SESSION", id)
		c.PartitionFromPeers("east-2")
		if v := far.Do("LOCK.ACQUIRE", "c", "me", "0", "SESSION", id); !strings.HasPrefix(v.Str, "TRYAGAIN ") {
			t.Errorf("LOCK.ACQUIRE while the session's node is silent = %+v, want TRYAGAIN", v)
		}
		c.Net.HealAll()
		own.Close()
		c.Wait("the session to end", func() bool { return lockOwner(far, "a")+lockOwner(far, "b") == "" })
	}, twoByTwo...)
}

func TestValkeyNames(t *testing.T) {
	t.Parallel()
	withConfig(t, sentinelOn, func(t *testing.T, c *Cluster) {
		client := c.Client("east-1")
		defer client.Close()
		c.WaitLevel(client)
		leader := c.awaitMaster("mymaster", "east", "east-1")
		for _, query := range []string{"GET-PRIMARY-ADDR-BY-NAME mymaster", "PRIMARY mymaster", "PRIMARIES"} {
			if reply := c.askSentinel("east-1", strings.Fields("SENTINEL "+query)...); !strings.Contains(reply, leader) {
				t.Errorf("SENTINEL %s = %q, want the address of %s", query, reply, leader)
			}
		}
		client.MustDo("FUNCTION", "LOAD", "#!lua name=lib\nserver.register_function('add', function(keys) return server.call('INCR', keys[1]) end)")
		expect(t, []resp.Value{client.Do("EVAL", "return server.call('INCR', KEYS[1])", "1", "n"), client.Do("FCALL", "add", "1", "n")}, "1 2")
	}, twoByTwo...)
}

func TestUntrackedAccessesAreErrors(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		client := c.Client("east-1")
		defer client.Close()
		c.WaitLevel(client)
		client.MustDo("SET", "k", "v")
		c.Wait("OBJECT IDLETIME to fail", func() bool { return client.Do("OBJECT", "IDLETIME", "k").IsError() })
		if v := client.Do("CONFIG", "SET", "notify-keyspace-events", "Em"); !strings.Contains(v.Str, "key miss") {
			t.Errorf("CONFIG SET of key miss events = %+v, want an error", v)
		}
	}, twoByTwo...)
}

func TestReportedVersionIsASetting(t *testing.T) {
	t.Parallel()
	newer := func(c *config.Config) { c.RESP.RedisVersion = "7.4.0" }
	withConfig(t, newer, func(t *testing.T, c *Cluster) {
		client := c.Client("east-1")
		defer client.Close()
		info, hello := client.Do("INFO", "server").Str, client.Do("HELLO").Field("version").Str
		if !strings.Contains(info, "redis_version:7.4.0\r\n") || hello != "7.4.0" {
			t.Errorf("HELLO reports version %s, and INFO:\n%s", hello, info)
		}
	}, twoByTwo...)
}
