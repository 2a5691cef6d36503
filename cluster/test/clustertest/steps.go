package clustertest

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"phonond/client/admin"
	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
)

// This file has the steps and checks that the tests of several packages share.

// Commander sends commands to a node. It is a [Client], or a test's own type that embeds one.
type Commander interface {
	Do(args ...string) resp.Value
}

// Admin returns an admin client for a node, and a function that closes it.
func (c *Cluster) Admin(to string, protocol int) (admin.Admin, func()) {
	c.t.Helper()
	cl, err := c.Operator(to, protocol)
	if err != nil {
		c.t.Fatal(err)
	}
	return cl.Admin(), func() { cl.Redis().Close() }
}

// PartitionFromPeers partitions a node from all other nodes, but not from its clients.
func (c *Cluster) PartitionFromPeers(node string) {
	for _, peer := range c.Names() {
		if peer != node {
			c.Net.Cut(node, peer)
		}
	}
}

// Voters returns the nodes of a group's voters according to its leader.
func (c *Cluster) Voters(name string) []string {
	if leader := c.Leader(name); leader != "" {
		for _, s := range c.Node(leader).Statuses() {
			if s.Group == name {
				return s.Voters
			}
		}
	}
	return nil
}

// Async sends a command on a new connection. The channel gets the reply, or the zero value if the connection breaks.
func (c *Cluster) Async(node string, args ...string) <-chan resp.Value {
	client, reply := c.Client(node), make(chan resp.Value, 1)
	go func() {
		defer client.Close()
		v, _ := client.Try(args...)
		reply <- v
	}()
	return reply
}

// StartWaiter sends a blocking command on a new connection to node, and returns the channel for its reply.
func (c *Cluster) StartWaiter(node string, args ...string) <-chan resp.Value {
	got := c.Async(node, args...)
	time.Sleep(100 * time.Millisecond) // let this waiter be queued before the caller starts the next one
	return got
}

// AwaitReply returns the reply from got, and fails the test if it takes more than a second.
func AwaitReply(t *testing.T, what string, got <-chan resp.Value) resp.Value {
	t.Helper()
	select {
	case reply := <-got:
		return reply
	case <-time.After(time.Second):
		t.Fatalf("%s: no reply within a second", what)
		return resp.Value{}
	}
}

// WaitLevel waits until the cluster reaches the highest feature level, which allows membership changes.
func (c *Cluster) WaitLevel(client Commander) {
	c.Wait("the highest feature level", func() bool { return client.Do("PHONON.STATUS").Field("features").Int == feature.Highest })
}

// ChangeRegions runs PHONON.REGION, and returns the lines that describe the changes.
func (c *Cluster) ChangeRegions(client Commander, args ...string) (lines []string) {
	c.t.Helper()
	v := client.Do(append([]string{"PHONON.REGION"}, args...)...)
	if v.IsError() {
		c.t.Fatalf("%v: %s", args, v.Str)
	}
	for _, line := range v.Elems {
		lines = append(lines, line.Str)
	}
	return lines
}

// WaitBalanced waits until each group has its intended members and home region.
func (c *Cluster) WaitBalanced(client Commander) {
	c.t.Helper()
	var warnings []string
	defer func() {
		if c.t.Failed() {
			c.t.Logf("the last warnings: %q", warnings)
		}
	}()
	c.Wait("rebalancing to finish", func() bool {
		time.Sleep(200 * time.Millisecond) // each status request queries all nodes
		warnings = nil
		for _, w := range client.Do("PHONON.STATUS").Field("warnings").Elems {
			warnings = append(warnings, w.Str)
		}
		return !slices.ContainsFunc(warnings, func(w string) bool {
			return strings.HasPrefix(w, "group ") || strings.Contains(w, "is leaving")
		})
	})
}

// Place runs PHONON.PLACE, and waits until the keys have migrated.
func (c *Cluster) Place(client Commander, args ...string) {
	c.t.Helper()
	if v := client.Do(append([]string{"PHONON.PLACE"}, args...)...); v.IsError() {
		c.t.Fatalf("%v: %s", args, v.Str)
	}
	c.WaitMigrated(client)
}

// WaitMigrated waits until all keys have migrated.
func (c *Cluster) WaitMigrated(client Commander) {
	c.Wait("all keys to migrate", func() bool { return client.Do("PHONON.PLACE", "LIST").Field("moved_percent").Int == 100 })
}

// KeysIn returns how many keys a group has.
func (c *Cluster) KeysIn(client Commander, group string) int {
	v := client.Do("PHONON.BACKUP", "OPEN", group)
	client.Do("PHONON.BACKUP", "CLOSE", v.Field("reader").Str)
	return int(v.Field("keys").Int)
}

// Recover forces a group to continue without its quorum, as an operator does with PHONON.RECOVER.
func (c *Cluster) Recover(client Commander, group string) {
	c.t.Helper()
	c.Wait("group "+group+" to be recoverable", func() bool { return client.Do("PHONON.RECOVER", group).Kind != resp.Error })
	left := client.Do("PHONON.RECOVER", group)
	if v := client.Do("PHONON.RECOVER", group, "FROM", left.Field("from").Str); v.Str != "OK" {
		c.t.Fatalf("recovering %s: %+v", group, v)
	}
	c.Wait("a leader of group "+group, func() bool { return c.Leader(group) != "" })
}

// Fill stores keys with values of the given size.
func (c *Cluster) Fill(client Commander, size int) (keys int) {
	long := strings.Repeat("x", size)
	for i := range 60 {
		client.Do("SET", fmt.Sprint("key-", i), fmt.Sprint(i, long))
	}
	return 60
}

// CheckFilled checks that the keys written by Fill still exist.
func (c *Cluster) CheckFilled(client Commander, keys int) {
	c.t.Helper()
	for i := range keys {
		if v := client.Do("GET", fmt.Sprint("key-", i)); !strings.HasPrefix(v.Str, fmt.Sprint(i, "xxx")) {
			c.t.Errorf("GET key-%d = %.20q, want the value that Fill wrote", i, v.Str)
		}
	}
}
