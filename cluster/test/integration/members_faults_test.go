package integration

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"phonond/cluster/internal/group/storage"
	"phonond/cluster/status"
	"phonond/redisproto/resp"
)

// members returns the nodes of a group's replicas according to its leader, or nil if there is no leader.
func (c *Cluster) members(name string) []string {
	leader := c.Leader(name)
	if leader == "" {
		return nil
	}
	all := c.Node(leader).Statuses()
	i := slices.IndexFunc(all, func(s status.Status) bool { return s.Group == name })
	if i < 0 {
		return nil
	}
	return slices.Sorted(slices.Values(all[i].Replicas))
}

// TestNodeRemovalCanBeCancelled checks that after PHONON.NODE STAY a node keeps its replica and vote if they were
// not removed yet, and otherwise gets new ones.
//
//test:long
func TestNodeRemovalCanBeCancelled(t *testing.T) {
	t.Parallel()
	for after, left := time.Duration(0), false; !left; after += 500 * time.Millisecond {
		withCluster(t, func(t *testing.T, c *Cluster) {
			client := c.Client("solo-2")
			defer client.Close()
			c.WaitLevel(client)
			c.Transfer("solo", "solo-1")
			client.MustDo("PHONON.NODE", "LEAVE", "solo-1", "FORCE")
			ended := c.expectExit("solo-1")
			time.Sleep(after)
			v := client.Do("PHONON.NODE", "STAY", "solo-1")
			left = strings.Contains(v.Str, "there is no node")
			if left && after > time.Second {
				c.Wait("solo-1 to exit", ended)
				return
			}
			if v.IsError() {
				t.Fatal(v.Str)
			}
			c.WaitReady("solo-1") // solo-1 must not become ready until it is a voter again
			if names := c.members("solo"); after == 0 && names[0] != "solo-1" || !slices.Contains(c.Voters("solo"), "solo-1") {
				t.Errorf("after %v, solo-1 is ready, and the group has %v, with the voters %v", after, names, c.Voters("solo"))
			}
			c.Crash("solo-3")
			c.Wait("writes to succeed with solo-1's replica", func() bool { return client.Do("INCR", "after").Kind == resp.Integer })
			c.Start("solo-3")
			c.WaitReady("solo-3")
			c.CheckDigests()
			if ended() {
				t.Errorf("after %v, solo-1 exited despite STAY", after)
			}
		}, Region{"solo", 3})
	}
}

// TestRestartDoesNotReopenDeletedReplica restarts a node, which at first has only the metadata that it joined
// with. It must not open a replica that it has deleted since: an empty replica would vote as if it had never
// voted.
//
//test:long
func TestRestartDoesNotReopenDeletedReplica(t *testing.T) {
	t.Parallel()
	var deleted sync.Map // the set of deleted replicas, as node/directory
	withSetup(t, func(c *Cluster) {
		c.Storage = func(node, dir string) (*storage.Storage, error) {
			if _, again := deleted.Load(node + "/" + dir); again {
				t.Errorf("node %s reopened the deleted replica %s", node, dir)
			}
			return c.MemoryStorage(node, dir), nil
		}
	}, func(t *testing.T, c *Cluster) {
		client := c.Client("east-1")
		defer client.Close()
		c.WaitLevel(client)
		for _, name := range []string{"east-2", "east-3"} { // wipe these nodes, so that they rejoin with recent metadata
			c.Crash(name)
			c.Wipe(name)
			c.Start(name)
			c.WaitReady(name)
		}
		for _, name := range []string{"west-2", "west-3"} { // these new nodes replace region east's voters in group west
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
		time.Sleep(time.Minute) // give the node time to reopen the deleted replica by mistake
		c.Net.HealAll()
		c.WaitReady(name)
		c.CheckDigests()
	}, Region{"east", 3}, Region{"west", 1})
}

// TestWipedNodeWaitsWhileGroupLacksQuorum checks that a node that starts without its disk does not replace its
// old member identity while its group has no quorum: the old disk could still restore the quorum.
func TestWipedNodeWaitsWhileGroupLacksQuorum(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		client := c.Client("west-1")
		defer client.Close()
		c.WaitLevel(client)
		if v := client.Do("SET", "k", "v"); v.Str != "OK" {
			t.Fatalf("SET = %+v, want OK", v)
		}
		c.Crash("east-2")
		c.Crash("east-3")
		if v := client.Do("PHONON.NODE", "REMOVE", "east-3"); !v.IsError() || !strings.Contains(v.Str, "group east has no leader") {
			t.Errorf("PHONON.NODE REMOVE = %+v, want \"group east has no leader\"", v)
		}
		disk := c.Wipe("east-3")
		c.Start("east-3")
		c.Wait("the wiped node to log that it is waiting", func() bool {
			return strings.Contains(c.Logs(), "group east has no leader, and may need")
		})
		c.Crash("east-3")
		c.Restore("east-3", disk)
		c.Start("east-3")
		c.WaitReady("east-3")
		if v := client.Do("GET", "k"); v.Str != "v" {
			t.Errorf("GET = %+v, want v", v)
		}
	}, Region{"east", 3}, Region{"west", 2})
}

// TestEmptyReplicaDoesNotVote checks that a replica on a new disk does not vote for a node that lacks entries
// that the lost replica acknowledged. Otherwise a lock would be granted twice with the same fencing token.
func TestEmptyReplicaDoesNotVote(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		client := c.Client("solo-1")
		defer client.Close()
		c.WaitLevel(client)
		c.Transfer("solo", "solo-1")
		c.Transfer("system", "solo-1")
		c.Net.Isolate("solo-2") // solo-2 receives no more log entries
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
				t.Fatalf("the lock held with token %d was granted to another owner: %+v", token, v)
			}
		}
		c.Start("solo-1")
		c.WaitReady(c.Names()...)
		if v := other.Do("LOCK.CHECK", "held", fmt.Sprint(token)); v.Int == 0 {
			t.Error("LOCK.CHECK = 0, want the lock still held")
		}
		c.CheckDigests()
	}, Region{"solo", 3})
}

// TestJoinWhileVoterIsDownAddsNoVoter checks that a node that joins while one of three voters is down does not
// become a fourth voter. Four voters with two down would have no quorum.
//
//test:long
func TestJoinWhileVoterIsDownAddsNoVoter(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		client := c.Client("solo-1")
		defer client.Close()
		c.WaitLevel(client)
		c.Crash("solo-3")
		c.Add("solo-4", "solo")
		c.Start("solo-4")
		c.Wait("the new node to serve clients", func() bool {
			other := c.Client("solo-4")
			defer other.Close()
			return other.Do("INCR", "n").Kind == resp.Integer
		})
		time.Sleep(time.Minute) // give the leader time to promote the new node by mistake
		c.Crash("solo-4")
		c.Wait("writes to succeed", func() bool { return client.Do("INCR", "n").Kind == resp.Integer })
		c.Start("solo-3")
		c.Start("solo-4")
		c.WaitReady(c.Names()...)
		c.CheckDigests()
	}, Region{"solo", 3})
}

// TestRejoinedNodeCanChangeAddress checks that peers accept the new addresses of a node that rejoined, however
// often its old process was restarted after its removal.
//
//test:long
func TestRejoinedNodeCanChangeAddress(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		client := c.Client("solo-1")
		c.WaitLevel(client)
		var ends atomic.Int32 // fatal errors of solo-3's current process
		c.Fatal = func(string, error) { ends.Add(1) }
		client.MustDo("PHONON.NODE", "LEAVE", "solo-3")
		client.Close()
		for range 5 {
			c.Wait("solo-3 to exit", func() bool { return ends.Load() > 0 })
			c.Crash("solo-3")
			ends.Store(0)
			c.Start("solo-3") // restart the node, as a process supervisor would
		}
		c.Crash("solo-3")
		c.Wipe("solo-3")
		c.Start("solo-3")
		c.WaitReady("solo-3")
		c.crashAll()
		c.Move()
		c.StartAll()
		client = c.Client("solo-1")
		defer client.Close()
		for _, m := range client.Do("PHONON.MEMBERS").Elems {
			if at := m.Field("cluster_addr").Str; at != addr(m.Field("id").Str, c.Port(clusterPort)) {
				t.Errorf("solo-1 has a stale address for %s: %s", m.Field("id").Str, at)
			}
		}
		c.CheckDigests()
	}, Region{"solo", 4})
}
