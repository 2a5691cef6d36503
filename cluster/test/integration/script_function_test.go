package integration

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"phonond/redisproto/resp"
)

// library returns the source of a library with one function of the same name.
func library(name, body string) string {
	return "#!lua name=" + name + "\nredis.register_function('" + name + "', function(keys, args) " + body + " end)"
}

func (c *Client) load(t *testing.T, name, body string) {
	t.Helper()
	if v := c.Do("FUNCTION", "LOAD", "REPLACE", library(name, body)); v.Str != name {
		t.Fatalf("%s was not loaded: %v", name, v)
	}
}

// TestFunctionIsCallableOnAllNodes checks that a function loaded on one node can be called on every node, with
// keys of every region, before and after a restart of all nodes.
func TestFunctionIsCallableOnAllNodes(t *testing.T) {
	t.Parallel()
	withSpreadKeys(t, func(t *testing.T, c *Cluster) {
		first := c.Client("west-1")
		defer first.Close()
		first.load(t, "put", "return redis.call('set', keys[1], args[1])") // FUNCTION LOAD must work even right after the cluster has started
		first.load(t, "take", "return redis.call('getdel', keys[1])")
		check := func(nodes ...string) {
			t.Helper()
			for _, node := range nodes {
				client := c.Client(node)
				defer client.Close()
				for _, region := range []string{"east", "west"} {
					key := c.keyIn(region)
					if v := client.Do("FCALL", "put", "1", key, node); v.Str != "OK" {
						t.Errorf("%s, key in %s = %v, want OK", node, region, v)
					}
					if v := client.Do("FCALL", "TAKE", "1", key); v.Str != node {
						t.Errorf("%s, key in %s: %v", node, region, v)
					}
				}
				if v := client.Do("FUNCTION", "LIST"); len(v.Elems) != 2 {
					t.Errorf("FUNCTION LIST on %s = %v, want 2 libraries", node, v)
				}
			}
		}
		check(c.Names()...)
		c.crashAll()
		c.StartAll()
		c.WaitReady(c.Names()...)
		check(c.Names()...)
		c.CheckDigests()
	}, twoByTwo...)
}

// TestJoinedNodeHasFunctions checks that a new node can list and call the functions loaded before it joined.
func TestJoinedNodeHasFunctions(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		client := c.Client("solo-1")
		defer client.Close()
		client.load(t, "f", "return 7")
		c.Add("solo-9", "solo")
		c.Start("solo-9")
		c.WaitReady("solo-9")
		joined := c.Client("solo-9")
		defer joined.Close()
		if v := joined.Do("FUNCTION", "LIST", "WITHCODE"); len(v.Elems) != 1 || v.Elems[0].Field("library_code").Str != library("f", "return 7") {
			t.Errorf("FUNCTION LIST on the new node = %v, want library f", v)
		}
		if v := joined.Do("FCALL", "f", "0"); v.Int != 7 {
			t.Errorf("FCALL = %v, want 7", v)
		}
	}, Region{"solo", 3})
}

// TestLeaderFindsFunctionLoadedDuringPartition loads a function while the keys' leader is partitioned, and then
// calls it on that leader.
func TestLeaderFindsFunctionLoadedDuringPartition(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		first := c.Client("solo-1")
		defer first.Close()
		c.WaitLevel(first)
		for round := range 5 {
			leader, other := c.Leader("solo"), ""
			for _, node := range c.Names() {
				if node != leader {
					other = node
				}
			}
			client := c.Client(other)
			name := fmt.Sprint("f", round)
			c.Net.Isolate(leader)
			c.Wait("FUNCTION LOAD to succeed without the leader", func() bool {
				return client.Do("FUNCTION", "LOAD", "REPLACE", library(name, "return 7")).Str == name
			})
			c.Net.HealAll()
			c.Transfer("solo", leader)
			if v := client.Do("FCALL", name, "1", "k"); v.Int != 7 {
				t.Errorf("round %d: FCALL = %v, want 7", round, v)
			}
			client.Close()
		}
	}, Region{"solo", 3})
}

func TestRetiringAFunctionNeedsEveryRunningNode(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		admin := c.Client("east-1")
		defer admin.Close()
		admin.load(t, "f", "return 1")
		c.Net.Isolate("west-2")
		c.Wait("the same code to be accepted", func() bool {
			return admin.Do("FUNCTION", "LOAD", "REPLACE", library("f", "return 1")).Str == "f"
		})
		unconfirmed := func(args ...string) {
			t.Helper()
			if v := admin.Do(args...); !v.HasPrefix("TIMEOUT") || !strings.Contains(v.Str, "node west-2 ") {
				t.Errorf("%q = %v, want a TIMEOUT that names west-2", args, v)
			}
		}
		for range 2 { // the repetition changes nothing
			unconfirmed("FUNCTION", "LOAD", "REPLACE", library("f", "return 2"))
		}
		admin.load(t, "added", "return 1")
		for range 2 {
			unconfirmed("FUNCTION", "DELETE", "added")
		}

		c.Net.HealAll()
		c.Wait("the change to be confirmed", func() bool {
			return admin.Do("FUNCTION", "LOAD", "REPLACE", library("f", "return 2")).Str == "f"
		})
		admin.MustDo("FUNCTION", "DELETE", "added")
		if v := admin.Do("FUNCTION", "DELETE", "added"); v.Str != "ERR Library not found" {
			t.Errorf("FUNCTION DELETE after its confirmation = %v, want ERR Library not found", v)
		}
	}, Region{"east", 3}, Region{"west", 3})
}

func TestTransactionCannotCallAFunctionAfterChangingIt(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		client := c.Client("solo-1")
		defer client.Close()
		client.load(t, "f", "return 1")
		replace := []string{"FUNCTION", "LOAD", "REPLACE", library("f", "return 2")}
		for _, call := range []string{"FCALL", "FCALL_RO"} {
			client.MustDo("MULTI")
			client.MustDo(replace...)
			if v, end := client.Do(call, "f", "0"), client.Do("EXEC"); !v.IsError() || !end.HasPrefix("EXECABORT") {
				t.Errorf("%s = %v and EXEC = %v, want both rejected", call, v, end)
			}
		}
		client.MustDo("MULTI")
		client.MustDo("FCALL", "f", "0")
		client.MustDo(replace...)
		if v := client.Do("EXEC"); len(v.Elems) != 2 || v.Elems[0].Int != 1 {
			t.Errorf("EXEC = %v, want the old function's result, and the library's name", v)
		}
	}, Region{"solo", 1})
}

// TestFunctionReplaceIsAtomic checks that each concurrent call runs the old or the new function, and the new
// one once FUNCTION LOAD has returned.
//
//test:long
func TestFunctionReplaceIsAtomic(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		admin := c.Client("us-1")
		defer admin.Close()
		const last = 20
		admin.load(t, "version", "return 0")
		done := make(chan int)
		for _, node := range c.Names() {
			client := c.Client(node)
			go func() {
				defer client.Close()
				seen := int64(0)
				calls := 0
				for seen < last {
					v := client.Do("FCALL", "version", "0")
					if v.Kind != resp.Integer || v.Int < seen {
						t.Errorf("%s: FCALL = %v after version %d, want no older version", node, v, seen)
						break
					}
					seen = v.Int
					calls++
					time.Sleep(time.Millisecond)
				}
				done <- calls
			}()
		}
		checker := c.Client("eu-2")
		defer checker.Close()
		for i := 1; i <= last; i++ {
			admin.load(t, "version", fmt.Sprint("return ", i))
			if v := checker.Do("FCALL", "version", "0"); v.Int != int64(i) {
				t.Errorf("FCALL = %v after version %d was loaded", v, i)
			}
		}
		for range c.Names() {
			if calls := <-done; calls < last {
				t.Errorf("a client made only %d calls, want at least one per version", calls)
			}
		}
	}, Region{"eu", 3}, Region{"us", 1})
}

// TestConcurrentFunctionLoadsLoseNoLibrary checks that libraries loaded concurrently on all nodes all exist
// afterwards, and that only one of those that register the same function is accepted.
func TestConcurrentFunctionLoadsLoseNoLibrary(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		replies := make(chan resp.Value)
		for _, node := range c.Names() {
			client := c.Client(node)
			go func() {
				defer client.Close()
				own := strings.ReplaceAll(node, "-", "_")
				replies <- client.Do("FUNCTION", "LOAD", library(own, "return 1"))
				replies <- client.Do("FUNCTION", "LOAD", "#!lua name=x"+own+"\nredis.register_function('same', function() end)")
			}()
		}
		rejected := 0
		for range 2 * len(c.Names()) {
			if v := <-replies; v.Str == "ERR Function same already exists" {
				rejected++
			} else if v.IsError() {
				t.Error(v)
			}
		}
		if nodes := len(c.Names()); rejected != nodes-1 {
			t.Errorf("%d of %d libraries with the same function were rejected, want all but one", rejected, nodes)
		}
		client := c.Client("solo-1")
		defer client.Close()
		if v := client.Do("FUNCTION", "LIST"); len(v.Elems) != len(c.Names())+1 {
			t.Errorf("FUNCTION LIST = %v", v)
		}
	}, Region{"solo", 5})
}

// TestFunctionLibrariesHaveSizeLimit checks that the total size of libraries is limited, and that loaded
// libraries survive a rejected load.
func TestFunctionLibrariesHaveSizeLimit(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		client := c.Client("solo-1")
		defer client.Close()
		loaded := 0
		var v resp.Value
		for loaded < 5 {
			v = client.Do("FUNCTION", "LOAD", library(fmt.Sprint("f", loaded), "return '"+strings.Repeat("<\xff", 150_000)+"'"))
			if v.IsError() {
				break
			}
			loaded++
		}
		if loaded != 3 || !strings.HasPrefix(v.Str, "ERR the function libraries would total 120") {
			t.Errorf("%d libraries of 300 kB were loaded, then %v; want 3, then a size error", loaded, v)
		}
		if v := client.Do("FCALL", "f2", "0"); v.Str != strings.Repeat("<\xff", 150_000) {
			t.Errorf("FCALL f2 = %.100q, want the library's string", v.Str)
		}
	}, Region{"solo", 3})
}

// TestFunctionRunsWithCallersPermissions applies the caller's ACL rules to the commands of a function.
func TestFunctionRunsWithCallersPermissions(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		admin, bob := c.Client("us-1"), c.Client("us-1")
		defer admin.Close()
		defer bob.Close()
		c.WaitLevel(admin)
		admin.load(t, "read", "return redis.call('get', args[1])")
		admin.load(t, "drop", "return redis.call('del', keys[1])")
		admin.MustDo("ACL", "SETUSER", "bob", "on", ">pw", "~a*", "+@all", "-del")
		admin.Do("MSET", "a", "mine", "b", "secret")
		bob.Do("AUTH", "bob", "pw")
		for _, step := range []struct{ call, want string }{
			{"FCALL read 0 a", "mine"},
			{"FCALL read 0 b", "ERR The user executing the script can't access at least one of the keys"},
			{"FCALL drop 1 a", "ERR The user executing the script can't run this command"},
			{"FCALL drop 1 b", "NOPERM "},
			{"FUNCTION FLUSH", "NOPERM "},
			{"FUNCTION LIST", "NOPERM "},
		} {
			if v := bob.Do(strings.Fields(step.call)...); !strings.HasPrefix(v.Str, step.want) {
				t.Errorf("%s: %v", step.call, v)
			}
		}
	}, Region{"eu", 3}, Region{"us", 1})
}
