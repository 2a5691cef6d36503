package integration

import (
	"fmt"
	"strings"
	"testing"

	"phonond/redisproto/resp"
)

// watchAndUnwatch registers missing keys that take a little more than the given number of MiB.
func watchAndUnwatch(cl *Client, mib int) {
	for i := range 32 * mib {
		cl.MustDo("WATCH", fmt.Sprint(i, strings.Repeat("k", 32<<10)))
		cl.MustDo("UNWATCH")
	}
}

// stateBytes returns the size of a node's replica of the group east.
func stateBytes(c *Cluster, node string) int64 {
	for _, s := range c.Node(node).Statuses() {
		if s.Group == "east" {
			return s.Bytes
		}
	}
	return 0
}

func TestWatchedKeysNeverCauseOOM(t *testing.T) {
	t.Parallel()
	withSetup(t, func(c *Cluster) { c.Configure = limitMemory }, func(t *testing.T, c *Cluster) {
		leader := c.Leader("east")
		cl := c.Client(leader)
		defer cl.Close()
		watchAndUnwatch(cl, 2)
		c.SetMemory(leader, memoryLimit+4<<20)
		c.Wait("data to fill the memory", func() bool { return cl.Do("SET", "k", "v").Str == resp.ErrNoMemory.Str })
		c.SetMemory(leader, memoryLimit+1<<20)
		c.Wait("a write beside the watched keys", func() bool { return cl.Do("SET", "k", "v").Str == "OK" })
	}, Region{"east", 1})
}

func TestWatchedKeysGiveWayToData(t *testing.T) {
	t.Parallel()
	withConfig(t, limitMemory, func(t *testing.T, c *Cluster) {
		leader := c.Leader("east")
		cl := c.Client(leader)
		defer cl.Close()
		watchAndUnwatch(cl, 3)
		if got := stateBytes(c, leader); got < 3<<20 {
			t.Errorf("with free memory, the watched keys take only %d bytes", got)
		}

		// Only the leader lacks memory, and the group is idle.
		c.SetMemory(leader, memoryLimit+2<<20)
		for _, node := range c.Names() {
			c.Wait(node+" to drop the watched keys", func() bool { return stateBytes(c, node) == 0 })
		}

		c.SetMemory(leader, memoryLimit-1)
		job := c.Client(leader)
		defer job.Close()
		watchAndUnwatch(cl, 3)
		if got := stateBytes(c, leader); got > 3<<20 {
			t.Errorf("without free memory, the watched keys take %d bytes", got)
		}
		job.MustDo("WATCH", "job")
		job.MustDo("MULTI")
		job.MustDo("SET", "job", "1")
		for i := range 28 {
			cl.MustDo("WATCH", fmt.Sprint(i, strings.Repeat("x", 32<<10)))
		}
		if v := job.Do("EXEC"); v.Kind != resp.Array {
			t.Errorf("EXEC within the smallest budget = %+v", v)
		}
		c.CheckDigests()
	}, Region{"east", 3})
}
