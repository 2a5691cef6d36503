package e2e

import (
	"fmt"
	"strings"
	"testing"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
)

// TestNodeWithoutSettingsSurvivesFillingUp fills a node that has no max_memory, in a process that dies at 800 MiB.
func TestNodeWithoutSettingsSurvivesFillingUp(t *testing.T) {
	c := startCluster(t, proctest.Options{
		Program: program, Dir: t.TempDir(), Regions: []proctest.Region{{Name: "a", Nodes: 1}},
		Host: proctest.LimitMemory(800, 800),
	})
	node := c.Nodes()[0]
	conn := dial(t, node.RESP)
	if got := do(t, conn, "CONFIG", "GET", "maxmemory").Elems[1].Str; got != fmt.Sprint(360<<20) {
		t.Errorf("maxmemory is %s, want 60 %% of GOMEMLIMIT", got)
	}
	token := do(t, conn, "LOCK.ACQUIRE", "lock", "owner", "600000").Elems[0].Int

	value := strings.Repeat("v", 64<<10)
	keys, warned := 0, false
	for full := false; !full; {
		sets := make([][]string, 16)
		for i := range sets {
			sets[i] = []string{"SET", fmt.Sprint("k", keys+i), value}
		}
		replies, err := conn.Pipe(sets)
		must(t, err)
		for _, v := range replies {
			full = full || strings.HasPrefix(v.Str, "OOM")
		}
		if !full {
			keys += len(sets)
			warned = warned || strings.Contains(fmt.Sprint(do(t, conn, "PHONON.STATUS")), "memory is almost full")
		}
	}
	if stored := keys * len(value) >> 20; stored < 240 || !warned {
		t.Errorf("OOM after %d MiB, with a warning before: %t", stored, warned)
	}

	must(t, node.Kill())
	must(t, node.StartAndWait(within(t, timeout)))
	conn = dial(t, node.RESP)
	if got := do(t, conn, "GET", fmt.Sprint("k", keys-1)).Str; got != value {
		t.Errorf("the last key has %d bytes after a restart", len(got))
	}
	if v := do(t, conn, "LOCK.RELEASE", "lock", fmt.Sprint(token)); v.Kind != resp.Integer {
		t.Errorf("LOCK.RELEASE = %+v", v)
	}
	must(t, conn.Bulk(keys/2, func(i int) []string { return []string{"DEL", fmt.Sprint("k", i)} }))
	until(t, "room for a write", func() error {
		_, err := conn.Must("SET", "again", value)
		return err
	})
}
