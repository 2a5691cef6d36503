package integration

import (
	"bytes"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/status"
	"phonond/cluster/test/backuptest"
)

// staleReads is a cluster with a READONLY connection to south-1, a distant node with a replica of every group.
// east-1 leads the system group and east-2 leads group east, so a test can stall south-1's replica of east
// while that node keeps following the system group.
type staleReads struct {
	*Cluster
	admin, reader *Client
}

func withStaleReads(t *testing.T, rules config.Rules, test func(t *testing.T, c *staleReads)) {
	t.Helper()
	withSetup(t, func(c *Cluster) {
		c.Configure = func(conf *config.Config) { conf.MaxStaleness, conf.PlacementRules = time.Minute, rules }
		c.LeaderReturnDelay = time.Hour // the leaders stay where the test puts them
		c.Net.Latency("east", "south", 70*time.Millisecond)
		c.Net.Latency("east", "west", 300*time.Millisecond) // slow enough for region south to see each step of a restore or migration from region west
	}, func(t *testing.T, cluster *Cluster) {
		c := &staleReads{cluster, cluster.Client("east-1"), cluster.Client("south-1")}
		defer c.admin.Close()
		defer c.reader.Close()
		c.WaitLevel(c.admin)
		c.Transfer("system", "east-1")
		c.Transfer("east", "east-2")
		c.Transfer("west", "west-1")
		c.Transfer("south", "west-1")
		c.reader.run("READONLY")
		test(t, c)
	}, Region{"east", 3}, Region{"west", 1}, Region{"south", 1})
}

// waitLocal waits until the replica has caught up and serves the reader.
func (c *staleReads) waitLocal() {
	c.t.Helper()
	c.CheckDigests()
	c.Wait("the local replica to serve reads", func() bool { return c.reader.latency("EXISTS probe") == 0 })
}

// replica returns the status of south-1's replica of group east.
func (c *staleReads) replica() (status status.Status) {
	for _, s := range c.Node("south-1").Statuses() {
		if s.Group == "east" {
			status = s
		}
	}
	return status
}

// stall stops replication to south-1's replica of group east once the predicate holds for its status.
func (c *staleReads) stall(what string, when func(status.Status) bool) {
	c.t.Helper()
	c.Wait(what, func() bool { return when(c.replica()) })
	c.Net.Cut("east-2", "south-1")
}

// expectKeys checks that each command finds the expected number of keys while the replica is stalled. A command
// that goes to the leader gets its reply when the partition heals.
func (c *staleReads) expectKeys(readers map[string]*Client, want int) {
	var reading sync.WaitGroup
	for command, reader := range readers {
		reading.Go(func() {
			defer reader.Close()
			v := reader.run(command)
			if strings.HasPrefix(command, "SCAN") && len(v.Elems) == 2 {
				v = v.Elems[1] // SCAN needs only one page, since only one group has keys
			}
			got := int(v.Int)
			for _, e := range v.Elems {
				if e.Str != "" {
					got++
				}
			}
			if got != want {
				c.t.Errorf("%s finds %d of %d keys", command, got, want)
			}
		})
	}
	time.Sleep(time.Second)
	c.Net.HealAll()
	reading.Wait()
}

// readers returns one READONLY connection per command, each served by the local replica.
func (c *staleReads) readers(commands ...string) map[string]*Client {
	c.CheckDigests()
	readers := map[string]*Client{}
	for _, command := range commands {
		reader := c.Client("south-1")
		reader.run("READONLY")
		c.Wait("the local replica to serve reads", func() bool { return reader.latency("EXISTS probe") == 0 })
		readers[command] = reader
	}
	return readers
}

// TestReadOnlySeesOwnSessionClose checks read-your-writes for SESSION.CLOSE, which the node executes itself
// instead of as a data command.
func TestReadOnlySeesOwnSessionClose(t *testing.T) {
	t.Parallel()
	withStaleReads(t, nil, func(t *testing.T, c *staleReads) {
		for _, form := range []string{
			"SESSION.CLOSE %s",
			"MULTI;SESSION.CLOSE %s;EXEC",
			"MULTI;GET probe;SESSION.CLOSE %s;EXEC",
			"GET probe;SESSION.CLOSE %s;PING",
		} {
			session := c.admin.run("SESSION.OPEN 60000").Str
			c.admin.run("LOCK.ACQUIRE job me 0 SESSION " + session)
			c.waitLocal()
			if got := c.reader.run(strings.Split(fmt.Sprintf(form, session)+";GET job", ";")...).Str; got != "" {
				t.Errorf("%s: the lock is still held by %q", form, got)
			}
		}
		c.waitLocal()
		if took := c.reader.latency("PING", "SELECT 0", "MULTI", "GET job", "EXEC", "READONLY", "GET job"); took > 0 {
			t.Errorf("commands that touch no data sent a read to the leader: it took %v", took)
		}
	})
}

// TestReadOnlySeesOwnWriteWithinOneClockTick checks read-your-writes when the clock does not advance between a
// read and a write.
func TestReadOnlySeesOwnWriteWithinOneClockTick(t *testing.T) {
	t.Parallel()
	withStaleReads(t, nil, func(t *testing.T, c *staleReads) {
		c.admin.run("READONLY") // this client is on a follower with no latency to the leader
		for i := range 20 {
			time.Sleep(time.Duration(i%2) * time.Second)
			c.admin.run("GET n")
			if want, got := c.admin.run("INCR n").Int, c.admin.run("GET n").Str; got != fmt.Sprint(want) {
				t.Errorf("read %q after writing %d", got, want)
			}
		}
	})
}

// TestReadOnlyNeverSeesPartialRestore lets the node learn that the restore has finished while its replica is
// still in the middle of it.
//
//test:long
func TestReadOnlyNeverSeesPartialRestore(t *testing.T) {
	t.Parallel()
	withStaleReads(t, nil, func(t *testing.T, c *staleReads) {
		c.admin.run("MSET a 1 b 2 c 3")
		file, _ := backuptest.Take(c.Cluster.Cluster, "east-1")
		readers := c.readers("EXISTS a b c", "KEYS *", "DBSIZE")
		whole := c.replica().Bytes
		c.admin.run("DEL b")
		c.Wait("the replica to apply the deletion", func() bool { return c.replica().Bytes < whole })
		damaged := c.replica().Bytes
		var restore sync.WaitGroup
		restore.Go(func() {
			j, done := backuptest.Job(c.Cluster.Cluster, "west-1")
			defer done()
			save := func(write func(io.Writer) error) error { return write(io.Discard) }
			if _, _, err := j.Replace(t.Context(), bytes.NewReader(file), "", false, save); err != nil {
				t.Error(err)
			}
		})
		c.stall("the backup is staged", func(s status.Status) bool { return s.Bytes > damaged })
		restore.Wait()
		c.expectKeys(readers, 3)
	})
}

// TestReadOnlySeesAllKeysAfterMigration lets the node learn that the migration has finished while its replica
// has applied only the start of it.
//
//test:long
func TestReadOnlySeesAllKeysAfterMigration(t *testing.T) {
	t.Parallel()
	withStaleReads(t, config.Rules{{Prefix: "w:", Region: "west"}}, func(t *testing.T, c *staleReads) {
		c.admin.run("MSET w:1 a w:2 b w:3 c", "RPUSH ids 1 2 3 1")
		readers := c.readers("KEYS *", "DBSIZE", "SCAN 0 COUNT 100", "SORT_RO ids BY nosort GET w:*", "EXISTS w:1 w:2 w:3 ids")
		before := c.replica()
		c.admin.run("PHONON.PLACE PREFIX w: east")
		c.stall("the migration to start", func(s status.Status) bool { return s.Applied > before.Applied })
		if c.replica().Bytes != before.Bytes {
			t.Error("the keys arrived before the replica was stalled")
		}
		c.WaitMigrated(c.admin)
		time.Sleep(3 * time.Second) // wait for all nodes to catch up with the system group
		c.expectKeys(readers, 4)
	})
}
