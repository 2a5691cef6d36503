package clustertest

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"phonond/cluster/group"
	"phonond/cluster/storage"
	"phonond/redisproto/resp"
)

// members returns the names of a group's replicas as its leader knows them, nil without a leader.
func (c *Cluster) members(name string) []string {
	leader := c.Leader(name)
	if leader == "" {
		return nil
	}
	all := c.nodes[leader].running.Load().Statuses()
	i := slices.IndexFunc(all, func(s group.Status) bool { return s.Group == name })
	if i < 0 {
		return nil
	}
	return slices.Sorted(slices.Values(all[i].Replicas))
}

// TestNodeStays: a node that may stay keeps its replica and its vote if they were not removed yet, and else gets new ones.
func TestNodeStays(t *testing.T) {
	for after, left := time.Duration(0), false; !left; after += 500 * time.Millisecond {
		bubble(t, func(t *testing.T, c *Cluster) {
			client := c.Client("solo-2")
			defer client.Close()
			c.waitLevel(client)
			c.Transfer("solo", "solo-1")
			if v := client.Do("PHONON.NODE", "LEAVE", "solo-1", "FORCE"); v.IsError() {
				t.Fatal(v.Str)
			}
			ended := c.expectEnd("solo-1")
			time.Sleep(after)
			v := client.Do("PHONON.NODE", "STAY", "solo-1")
			if left = strings.Contains(v.Str, "there is no node"); left && after > time.Second {
				c.Wait("it ends", ended)
				return
			}
			if v.IsError() {
				t.Fatal(v.Str)
			}
			c.WaitReady("solo-1") // which must not be ready before it has its vote again
			if names := c.members("solo"); after == 0 && names[0] != "solo-1" || !slices.Contains(c.voters("solo"), "solo-1") {
				t.Errorf("after %v, solo-1 is ready, and the group has %v, with the voters %v", after, names, c.voters("solo"))
			}
			c.Crash("solo-3")
			c.Wait("writes go on with its replica", func() bool { return client.Do("INCR", "after").Kind == resp.Integer })
			c.Start("solo-3")
			c.WaitReady("solo-3")
			c.CheckDigests()
			if ended() {
				t.Errorf("after %v, solo-1 ends although it is to stay", after)
			}
		}, Region{"solo", 3})
	}
}

// voters returns the nodes of a group's voters as its leader knows them.
func (c *Cluster) voters(name string) []string {
	if leader := c.Leader(name); leader != "" {
		for _, s := range c.nodes[leader].running.Load().Statuses() {
			if s.Group == name {
				return s.Voters
			}
		}
	}
	return nil
}

// TestDeletedReplicaStaysDeleted: a node that starts again knows at first only the state with which it came to the
// cluster. It must not open a replica that it has deleted since: an empty one would vote as if it had never voted.
func TestDeletedReplicaStaysDeleted(t *testing.T) {
	var deleted sync.Map // the replicas, as node/directory
	bubbleOf(t, func(c *Cluster) {
		c.Storage = func(node, dir string) (*storage.Storage, error) {
			if _, again := deleted.Load(node + "/" + dir); again {
				t.Errorf("node %s opens %s again", node, dir)
			}
			return c.nodes[node].disk(dir)
		}
	}, func(t *testing.T, c *Cluster) {
		client := c.Client("east-1")
		defer client.Close()
		c.waitLevel(client)
		for _, name := range []string{"east-2", "east-3"} { // so that they come to the cluster with a recent state
			c.Crash(name)
			c.Wipe(name)
			c.Start(name)
			c.WaitReady(name)
		}
		for _, name := range []string{"west-2", "west-3"} { // which take the votes of region west from region east
			c.Add(name, "west")
			c.Start(name)
			c.WaitReady(name)
		}
		said := regexp.MustCompile(`deleted a replica .* node=(\S+) group=(\S+) replica=[^#]+(#\d+)`)
		var found []string
		c.Wait("a node of region east has deleted its replica", func() bool {
			found = said.FindStringSubmatch(c.Logs())
			return found != nil
		})
		name := found[1]
		deleted.Store(name+"/"+found[2]+found[3], true)
		c.Crash(name)
		c.Net.Isolate(name)
		c.Start(name)
		time.Sleep(time.Minute) // whether the node does not open the replica can only be seen after a while
		c.Net.HealAll()
		c.WaitReady(name)
		c.CheckDigests()
	}, Region{"east", 3}, Region{"west", 1})
}

// TestDiskLostBeforeUpgrade: a node that has lost its disk does not hold back the features that it needs to come back.
func TestDiskLostBeforeUpgrade(t *testing.T) {
	for _, remove := range []bool{false, true} {
		bubbleOf(t, func(c *Cluster) { c.Level = 1 }, func(t *testing.T, c *Cluster) {
			client := c.Client("solo-1")
			defer client.Close()
			c.Crash("solo-3")
			c.Wipe("solo-3")
			if v := client.Do("PHONON.STATUS").Field("features"); v.Int > 1 {
				t.Fatalf("the level is %d already", v.Int)
			}
			if remove {
				if v := client.Do("PHONON.NODE", "REMOVE", "solo-3", "FORCE"); v.IsError() {
					t.Fatal(v.Str)
				}
			}
			c.Start("solo-3")
			c.WaitReady("solo-3")
			c.Crash("solo-2")
			c.Wait("writes go on with the new replica", func() bool { return client.Do("INCR", "n").Kind == resp.Integer })
		}, Region{"solo", 3})
	}
}

// TestNeededDisk: a node that starts without its disk, while its group has no majority, must not take the seat of that
// disk: with the disk, the group goes on.
func TestNeededDisk(t *testing.T) {
	bubble(t, func(t *testing.T, c *Cluster) {
		client := c.Client("west-1")
		defer client.Close()
		c.waitLevel(client)
		if v := client.Do("SET", "k", "v"); v.Str != "OK" {
			t.Fatalf("%+v", v)
		}
		c.Crash("east-2")
		c.Crash("east-3")
		if v := client.Do("PHONON.NODE", "REMOVE", "east-3"); !v.IsError() || !strings.Contains(v.Str, "group east has no leader") {
			t.Errorf("%+v", v)
		}
		disk := c.Wipe("east-3")
		c.Start("east-3")
		c.Wait("the node waits", func() bool { return strings.Contains(c.Logs(), "group east has no leader, and may need") })
		c.Crash("east-3")
		c.Restore("east-3", disk)
		c.Start("east-3")
		c.WaitReady("east-3")
		if v := client.Do("GET", "k"); v.Str != "v" {
			t.Errorf("%+v", v)
		}
	}, Region{"east", 3}, Region{"west", 2})
}

// TestEmptyReplicaHasNoVote: the replica on a new disk must not vote for a node that lacks what the lost replica had
// acknowledged. Otherwise a lock is given twice, with the same token.
func TestEmptyReplicaHasNoVote(t *testing.T) {
	bubble(t, func(t *testing.T, c *Cluster) {
		client := c.Client("solo-1")
		defer client.Close()
		c.waitLevel(client)
		c.Transfer("solo", "solo-1")
		c.Transfer("system", "solo-1")
		c.Net.Isolate("solo-2") // which gets no entry from here on
		token := client.Do("LOCK.ACQUIRE", "held", "me", "600000").Elems[0].Int
		c.Crash("solo-1")
		c.Crash("solo-3")
		c.Wipe("solo-3")
		c.Net.HealAll()
		c.Start("solo-3")
		other := c.Client("solo-2")
		defer other.Close()
		for began := time.Now(); time.Since(began) < time.Minute; time.Sleep(100 * time.Millisecond) {
			if v := other.Do("LOCK.ACQUIRE", "held", "other", "600000"); !v.IsError() {
				t.Fatalf("the lock with token %d is given to another owner: %+v", token, v)
			}
		}
		c.Start("solo-1")
		c.WaitReady(c.Names()...)
		if v := other.Do("LOCK.CHECK", "held", fmt.Sprint(token)); v.Int == 0 {
			t.Error("the lock is lost")
		}
		c.CheckDigests()
	}, Region{"solo", 3})
}

// TestNewNodeWhileOneIsDown: a node that joins while one of three voters is down must not get a vote in addition. Four
// voters, of which two are down, would take no writes.
func TestNewNodeWhileOneIsDown(t *testing.T) {
	bubble(t, func(t *testing.T, c *Cluster) {
		client := c.Client("solo-1")
		defer client.Close()
		c.waitLevel(client)
		c.Crash("solo-3")
		c.Add("solo-4", "solo")
		c.Start("solo-4")
		c.Wait("the new node serves clients", func() bool {
			other := c.Client("solo-4")
			defer other.Close()
			return other.Do("INCR", "n").Kind == resp.Integer
		})
		time.Sleep(time.Minute) // in which it would get its vote
		c.Crash("solo-4")
		c.Wait("writes go on", func() bool { return client.Do("INCR", "n").Kind == resp.Integer })
		c.Start("solo-3")
		c.Start("solo-4")
		c.WaitReady(c.Names()...)
		c.CheckDigests()
	}, Region{"solo", 3})
}

// TestNodeMovesAfterItHasJoinedAgain: other nodes must believe the addresses of a node that joined again, however often
// its old process was started after the node had been removed.
func TestNodeMovesAfterItHasJoinedAgain(t *testing.T) {
	bubble(t, func(t *testing.T, c *Cluster) {
		client := c.Client("solo-1")
		c.waitLevel(client)
		var ends atomic.Int32 // of the present process of solo-3
		c.Fatal = func(string, error) { ends.Add(1) }
		if v := client.Do("PHONON.NODE", "LEAVE", "solo-3"); v.IsError() {
			t.Fatal(v.Str)
		}
		client.Close()
		for range 5 {
			c.Wait("solo-3 ends", func() bool { return ends.Load() > 0 })
			c.Crash("solo-3")
			ends.Store(0)
			c.Start("solo-3") // as a supervisor does
		}
		c.Crash("solo-3")
		c.Wipe("solo-3")
		c.Start("solo-3")
		c.WaitReady("solo-3")
		for _, name := range c.Names() {
			c.Crash(name)
		}
		c.Move()
		c.StartAll()
		client = c.Client("solo-1")
		defer client.Close()
		for _, m := range client.Do("PHONON.MEMBERS").Elems {
			if at := m.Field("cluster_addr").Str; at != addr(m.Field("id").Str, c.port(clusterPort)) {
				t.Errorf("solo-1 believes that %s is at %s", m.Field("id").Str, at)
			}
		}
		c.CheckDigests()
	}, Region{"solo", 4})
}
