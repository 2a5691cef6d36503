//go:build unix

// Package kubernetes runs nodes with the memory of the manifest for Kubernetes, fills them, and has one of them install a snapshot.
// Then a node needs most memory, because it has the old and the new state for a while. The program fails if a node takes more than
// the limit of its container. "make pods" runs it.
package kubernetes

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"

	"phonond/scripts/harness/kubemanifest"
	"phonond/scripts/harness/proctest"
)

// options are the flags of the command line.
type options struct {
	maxMemory string
	limit     int // MiB
	value     int
}

// Run runs the program with the arguments of the command line.
func Run(ctx context.Context, args []string) error {
	o, err := fromManifest()
	if err != nil {
		return err
	}
	fs := flag.NewFlagSet("pods", flag.ContinueOnError)
	fs.StringVar(&o.maxMemory, "max-memory", o.maxMemory, "the setting max_memory; default: as in the manifest")
	fs.IntVar(&o.limit, "limit", o.limit, "the limit of a container in `MiB`; default: as in the manifest")
	fs.IntVar(&o.value, "value", 16000, "`bytes` of a value")
	if err := fs.Parse(args); err != nil {
		return err
	}
	return proctest.With(ctx, proctest.Options{
		Regions: []proctest.Region{{Name: "main", Nodes: 3}},
		Flags:   []string{"--max-memory=" + o.maxMemory, "--log-level=debug"},
		Host: func(string, string) (proctest.Host, error) {
			return proctest.Host{Enter: []string{"env", goMemLimit(o.limit)}}, nil
		},
	}, func(c *proctest.Cluster) error { return o.run(ctx, c) })
}

// fromManifest returns the memory that the manifest gives to a node.
func fromManifest() (o options, err error) {
	statefulSet, err := kubemanifest.Read(kubemanifest.Dir)
	if err != nil {
		return o, fmt.Errorf("run this in the root of the repository: %w", err)
	}
	if o.maxMemory, err = statefulSet.Container().Setting("--max-memory"); err == nil {
		o.limit, err = statefulSet.Container().MemoryLimit()
	}
	return o, err
}

// goMemLimit returns the variable that a node in a container with a limit in MiB sets by itself: three quarters of it for the heap.
func goMemLimit(limit int) string { return fmt.Sprintf("GOMEMLIMIT=%dMiB", limit*3/4) }

func (o options) run(ctx context.Context, c *proctest.Cluster) error {
	behind := c.Nodes()[2]
	if err := o.fill(c.Nodes()[0], "old"); err != nil {
		return err
	}
	if _, err := c.AwaitConvergence(ctx); err != nil {
		return err
	}
	peaks := map[string]int{}
	if err := recordPeaks(peaks, c); err != nil {
		return err
	}
	if code, _, err := behind.Terminate(ctx); err != nil || code != 0 {
		return fmt.Errorf("node %s ended with code %d (%v)", behind.ID, code, err)
	}
	// A leader keeps the log for a follower that was there until a moment ago. A new leader knows of none.
	if err := c.Nodes()[1].TakeLeadership(ctx, "main"); err != nil {
		return err
	}
	if _, err := c.Nodes()[0].Call("FLUSHALL"); err != nil {
		return err
	}
	if err := proctest.Until(ctx, func() error { return checkEmpty(c) }); err != nil {
		return err
	}
	if err := o.fill(c.Nodes()[0], "new"); err != nil {
		return err
	}
	if err := awaitSnapshots(ctx, c.Others(behind)); err != nil {
		return err
	}
	if err := c.Start(ctx); err != nil {
		return err
	}
	if _, err := c.AwaitConvergence(ctx); err != nil {
		return err
	}
	if !strings.Contains(behind.Log(), installed) {
		return fmt.Errorf("node %s has installed no snapshot", behind.ID)
	}
	if err := recordPeaks(peaks, c); err != nil {
		return err
	}
	for _, n := range c.Nodes() {
		fmt.Printf("%s took %d MiB at most, with max_memory %s and a limit of %d MiB\n", n.ID, peaks[n.ID], o.maxMemory, o.limit)
		if peaks[n.ID] > o.limit {
			return fmt.Errorf("node %s took more than its limit: Kubernetes would have killed it", n.ID)
		}
	}
	return nil
}

// awaitSnapshots waits until nodes have written a snapshot of all that they store. Then their logs lack most of what a node needs that was down.
func awaitSnapshots(ctx context.Context, nodes []*proctest.Node) error {
	replicas, err := nodes[0].Replicas()
	if err != nil {
		return err
	}
	last := int64(0)
	for _, r := range replicas {
		if r.Group == "main" {
			last = max(last, r.Index)
		}
	}
	return proctest.Until(ctx, func() error {
		if _, err := nodes[0].Call("DEL", "nothing"); err != nil { // a snapshot is due only after further entries
			return err
		}
		for _, n := range nodes {
			if index := snapshot(n); index < last {
				return fmt.Errorf("node %s has a snapshot up to entry %d, not %d", n.ID, index, last)
			}
		}
		return nil
	})
}

// snapshot returns the last entry in the newest snapshot of a node.
func snapshot(n *proctest.Node) (newest int64) {
	files, _ := filepath.Glob(filepath.Join(n.DataDir, "groups/main/snapshots/*-*/state.bin"))
	for _, file := range files {
		var term, index int64
		if _, err := fmt.Sscanf(filepath.Base(filepath.Dir(file)), "%d-%d-", &term, &index); err == nil && !strings.Contains(file, ".tmp") {
			newest = max(newest, index)
		}
	}
	return newest
}

// installed is what a node logs for debugging when it has installed a snapshot of the leader.
const installed = "Installed remote snapshot"

// fillers is how many connections fill the nodes. With one, small values take long, since each part that arrives waits for the disks.
const fillers = 8

// fill stores keys until the node refuses them for want of memory.
func (o options) fill(n *proctest.Node, prefix string) error {
	var keys atomic.Int64
	err := proctest.Parallel(fillers, func(i int) error {
		stored, err := o.store(n, fmt.Sprint(prefix, i, ":"))
		keys.Add(int64(stored))
		return err
	})
	fmt.Printf("%d keys of %d bytes fill the nodes\n", keys.Load(), o.value)
	return err
}

// store does so over one connection, and returns the number of keys.
func (o options) store(n *proctest.Node, prefix string) (keys int, err error) {
	c, err := n.Dial()
	if err != nil {
		return 0, err
	}
	defer c.Close()
	value := strings.Repeat("v", o.value)
	for {
		commands := make([][]string, 200)
		for i := range commands {
			commands[i] = []string{"SET", fmt.Sprint(prefix, keys+i), value}
		}
		replies, err := c.Pipe(commands)
		if err != nil {
			return keys, err
		}
		for _, v := range replies {
			if strings.HasPrefix(v.Str, "OOM") {
				return keys, nil
			}
			if v.IsError() {
				return keys, fmt.Errorf("SET: %s", v.Str)
			}
			keys++
		}
	}
}

// checkEmpty returns an error if a node still has the memory of deleted keys. A snapshot that is being written keeps it.
func checkEmpty(c *proctest.Cluster) error {
	for _, n := range c.Nodes() {
		if !n.Running() {
			continue
		}
		if used, err := proctest.LiveMemory(n.RESP); err != nil || used > empty {
			return fmt.Errorf("node %s has no keys but uses %.0f bytes (%v)", n.ID, used, err)
		}
	}
	return nil
}

// empty is more than a node without keys uses, in bytes.
const empty = 64 << 20

var peakRSS = regexp.MustCompile(`VmHWM:\s+(\d+) kB`)

// recordPeaks keeps the most memory that each process has had, in MiB.
func recordPeaks(peaks map[string]int, c *proctest.Cluster) error {
	for _, n := range c.Nodes() {
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", n.Pid()))
		if err != nil {
			return err
		}
		m := peakRSS.FindSubmatch(status)
		if m == nil {
			return fmt.Errorf("the system does not tell the memory of %s", n.ID)
		}
		kib, err := strconv.Atoi(string(m[1]))
		if err != nil {
			return err
		}
		peaks[n.ID] = max(peaks[n.ID], kib>>10)
	}
	return nil
}
