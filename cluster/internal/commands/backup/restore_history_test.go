package backup_test

import (
	"bytes"
	"context"
	"fmt"
	"sync"
	"testing"

	"phonond/cluster/test/backuptest"
	"phonond/cluster/test/clustertest"
	"phonond/scripts/harness/virtualtime"
)

// restoreInto restores a backup of c into a new cluster with the given regions, and checks that it has the same
// keys and grants higher fencing tokens. If spread is true, the new cluster spreads its keys over its regions.
func restoreInto(c *clustertest.Cluster, what, via string, spread bool, regions ...clustertest.Region) *clustertest.Cluster {
	c.T().Helper()
	file, has := backuptest.Take(c, via)
	client := c.Client(via)
	defer client.Close()
	lost := client.Do("LOCK.ACQUIRE", "after the backup", "me", "1000").Elems[0].Int
	next := clustertest.New(c.T(), regions...)
	if spread {
		next.Configure = clustertest.Spread
	}
	next.StartAll()
	first := next.Names()[0]
	j, done := backuptest.Job(next, first)
	defer done()
	if _, _, err := j.Restore(context.Background(), bytes.NewReader(file)); err != nil {
		c.T().Fatalf("%s: %v", what, err)
	}
	_, got := backuptest.Take(next, first)
	if err := has.Check(got); err != nil {
		c.T().Errorf("%s: %v", what, err)
	}
	fresh := next.Client(first)
	defer fresh.Close()
	for i := range 20 { // twenty keys, to cover all regions
		if v := fresh.Do("LOCK.ACQUIRE", fmt.Sprint(what, i), "me", "1000"); len(v.Elems) == 0 || v.Elems[0].Int <= lost || v.Elems[0].Int >= 1<<53 {
			c.T().Errorf("%s: grant %+v, want a token above %d", what, v, lost)
		}
	}
	next.CheckDigests()
	return next
}

// TestRestoreAfterRecoveryAndMigration restores a backup into a new cluster after each kind of operation that
// changes a group's fencing tokens or the placement of keys.
//
//test:long
func TestRestoreAfterRecoveryAndMigration(t *testing.T) {
	t.Parallel()
	virtualtime.Test(t, func(t *testing.T) {
		c := clustertest.New(t, twoByTwo...)
		c.Configure = clustertest.Spread
		c.StartAll()
		defer c.Close()
		client := c.Client("west-1")
		defer client.Close()
		c.WaitLevel(client)
		c.Fill(client, 500)
		client.Do("HSET", "hash", "a", "1", "b", "2", "c", "3")
		client.Do("LOCK.ACQUIRE", "held", "me", "600000")
		client.Do("SET", "ends", "v", "EX", "6000")
		for _, recovery := range []string{"recovered", "recovered twice"} {
			c.CheckDigests() // wait until the replicas in region west have all entries
			c.Crash("east-1")
			c.Crash("east-2")
			c.Recover(client, "system")
			c.Recover(client, "east")
			restoreInto(c, recovery, "west-1", false, clustertest.Region{Name: "solo", Nodes: 1}).Close()
			c.Start("east-1")
			c.Start("east-2")
			c.WaitReady(c.Names()...)
			c.WaitBalanced(client)
		}
		threeRegions := []clustertest.Region{
			{Name: "north", Nodes: 1},
			{Name: "south", Nodes: 1},
			{Name: "west", Nodes: 1},
		}
		second := restoreInto(c, "with all nodes again", "east-1", true, threeRegions...)
		third := restoreInto(second, "restored from a restored one", "south-1", false, clustertest.Region{Name: "solo", Nodes: 1})
		third.Close()
		second.Close()

		c.Place(client, "PREFIX", "key-1", "west")
		restoreInto(c, "keys have moved", "west-2", false, clustertest.Region{Name: "solo", Nodes: 1}).Close()
		c.Place(client, "DEFAULT", "primary")
		c.ChangeRegions(client, "PRIMARY", "west")
		c.WaitBalanced(client)
		restoreInto(c, "with another primary region", "west-2", true, twoByTwo...).Close()
		var ended sync.Map
		c.Fatal = func(node string, _ error) { ended.Store(node, true) }
		c.ChangeRegions(client, "REMOVE", "east", "FORCE")
		c.Wait("the old region's nodes to exit", func() bool {
			_, first := ended.Load("east-1")
			_, second := ended.Load("east-2")
			return first && second
		})
		for _, name := range []string{"east-1", "east-2"} {
			c.Crash(name)
			c.Forget(name)
		}
		c.WaitBalanced(client)
		restoreInto(c, "without the first region", "west-2", false, clustertest.Region{Name: "solo", Nodes: 1}).Close()
	})
}
