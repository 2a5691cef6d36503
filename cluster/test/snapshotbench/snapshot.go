// Package snapshotbench measures the cost of a snapshot under write load, the memory per key, and the restart time.
// It runs one single-replica group in this process, on a bbolt file and without a network, and prints a table.
// "make snapshots" runs it. Unlike "bench -work snapshots", which measures what a cluster's clients see, it times
// the phases of the snapshot and of the restart, and can profile them.
package snapshotbench

import (
	"context"
	"flag"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"runtime/pprof"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/leadership"
	"phonond/cluster/internal/group/storage"
	"phonond/fsm"
	"phonond/redisproto/feature"
)

// options holds the command-line flags.
type options struct {
	keys, keySize, valueSize int
	rate                     int
	before                   time.Duration
	dir, profile             string
}

// Run runs the subcommand "snapshots" with the given command-line arguments.
func Run(_ context.Context, args []string) error {
	var o options
	fs := flag.NewFlagSet("snapshots", flag.ContinueOnError)
	fs.IntVar(&o.keys, "keys", 1_000_000, "how many keys")
	fs.IntVar(&o.keySize, "key", 16, "key size in bytes, at least 12")
	fs.IntVar(&o.valueSize, "value", 16, "bytes of a value")
	fs.IntVar(&o.rate, "rate", 2000, "writes a second before and during the snapshot")
	fs.DurationVar(&o.before, "before", 5*time.Second, "how long to write before the snapshot")
	fs.StringVar(&o.dir, "dir", "", "where to put the data; default: a temporary directory, removed at the end")
	fs.StringVar(&o.profile, "cpuprofile", "", "profile the snapshot, the concurrent writes, and the restart to this file")
	if err := fs.Parse(args); err != nil {
		return err
	}
	return measure(o)
}

func measure(o options) error {
	if o.keySize < 12 {
		return fmt.Errorf("key size %d is too small for distinct keys", o.keySize)
	}
	if o.dir == "" {
		dir, err := os.MkdirTemp("", "snapshotbench")
		if err != nil {
			return err
		}
		defer os.RemoveAll(dir)
		o.dir = dir
	}
	g, err := open(o.dir)
	if err != nil {
		return err
	}
	if err := waitLeading(g); err != nil {
		return err
	}
	w, err := newWriter(g)
	if err != nil {
		return err
	}
	empty := measureMemory()
	fmt.Printf("loading %d keys of %d bytes with values of %d\n", o.keys, o.keySize, o.valueSize)
	began := time.Now()
	if err := w.load(o); err != nil {
		return err
	}
	loaded := time.Since(began)

	stop, err := startProfile(o.profile)
	if err != nil {
		return err
	}
	defer stop()
	before, err := w.write(o, time.After(o.before))
	if err != nil {
		return err
	}
	full := measureMemory() // measured late, when small writes have displaced the initial load's large entries from the log cache
	over := make(chan time.Time)
	var snapshotErr error
	began = time.Now()
	go func() {
		snapshotErr = g.Snapshot()
		close(over)
	}()
	during, err := w.write(o, over)
	if err != nil {
		return err
	}
	took := time.Since(began)
	if snapshotErr != nil {
		return snapshotErr
	}
	status := g.Status()
	if err := g.Close(); err != nil {
		return err
	}
	g, w = nil, nil // so that the garbage collector can free the old state
	restart, err := measureRestart(o)
	if err != nil {
		return err
	}

	perKey := func(now, then uint64) string {
		return fmt.Sprintf("%.0f bytes a key", float64(int64(now-then))/float64(o.keys))
	}
	fmt.Printf("\nload               %8.1f s    %.0f keys/s\n", loaded.Seconds(), float64(o.keys)/loaded.Seconds())
	fmt.Printf("heap               %8d MiB  %s\n", full.heap>>20, perKey(full.heap, empty.heap))
	fmt.Printf("resident           %8d MiB  %s, files not counted\n", full.resident>>20, perKey(full.resident, empty.resident))
	fmt.Printf("writes before      %8d      %s\n", len(before), before)
	fmt.Printf("writes during      %8d      %s\n", len(during), during)
	fmt.Printf("snapshot           %8.2f s    %d bytes, %.2f s of it to write\n", took.Seconds(), status.SnapshotBytes, status.SnapshotTook.Seconds())
	fmt.Printf("stall of Apply     %8d µs\n", status.SnapshotStall.Microseconds())
	fmt.Printf("restart            %8.2f s    %.2f s until open (%.2f s of it reading the snapshot), %.2f s until leading, %d keys\n",
		restart.total.Seconds(), restart.open.Seconds(), restart.restore.Seconds(), restart.leading.Seconds(), restart.keys)
	return nil
}

// open opens the replica as a node does.
func open(dir string) (*group.Group, error) {
	log := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))
	storage, err := storage.OpenBolt(filepath.Join(dir, "groups", "bench"), log)
	if err != nil {
		return nil, err
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	limits := group.DefaultLimits() // the next line disables automatic snapshots
	limits.SnapshotInterval = 24 * time.Hour
	limits.SnapshotEntries = 1 << 40
	limits.SnapshotBytes = 1 << 50
	return group.Open(group.Config{
		Name:         "bench",
		Node:         "n1",
		Storage:      storage,
		Stream:       noPeers{ln},
		Servers:      []raft.Server{{ID: "n1", Address: "n1"}},
		Machine:      fsm.Config{Group: "bench", Seed: [2]uint64{1, 2}, Table: fsm.DataCommands()},
		Timing:       group.DefaultTiming().ForVoter(100*time.Millisecond, true),
		Limits:       limits,
		Log:          log,
		Clocks:       leadership.Clocks{WallTime: func(int64) int64 { return time.Now().UnixMilli() }},
		FeatureLevel: func() int { return feature.Highest },
		Fatal: func(err error) {
			fmt.Fprintln(os.Stderr, "snapshotbench:", err)
			os.Exit(1)
		},
	})
}

// noPeers is the stream layer of a group without other replicas.
type noPeers struct{ net.Listener }

func (noPeers) Dial(raft.ServerAddress, time.Duration) (net.Conn, error) { return nil, net.ErrClosed }

// leadTimeout bounds the election of the only voter.
const leadTimeout = 5 * time.Minute

func waitLeading(g *group.Group) error {
	timeout := time.After(leadTimeout)
	for !g.IsLeader() {
		select {
		case <-g.LeaderChanged():
		case <-time.After(time.Millisecond):
		case <-timeout:
			return fmt.Errorf("no leader after %v", leadTimeout)
		}
	}
	return nil
}

// restart has the durations of a restart's phases.
type restart struct {
	open, restore, leading, total time.Duration
	keys                          int64
}

func measureRestart(o options) (r restart, err error) {
	runtime.GC()
	began := time.Now()
	g, err := open(o.dir)
	if err != nil {
		return r, err
	}
	r.open = time.Since(began)
	if err := waitLeading(g); err != nil {
		return r, err
	}
	r.leading = time.Since(began)
	w, err := newWriter(g)
	if err != nil {
		return r, err
	}
	n, err := w.do("DBSIZE")
	if err != nil {
		return r, err
	}
	r.total, r.keys, r.restore = time.Since(began), n.Int, g.Status().RestoreTook
	if r.keys < int64(o.keys) {
		return r, fmt.Errorf("%d of %d keys are left after the restart", r.keys, o.keys)
	}
	return r, g.Close()
}

// memory is the memory of the process, in bytes.
type memory struct{ heap, resident uint64 }

func measureMemory() (m memory) {
	runtime.GC()
	debug.FreeOSMemory()
	var s runtime.MemStats
	runtime.ReadMemStats(&s)
	m.heap = s.HeapAlloc
	// The memory map of the log file does not count, because the kernel can free it.
	b, _ := os.ReadFile("/proc/self/status")
	for line := range strings.Lines(string(b)) {
		var kib uint64
		if n, _ := fmt.Sscanf(line, "RssAnon: %d kB", &kib); n == 1 {
			m.resident = kib << 10
		}
	}
	return m
}

func startProfile(path string) (stop func(), err error) {
	if path == "" {
		return func() {}, nil
	}
	f, err := os.Create(path)
	if err != nil {
		return nil, err
	}
	if err := pprof.StartCPUProfile(f); err != nil {
		return nil, err
	}
	return func() {
		pprof.StopCPUProfile()
		f.Close()
	}, nil
}
