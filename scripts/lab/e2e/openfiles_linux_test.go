package e2e

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"phonond/scripts/harness/proctest"
)

// TestNodeKeepsWritingAtFileDescriptorLimit checks that a node with a low limit on open files accepts fewer
// clients, and that it still writes its log, in either store, and its snapshots when no descriptor is left.
func TestNodeKeepsWritingAtFileDescriptorLimit(t *testing.T) {
	c := startCluster(t, proctest.Options{
		Program: program,
		Dir:     t.TempDir(),
		Regions: []proctest.Region{{Name: "east", Nodes: 1}, {Name: "west", Nodes: 1}},
		Config:  "disk:\n  reserve: 0\nsnapshot:\n  entries: 64\n  interval: 1s\n",
		Host: func(_, region string) (proctest.Host, error) {
			return proctest.Host{
				Enter: []string{"sh", "-c", `ulimit -n 256; exec "$0" "$@"`},
				Flags: []string{"--log-store", map[string]string{"east": "bolt", "west": "wal"}[region]},
			}, nil
		},
	})
	var conns []*proctest.Conn
	for _, n := range c.Nodes() {
		if !strings.Contains(n.Log(), "maxclients has been reduced") {
			t.Errorf("node %s does not log that it accepts fewer clients", n.ID)
		}
		conns = append(conns, exhaustClients(t, n))
	}

	// Lower the limit, as if other connections used all remaining descriptors.
	for _, n := range c.Nodes() {
		open, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", n.Pid()))
		must(t, err)
		must(t, unix.Prlimit(n.Pid(), unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: uint64(len(open)), Max: 256}, nil))
	}
	before := map[*proctest.Node]string{}
	for _, n := range c.Nodes() {
		before[n] = fmt.Sprint(n.Snapshots("*"))
	}
	value := strings.Repeat("x", 256<<10)
	for i := range 100 { // write enough to fill more than three WAL segments
		do(t, conns[0], "SET", fmt.Sprint("{t}", i), value)
	}
	for _, n := range c.Nodes() {
		must(t, proctest.Until(within(t, timeout), func() error {
			if fmt.Sprint(n.Snapshots("*")) == before[n] {
				return fmt.Errorf("node %s writes no snapshot", n.ID)
			}
			return nil
		}))
		if !n.Running() {
			t.Fatalf("node %s has exited", n.ID)
		}
	}

	must(t, c.Kill(c.Nodes()...))
	must(t, c.Start(within(t, timeout)))
	if v := do(t, dial(t, c.Nodes()[1].RESP), "STRLEN", "{t}99"); v.Int != int64(len(value)) {
		t.Errorf("after a restart the last value has %d bytes", v.Int)
	}
	awaitConvergence(t, c)
}

// exhaustClients connects clients to a node until it accepts no more, and returns the first.
func exhaustClients(t *testing.T, n *proctest.Node) (first *proctest.Conn) {
	t.Helper()
	for i := range 256 {
		c := dial(t, n.RESP)
		v, err := c.Do("PING")
		if err != nil || v.IsError() {
			if i == 0 || v.Str != "ERR max number of clients reached" {
				t.Fatalf("node %s answers client %d with %q, %v", n.ID, i, v.Str, err)
			}
			return first
		}
		if first == nil {
			first = c
		}
	}
	t.Fatalf("node %s accepts more clients than it may open files", n.ID)
	return nil
}
