package integration

import (
	"bytes"
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"

	"phonond/cluster/test/clustertest"
	"phonond/scripts/harness/backupdiff"
)

// takeBackup creates a backup through a node, and returns the file and its parsed content.
func (c *Cluster) takeBackup(via string) (file []byte, has *backupdiff.Content) {
	c.t.Helper()
	var b bytes.Buffer
	if _, err := c.save(via, &b); err != nil {
		c.t.Fatal(err)
	}
	has, err := backupdiff.Read(bytes.NewReader(b.Bytes()))
	if err != nil {
		c.t.Fatal(err)
	}
	return b.Bytes(), has
}

// restoreInto restores a backup of c into a new cluster with the given regions, and checks that it has the same
// keys and grants higher fencing tokens. If spread is true, the new cluster spreads its keys over its regions.
func (c *Cluster) restoreInto(what, via string, spread bool, regions ...Region) *Cluster {
	c.t.Helper()
	file, has := c.takeBackup(via)
	client := c.Client(via)
	defer client.Close()
	lost := client.Do("LOCK.ACQUIRE", "after the backup", "me", "1000").Elems[0].Int
	next := New(c.t, regions...)
	if spread {
		next.Configure = clustertest.Spread
	}
	next.StartAll()
	first := next.Names()[0]
	j, done := next.backupJob(first)
	defer done()
	if _, _, err := j.Restore(context.Background(), bytes.NewReader(file)); err != nil {
		c.t.Fatalf("%s: %v", what, err)
	}
	_, got := next.takeBackup(first)
	if err := has.Check(got); err != nil {
		c.t.Errorf("%s: %v", what, err)
	}
	fresh := next.Client(first)
	defer fresh.Close()
	for i := range 20 { // twenty keys, to cover all regions
		if v := fresh.Do("LOCK.ACQUIRE", fmt.Sprint(what, i), "me", "1000"); len(v.Elems) == 0 || v.Elems[0].Int <= lost || v.Elems[0].Int >= 1<<53 {
			c.t.Errorf("%s: grant %+v, want a token above %d", what, v, lost)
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
	synctest.Test(t, func(t *testing.T) {
		c := New(t, twoByTwo...)
		c.Configure = clustertest.Spread
		c.StartAll()
		defer c.Close()
		client := c.Client("west-1")
		defer client.Close()
		c.waitLevel(client)
		c.fill(client, 500)
		client.Do("HSET", "hash", "a", "1", "b", "2", "c", "3")
		client.Do("LOCK.ACQUIRE", "held", "me", "600000")
		client.Do("SET", "ends", "v", "EX", "6000")
		for _, recovery := range []string{"recovered", "recovered twice"} {
			c.CheckDigests() // wait until the replicas in region west have all entries
			c.Crash("east-1")
			c.Crash("east-2")
			c.recover(client, "system")
			c.recover(client, "east")
			c.restoreInto(recovery, "west-1", false, Region{"solo", 1}).Close()
			c.Start("east-1")
			c.Start("east-2")
			c.WaitReady(c.Names()...)
			c.waitBalanced(client)
		}
		second := c.restoreInto("with all nodes again", "east-1", true, Region{"north", 1}, Region{"south", 1}, Region{"west", 1})
		third := second.restoreInto("restored from a restored one", "south-1", false, Region{"solo", 1})
		third.Close()
		second.Close()

		c.place(client, "PREFIX", "key-1", "west")
		c.restoreInto("keys have moved", "west-2", false, Region{"solo", 1}).Close()
		c.place(client, "DEFAULT", "primary")
		c.region(client, "PRIMARY", "west")
		c.waitBalanced(client)
		c.restoreInto("with another primary region", "west-2", true, twoByTwo...).Close()
		var ended sync.Map
		c.Fatal = func(node string, _ error) { ended.Store(node, true) }
		c.region(client, "REMOVE", "east", "FORCE")
		c.Wait("the old region's nodes to exit", func() bool {
			_, first := ended.Load("east-1")
			_, second := ended.Load("east-2")
			return first && second
		})
		for _, name := range []string{"east-1", "east-2"} {
			c.Crash(name)
			c.Forget(name)
		}
		c.waitBalanced(client)
		c.restoreInto("without the first region", "west-2", false, Region{"solo", 1}).Close()
	})
}
