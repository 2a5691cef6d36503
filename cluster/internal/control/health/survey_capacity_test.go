package health

import (
	"fmt"
	"testing"

	"phonond/cluster/status"
)

func TestCheckCapacityReportsMemoryAndDiskShortfalls(t *testing.T) {
	const mib = 1 << 20
	roomy := status.Space{Room: 1000 * mib, Headroom: 900 * mib}
	for name, c := range map[string]struct {
		node status.Status
		want string
	}{
		"enough":          {status.Status{Space: roomy, MemoryLimit: 100 * mib, MemoryUsed: 70 * mib}, ""},
		"no memory limit": {status.Status{Space: roomy, MemoryUsed: 70 * mib}, ""},
		"groups add up": {
			status.Status{Space: roomy, MemoryLimit: 100 * mib, MemoryUsed: 75 * mib},
			"n1 needs 30.0 MiB of memory and has 25.0 MiB below max_memory",
		},
		"above the limit": {
			status.Status{Space: roomy, MemoryLimit: 100 * mib, MemoryUsed: 101 * mib},
			"n1 needs 30.0 MiB of memory and has 0 KiB below max_memory",
		},
		"disk becomes low": {
			status.Status{Space: status.Space{Room: 500 * mib, Headroom: 80 * mib}},
			"n1 needs 90.0 MiB of disk space and has 80.0 MiB above disk.low",
		},
		"disk is low": {
			status.Status{Space: status.Space{Level: status.SpaceLow, Room: 500 * mib}},
			"n1 needs 90.0 MiB of disk space and has 0 KiB above disk.low",
		},
		"disk is not monitored": {status.Status{Space: status.Space{Room: 500 * mib}}, ""},
	} {
		a, b, other := c.node, c.node, status.Status{Group: "c", Space: status.Space{Level: status.SpaceFull}}
		a.Group, b.Group = "a", "b"
		err := checkCapacity(map[string][]status.Status{"n1": {a, b}, "n2": {other}}, map[string]int64{
			"a": 10 * mib,
			"b": 20 * mib,
			"c": -1,
		}, nil)
		if (err == nil) != (c.want == "") || err != nil && fmt.Sprint(err) != "not enough capacity: "+c.want {
			t.Errorf("%s: got %v, want %q", name, err, c.want)
		}
	}
}

// A node that hosts both groups of a migration needs no extra memory, but must be within max_memory.
func TestKeyMigrationBetweenGroupsOnOneNodeNeedsNoExtraMemory(t *testing.T) {
	for used, fits := range map[int64]bool{90: true, 101: false} {
		from := status.Status{Group: "from", Space: status.Space{Room: 1000}, MemoryLimit: 100, MemoryUsed: used}
		to := from
		to.Group = "to"
		err := checkCapacity(map[string][]status.Status{"n1": {from, to}}, map[string]int64{"to": 50}, map[string]int64{"from": 50})
		if (err == nil) != fits {
			t.Errorf("checkCapacity with %d of 100 bytes used = %v, want success %v", used, err, fits)
		}
	}
}
