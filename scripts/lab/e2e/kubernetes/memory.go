//go:build unix

// Package kubernetes tests the Kubernetes manifest in scripts/package/kubernetes on real processes, against a
// model of Kubernetes; it never contacts a real cluster. "make rollout" and "make image" run [Rollout].
//
// "make pods" runs [Run], which fills nodes up to the manifest's max_memory and makes one install a snapshot.
// It has no room for both the old and the new state, and must stay within the container's memory limit.
package kubernetes

import (
	"context"
	"flag"
	"fmt"
	"path/filepath"
	"strings"
	"sync/atomic"

	"phonond/scripts/harness/kubemanifest"
	"phonond/scripts/harness/proctest"
)

// options holds the command-line flags.
type options struct {
	maxMemory string
	limit     int // the container's memory limit in MiB
	value     int
}

// Run runs the subcommand "pods" with the given command-line arguments.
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

// fromManifest returns the manifest's max_memory and container limit.
func fromManifest() (o options, err error) {
	statefulSet, err := kubemanifest.Read(kubemanifest.Dir)
	if err != nil {
		return o, fmt.Errorf("run this in the root of the repository: %w", err)
	}
	o.maxMemory, err = statefulSet.Container().Setting("--max-memory")
	if err == nil {
		o.limit, err = statefulSet.Container().MemoryLimit()
	}
	return o, err
}

// goMemLimit returns the GOMEMLIMIT that a node would derive from a container limit in MiB: three quarters of
// it.
func goMemLimit(limit int) string { return fmt.Sprintf("GOMEMLIMIT=%dMiB", limit*3/4) }

func (o options) run(ctx context.Context, c *proctest.Cluster) error {
	first, err := c.Nodes()[0].Leader(ctx, "main", nil)
	if err != nil {
		return err
	}
	// A leader retains its log for a follower that it has seen recently. So next must not lead while behind runs.
	followers := c.Others(first)
	next, behind := followers[0], followers[1]
	if err := o.fill(first, "old"); err != nil {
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
		return fmt.Errorf("node %s exited with code %d (%v)", behind.ID, code, err)
	}
	if err := next.TakeLeadership(ctx, "main"); err != nil {
		return err
	}
	if _, err := first.Call("FLUSHALL"); err != nil {
		return err
	}
	if err := proctest.Until(ctx, func() error { return checkEmpty(c) }); err != nil {
		return err
	}
	if err := o.fill(first, "new"); err != nil {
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
		return fmt.Errorf("node %s did not install a snapshot", behind.ID)
	}
	if err := recordPeaks(peaks, c); err != nil {
		return err
	}
	for _, n := range c.Nodes() {
		fmt.Printf("%s peaked at %d MiB, with max_memory %s and a limit of %d MiB\n", n.ID, peaks[n.ID], o.maxMemory, o.limit)
		if peaks[n.ID] > o.limit {
			return fmt.Errorf("node %s exceeded its memory limit: Kubernetes would have killed it", n.ID)
		}
	}
	return nil
}

// awaitSnapshots waits until each node has a snapshot of its current state. Their logs are then too short for a
// lagging node to catch up from.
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
		if _, err := nodes[0].Call("DEL", "nothing"); err != nil { // append a log entry: only new entries trigger a snapshot
			return err
		}
		for _, n := range nodes {
			if index := snapshot(n); index < last {
				return fmt.Errorf("node %s has a snapshot at index %d, want at least %d", n.ID, index, last)
			}
		}
		return nil
	})
}

// snapshot returns the index of a node's newest snapshot.
func snapshot(n *proctest.Node) (newest int64) {
	for _, file := range n.Snapshots("main") {
		var term, index int64
		if _, err := fmt.Sscanf(filepath.Base(filepath.Dir(file)), "%d-%d-", &term, &index); err == nil && !strings.Contains(file, ".tmp") {
			newest = max(newest, index)
		}
	}
	return newest
}

// installed is the debug log message for a snapshot installed from the leader.
const installed = "Installed remote snapshot"

// fillers is the number of connections that fill the nodes. One would be slow for small values, since each
// batch waits for an fsync.
const fillers = 8

// fill stores keys until the node replies OOM.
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

// store stores keys over one connection until the node replies OOM, and returns their number.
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

// checkEmpty returns an error if a node still holds the memory of deleted keys, as it does while a snapshot is
// being written.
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

// empty is an upper bound on the memory of a node without keys, in bytes.
const empty = 64 << 20

// recordPeaks updates peaks with each node's peak resident memory, in MiB.
func recordPeaks(peaks map[string]int, c *proctest.Cluster) error {
	for _, n := range c.Nodes() {
		peak, err := n.PeakResident()
		if err != nil {
			return err
		}
		peaks[n.ID] = max(peaks[n.ID], int(peak>>20))
	}
	return nil
}
