package e2e

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
)

// timeout bounds every wait in a test.
const timeout = proctest.Timeout

// pauseLimit is how long a node's crash may stall a client on an idle machine: see [proctest.Slowdown].
const pauseLimit = 5 * time.Second

// twoByTwo is the recommended minimum of regions and nodes.
var twoByTwo = []proctest.Region{{Name: "us-east-1", Nodes: 2}, {Name: "us-west-1", Nodes: 2}}

// spreadKeys is a flag that spreads the keys over both regions.
const spreadKeys = "--default-placement=spread"

// start runs a cluster of two regions with two nodes each until the test ends, and prints the logs if the test
// fails. The flags in PHONOND_FLAGS are passed to every node, for example to measure the effect of a setting.
func start(t *testing.T, flags ...string) *proctest.Cluster {
	t.Helper()
	return startRegions(t, twoByTwo, flags...)
}

func startRegions(t *testing.T, regions []proctest.Region, flags ...string) *proctest.Cluster {
	t.Helper()
	flags = append(flags, strings.Fields(os.Getenv("PHONOND_FLAGS"))...)
	return startCluster(t, proctest.Options{Program: program, Dir: t.TempDir(), Regions: regions, Flags: flags})
}

func startCluster(t *testing.T, o proctest.Options) *proctest.Cluster {
	t.Helper()
	c := newCluster(t, o)
	must(t, c.Start(within(t, timeout)))
	return c
}

// newCluster prepares a cluster that is stopped when the test ends. It starts no node.
func newCluster(t *testing.T, o proctest.Options) *proctest.Cluster {
	t.Helper()
	c, err := proctest.New(o)
	must(t, err)
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Error(err)
		}
		for _, n := range c.Nodes() {
			for _, bad := range []string{"DATA RACE", "goroutine "} { // "goroutine " is in every stack trace
				if _, after, found := strings.Cut(n.Log(), bad); found {
					t.Errorf("node %s: %s%.4000s", n.ID, bad, after)
				}
			}
		}
		if t.Failed() {
			t.Log(c.Logs())
		}
	})
	return c
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// within returns a context that times out after d.
func within(t testing.TB, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

// dial opens a connection that is closed when the test ends.
func dial(t testing.TB, addr string) *proctest.Conn {
	t.Helper()
	c, err := proctest.Dial(addr)
	must(t, err)
	t.Cleanup(func() { c.Close() })
	return c
}

// do sends a command that must succeed.
func do(t testing.TB, c *proctest.Conn, args ...string) resp.Value {
	t.Helper()
	v, err := c.Must(args...)
	must(t, err)
	return v
}

// awaitConvergence waits until all replicas have the same state.
func awaitConvergence(t testing.TB, c *proctest.Cluster) {
	t.Helper()
	if _, err := c.AwaitConvergence(within(t, timeout)); err != nil {
		t.Fatal(err)
	}
}

// number returns the positive integer in an environment variable, or fallback if it is unset.
func number(t testing.TB, name string, fallback int) int {
	t.Helper()
	s := os.Getenv(name)
	if s == "" {
		return fallback
	}
	n, err := strconv.Atoi(s)
	if err != nil || n < 1 {
		t.Fatalf("%s=%q is not a number above 0", name, s)
	}
	return n
}

// startLoad starts the standard load on nodes. Each load of a cluster needs a different name.
func startLoad(t *testing.T, name string, nodes []*proctest.Node) *proctest.Load {
	t.Helper()
	load, err := proctest.StartLoad(proctest.LoadOptions{Name: name, Addrs: proctest.Addrs(nodes), Clients: clients, Shared: shared})
	must(t, err)
	return load
}
func until(t *testing.T, what string, cond func() error) {
	t.Helper()
	if err := proctest.Until(within(t, timeout), cond); err != nil {
		t.Fatalf("waited for %s: %v", what, err)
	}
}

// stop sends SIGTERM, and requires a clean exit.
func stop(t *testing.T, node *proctest.Node) {
	t.Helper()
	if code, _, err := node.Terminate(within(t, timeout)); err != nil || code != 0 {
		t.Fatalf("node %s exited with code %d, want 0 (%v)", node.ID, code, err)
	}
}

// saveDataDir copies the node's data directory, and returns a function that restores the copy.
func saveDataDir(t *testing.T, node *proctest.Node) (restore func()) {
	t.Helper()
	copied := filepath.Join(t.TempDir(), "data")
	must(t, os.CopyFS(copied, os.DirFS(node.DataDir)))
	return func() {
		t.Helper()
		must(t, os.RemoveAll(node.DataDir))
		must(t, os.CopyFS(node.DataDir, os.DirFS(copied)))
	}
}

// startFails starts a node that must exit with an error and without a panic, and returns its log output.
func startFails(t *testing.T, node *proctest.Node) string {
	t.Helper()
	before := len(node.Log())
	must(t, node.Start())
	code, err := node.Exit(within(t, timeout))
	if err != nil {
		t.Fatalf("%v\n%s", err, node.Log()[before:])
	}
	output := node.Log()[before:]
	if code <= 0 || strings.Contains(output, "goroutine ") {
		t.Errorf("exit code %d:\n%s", code, output)
	}
	return output
}

// checkWritable checks that each node accepts writes.
func checkWritable(t *testing.T, nodes []*proctest.Node) {
	t.Helper()
	for _, n := range nodes {
		conn := dial(t, n.RESP)
		for i := range 16 {
			do(t, conn, "INCR", fmt.Sprintf("served:%d", i))
		}
		conn.Close()
	}
}

// program is the path of phonond, built once for all tests.
var program string

// TestMain builds phonond. PHONOND_BUILDFLAGS, such as -race, are given to go build.
func TestMain(m *testing.M) { os.Exit(run(m)) }

func run(m *testing.M) int {
	dir, err := os.MkdirTemp("", "phonond-proctest-")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer os.RemoveAll(dir)
	if program, err = proctest.Build(context.Background(), dir, strings.Fields(os.Getenv("PHONOND_BUILDFLAGS"))...); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return m.Run()
}
