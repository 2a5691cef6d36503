package integration

import (
	"strings"
	"testing"

	"phonond/cluster/config"
)

const memoryLimit = 64 << 30

func limitMemory(c *config.Config) { c.MaxMemory = memoryLimit }

// TestReplicaStatusReportsMemory checks that each node reports its own memory, and that a leader rejects writes
// exactly while it reports full memory.
func TestReplicaStatusReportsMemory(t *testing.T) {
	t.Parallel()
	withConfig(t, limitMemory, func(t *testing.T, c *Cluster) {
		leader := c.Leader("east")
		cl := c.Client(leader)
		defer cl.Close()
		for _, used := range []int64{memoryLimit + 1, memoryLimit} {
			full := used > memoryLimit
			c.SetMemory(leader, used)
			c.Wait("the leader to measure its memory", func() bool { return c.Node(leader).Statuses()[0].MemoryFull == full })
			for _, name := range c.Names() {
				s := c.Node(name).Statuses()[0]
				if s.MemoryLimit != memoryLimit || (s.MemoryUsed == used) != (name == leader) || s.MemoryFull != (full && name == leader) {
					t.Errorf("%s reports %d of %d bytes, full: %t", name, s.MemoryUsed, s.MemoryLimit, s.MemoryFull)
				}
			}
			if v := cl.Do("SET", "k", "v"); strings.HasPrefix(v.Str, "OOM") != full {
				t.Errorf("SET with %d bytes used: %+v", used, v)
			}
		}
	}, Region{"east", 3})
}
