package health

import (
	"fmt"
	"testing"

	"phonond/cluster/group"
	"phonond/cluster/storage"
)

func TestCheckCapacityReportsMemoryAndDiskShortfalls(t *testing.T) {
	const mib = 1 << 20
	roomy := storage.Space{Room: 1000 * mib, Headroom: 900 * mib}
	for name, c := range map[string]struct {
		node group.Status
		want string
	}{
		"enough":                         {group.Status{Space: roomy, MemoryLimit: 100 * mib, MemoryUsed: 70 * mib}, ""},
		"no memory limit":                {group.Status{Space: roomy, MemoryUsed: 70 * mib}, ""},
		"groups add up":                  {group.Status{Space: roomy, MemoryLimit: 100 * mib, MemoryUsed: 75 * mib}, "n1 needs 30.0 MiB of memory and has 25.0 MiB below max_memory"},
		"above the limit":                {group.Status{Space: roomy, MemoryLimit: 100 * mib, MemoryUsed: 101 * mib}, "n1 needs 30.0 MiB of memory and has 0 KiB below max_memory"},
		"disk becomes low":               {group.Status{Space: storage.Space{Room: 500 * mib, Headroom: 80 * mib}}, "n1 needs 90.0 MiB of disk space and has 80.0 MiB above disk.low"},
		"disk is low":                    {group.Status{Space: storage.Space{Level: storage.SpaceLow, Room: 500 * mib}}, "n1 needs 90.0 MiB of disk space and has 0 KiB above disk.low"},
		"older release without Headroom": {group.Status{Space: storage.Space{Room: 500 * mib}}, ""},
	} {
		a, b, other := c.node, c.node, group.Status{Group: "c", Space: storage.Space{Level: storage.SpaceFull}}
		a.Group, b.Group = "a", "b"
		err := checkCapacity(map[string][]group.Status{"n1": {a, b}, "n2": {other}}, map[string]int64{"a": 10 * mib, "b": 20 * mib, "c": -1}, nil)
		if (err == nil) != (c.want == "") || err != nil && fmt.Sprint(err) != "not enough capacity: "+c.want {
			t.Errorf("%s: got %v, want %q", name, err, c.want)
		}
	}
}

// A node that hosts both groups of a migration needs no extra memory, but must be within max_memory.
func TestKeyMigrationBetweenGroupsOnOneNodeNeedsNoExtraMemory(t *testing.T) {
	for used, fits := range map[int64]bool{90: true, 101: false} {
		from := group.Status{Group: "from", Space: storage.Space{Room: 1000}, MemoryLimit: 100, MemoryUsed: used}
		to := from
		to.Group = "to"
		err := checkCapacity(map[string][]group.Status{"n1": {from, to}}, map[string]int64{"to": 50}, map[string]int64{"from": 50})
		if (err == nil) != fits {
			t.Errorf("checkCapacity with %d of 100 bytes used = %v, want success %v", used, err, fits)
		}
	}
}
