package e2e

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"phonond/scripts/harness/proctest"
)

// smallDisk is the size of each node's file system in bytes. A node reports its disk as low when less than an
// eighth is free.
const smallDisk = 64 << 20

// runAsRoot reports whether this process is root, and so may mount file systems. If not, it reruns the test as
// root of a user namespace, and the caller must return.
func runAsRoot(t *testing.T) (here bool) {
	t.Helper()
	if os.Geteuid() == 0 {
		return true
	}
	out, err := proctest.AsRoot(t.Context(), "-test.run", "^"+t.Name()+"$", "-test.v").CombinedOutput()
	t.Logf("as root of a user namespace:\n%s", out)
	must(t, err)
	return false
}

// smallDisks runs a region of three nodes, each with a small file system of its own.
func smallDisks(t *testing.T, flags ...string) *proctest.Cluster {
	t.Helper()
	dir := t.TempDir()
	return startCluster(t, proctest.Options{
		Program: program, Dir: dir, Regions: []proctest.Region{{Name: "us-east-1", Nodes: 3}}, Flags: flags,
		Host: func(node, _ string) (proctest.Host, error) {
			disk, err := proctest.NewDisk(filepath.Join(dir, "disk-"+node), smallDisk)
			if err != nil {
				return proctest.Host{}, err
			}
			t.Cleanup(func() { must(t, disk.Close()) })
			return proctest.Host{DataDir: disk.DataDir()}, nil
		},
	})
}

// fillDisk takes up the free space on a node's disk. The node reacts by deleting its reserve file (space set
// aside for emergencies), which frees some space until the next call.
func fillDisk(t *testing.T, n *proctest.Node) {
	t.Helper()
	f, err := os.OpenFile(filler(n), os.O_CREATE|os.O_WRONLY, 0o600)
	must(t, err)
	defer f.Close()
	length, err := f.Seek(0, io.SeekEnd)
	must(t, err)
	var disk syscall.Statfs_t
	must(t, syscall.Fstatfs(int(f.Fd()), &disk))
	free := int64(disk.Bfree) * disk.Bsize
	// The amount is fixed, because the node deletes its reserve file as soon as it sees a full disk. An allocation that
	// fails because the node has written meanwhile is undone, so small steps keep the disk from becoming free again.
	const step = 64 << 10
	for end := length + free; length < end; {
		switch err := syscall.Fallocate(int(f.Fd()), 0, length, min(step, end-length)); {
		case err == nil:
			length += step
		case errors.Is(err, syscall.ENOSPC):
			return
		case !errors.Is(err, syscall.EINTR):
			t.Fatal(err)
		}
	}
}

func freeDisk(t *testing.T, n *proctest.Node) {
	t.Helper()
	must(t, os.Remove(filler(n)))
}

func filler(n *proctest.Node) string { return filepath.Join(filepath.Dir(n.DataDir), "filler") }

// eventually repeats a command until its reply starts with want.
func eventually(t *testing.T, n *proctest.Node, want string, args ...string) {
	t.Helper()
	must(t, proctest.Until(within(t, timeout), func() error {
		c, err := n.Dial()
		if err != nil {
			return err
		}
		defer c.Close()
		v, err := c.Do(args...)
		if err == nil && !strings.HasPrefix(v.Str, want) {
			err = fmt.Errorf("%v on %s = %q, want %s", args, n.ID, v.Str, want)
		}
		return err
	}))
}

// awaitDiskLevel waits until a node reports the given disk_level.
func awaitDiskLevel(t *testing.T, n *proctest.Node, want string) {
	t.Helper()
	must(t, proctest.Until(within(t, timeout), func() error {
		v, err := proctest.Call(n.RESP, "INFO", "persistence")
		if err == nil && !strings.Contains(v.Str, "disk_level:"+want+"\r\n") {
			err = fmt.Errorf("%s: the disk is not %s: %q", n.ID, want, v.Str)
		}
		return err
	}))
}

// awaitDiskOK waits until a node reports enough free space, and has created its reserve file.
func awaitDiskOK(t *testing.T, n *proctest.Node) {
	t.Helper()
	awaitDiskLevel(t, n, "ok")
	must(t, proctest.Until(within(t, timeout), func() error {
		_, err := os.Stat(filepath.Join(n.DataDir, "reserve"))
		return err
	}))
}

// pyRelease is the script with which redis-py releases a lock.
const pyRelease = `
        local token = redis.call('get', KEYS[1])
        if not token or token ~= ARGV[1] then
            return 0
        end
        redis.call('del', KEYS[1])
        return 1
    `

// TestClusterDegradesAndRecoversWithFullDisks checks that the cluster keeps working with one full disk, and
// serves reads and space-freeing commands with all disks full. Once there is free space it must recover by
// itself, even if the nodes were killed meanwhile.
func TestClusterDegradesAndRecoversWithFullDisks(t *testing.T) {
	if !runAsRoot(t) {
		return
	}
	for _, store := range []string{"bolt", "wal"} {
		t.Run(store, func(t *testing.T) { fullDisks(t, smallDisks(t, "--log-store", store)) })
	}
}

func fullDisks(t *testing.T, c *proctest.Cluster) {
	const region = "us-east-1"
	const keys = 200
	first := dial(t, c.Nodes()[0].RESP)
	for i := range keys {
		do(t, first, "SET", fmt.Sprintf("key-%d", i), fmt.Sprint(i))
	}
	for i := range 3 {
		do(t, first, "SET", fmt.Sprintf("lock-%d", i), "me", "PX", "3600000")
	}
	for _, n := range c.Nodes() {
		awaitDiskOK(t, n)
	}

	// Only the disk of the leader is full.
	leader, err := c.Nodes()[0].Leader(within(t, timeout), region, nil)
	must(t, err)
	fillDisk(t, leader)
	next, err := c.Others(leader)[0].Leader(within(t, timeout), region, leader)
	must(t, err)
	for i, n := range c.Nodes() {
		conn := dial(t, n.RESP)
		for j := range 20 {
			do(t, conn, "SET", fmt.Sprintf("one-%d-%d", i, j), "v")
		}
	}
	awaitDiskLevel(t, leader, "low") // low rather than full, because the node has freed space by deleting its reserve file
	freeDisk(t, leader)
	awaitDiskOK(t, leader)
	awaitConvergence(t, c)
	t.Logf("leadership moved from %s to %s", leader.ID, next.ID)

	// All disks are full.
	for _, n := range c.Nodes() {
		fillDisk(t, n)
	}
	for _, n := range c.Nodes() {
		awaitDiskLevel(t, n, "low")
		eventually(t, n, "MISCONF", "SET", "refused", "v")
	}
	for i, n := range c.Nodes() {
		conn := dial(t, n.RESP)
		if v := do(t, conn, "GET", "key-7"); v.Str != "7" {
			t.Errorf("key-7 is %+v", v)
		}
		if v := do(t, conn, "DEL", fmt.Sprintf("one-%d-0", i)); v.Int != 1 {
			t.Errorf("DEL = %+v, want 1", v)
		}
		lock := fmt.Sprintf("lock-%d", i)
		if v := do(t, conn, "PEXPIRE", lock, "7200000"); v.Int != 1 {
			t.Errorf("PEXPIRE of a lock = %+v, want 1", v)
		}
		if v := do(t, conn, "EVAL", pyRelease, "1", lock, "me"); v.Int != 1 {
			t.Errorf("release script = %+v, want 1", v)
		}
		replies, err := conn.Pipe([][]string{
			{"SET", "refused", "v"},
			{"GET", "key-8"},
			{"DEL", fmt.Sprintf("one-%d-1", i)},
			{"INCR", "refused"},
		})
		must(t, err)
		if !replies[0].IsError() || replies[1].Str != "8" || replies[2].Int != 1 || !strings.HasPrefix(replies[3].Str, "MISCONF") {
			t.Errorf("unexpected replies to a pipeline of reads, writes and DEL: %+v", replies)
		}
	}

	// Also use up the space of the deleted reserve files, so that nothing can be written.
	for _, n := range c.Nodes() {
		fillDisk(t, n)
	}
	for _, n := range c.Nodes() {
		awaitDiskLevel(t, n, "full")
		eventually(t, n, "MISCONF", "DEL", "key-0")
		conn := dial(t, n.RESP)
		if v := do(t, conn, "GET", "key-0"); v.Str != "0" {
			t.Errorf("key-0 is %+v", v)
		}
	}
	must(t, c.Kill(c.Nodes()...))
	for _, n := range c.Nodes() {
		must(t, n.Start())
	}
	for _, n := range c.Nodes() {
		eventually(t, n, "LOADING phonond is waiting for free space", "GET", "key-0")
	}
	freed := time.Now()
	for _, n := range c.Nodes() {
		freeDisk(t, n)
	}
	for _, n := range c.Nodes() {
		must(t, n.Ready(within(t, timeout)))
	}
	for _, n := range c.Nodes() {
		eventually(t, n, "OK", "SET", "after", "v")
		t.Logf("%s accepts writes %v after space was freed", n.ID, time.Since(freed).Round(time.Millisecond))
	}
	conn := dial(t, c.Nodes()[0].RESP)
	for i := range keys {
		if v := do(t, conn, "GET", fmt.Sprintf("key-%d", i)); v.Str != fmt.Sprint(i) {
			t.Errorf("key-%d is %+v", i, v)
		}
	}
	for i := range c.Nodes() {
		for j := range 20 {
			key := fmt.Sprintf("one-%d-%d", i, j)
			if v := do(t, conn, "EXISTS", key); (v.Int == 1) != (j > 1) {
				t.Errorf("unexpected EXISTS %s = %d", key, v.Int)
			}
		}
		if v := do(t, conn, "EXISTS", fmt.Sprintf("lock-%d", i)); v.Int != 0 {
			t.Errorf("lock-%d is held", i)
		}
	}
	if v := do(t, conn, "EXISTS", "refused"); v.Int != 0 {
		t.Error("a write that was rejected with MISCONF was applied")
	}
	awaitConvergence(t, c)
	for _, n := range c.Nodes() {
		awaitDiskOK(t, n)
		if strings.Contains(n.Log(), "fatal") {
			t.Errorf("%s logged a fatal error", n.ID)
		}
	}
}

// TestStatusProbesAndConsoleAgreeOnUnwritableGroup fills the disk of one of three nodes; the status must then
// mark the other two as needed for quorum. After a second node is killed, the status, probes, metrics and
// console must all report the group as not writable.
func TestStatusProbesAndConsoleAgreeOnUnwritableGroup(t *testing.T) {
	if !runAsRoot(t) {
		return
	}
	const region = "us-east-1"
	c := smallDisks(t)
	for _, n := range c.Nodes() {
		awaitDiskOK(t, n)
		until(t, n.ID+" to be ready", func() error { return probe(n, "/readyz") })
	}
	leader, err := c.Nodes()[0].Leader(within(t, timeout), region, nil)
	must(t, err)
	full, stops := c.Others(leader)[0], c.Others(leader)[1]

	promptly := func(what string, cond func() error) {
		t.Helper()
		slowdown, began := proctest.NewSlowdown(leader), time.Now()
		until(t, what, cond)
		if took, limit := time.Since(began), slowdown.Stretch(10*time.Second); took > limit {
			t.Errorf("%s took %v, more than %v", what, took, limit)
		}
	}
	fillDisk(t, full)
	promptly("the status to say that two nodes must not stop", func() error {
		healthy, group, err := groupHealth(leader, region)
		if err == nil && (!healthy || !strings.Contains(group, "needed "+leader.ID) ||
			!strings.Contains(group, "needed "+stops.ID) || strings.Contains(group, "needed "+full.ID)) {
			err = fmt.Errorf("healthy %v, %s", healthy, group)
		}
		return err
	})
	promptly("the full node to be unready", func() error {
		if probeFails(full, "/readyz", "has a low disk") == nil {
			return nil
		}
		return probeFails(full, "/readyz", "has a full disk")
	})
	must(t, probe(stops, "/readyz"))

	must(t, stops.Kill())
	for _, n := range []*proctest.Node{leader, full} {
		promptly("all reports of "+n.ID, func() error {
			healthy, group, err := groupHealth(n, region)
			if err == nil && (healthy || !strings.Contains(group, "readable 1 writable 0")) {
				err = fmt.Errorf("healthy %v, %s", healthy, group)
			}
			page, text := get(t, n, "/")
			if page != http.StatusOK || !strings.Contains(text, "<strong>Read-only:") {
				err = errors.Join(err, fmt.Errorf("the console says: %.2000s", text))
			}
			return errors.Join(err, probeFails(n, "/readyz?group="+region, "cannot be written"))
		})
	}
	promptly("the metric", func() error {
		writable := 0.0
		for _, n := range []*proctest.Node{leader, full} {
			page := scrape(t, n)
			writable += page.sum(fmt.Sprintf("phonond_group_writable{group=%q}", region))
		}
		if writable != 0 {
			return fmt.Errorf("%v leaders report the group as writable", writable)
		}
		return nil
	})
	must(t, probe(leader, "/readyz")) // the leader stays ready: restarting it would not help its peers
	must(t, probe(leader, "/servez")) // the leader still serves reads
	eventually(t, leader, "MISCONF", "SET", "k", "v")
}

// groupHealth returns the cluster's healthy flag and a summary of one group's health from PHONON.STATUS.
func groupHealth(n *proctest.Node, name string) (healthy bool, group string, err error) {
	v, err := n.Call("PHONON.STATUS")
	if err != nil {
		return false, "", err
	}
	for _, g := range v.Field("health").Elems {
		if g.Field("group").Str != name {
			continue
		}
		group = fmt.Sprintf("readable %d writable %d %s", g.Field("readable").Int, g.Field("writable").Int, g.Field("why").Str)
		for _, need := range g.Field("needed").Elems {
			group += "; needed " + need.Field("node").Str
		}
	}
	return v.Field("healthy").Int == 1, group, nil
}

// probeFails returns an error unless the probe at path fails with a message that contains why.
func probeFails(n *proctest.Node, path, why string) error {
	if err := probe(n, path); err == nil || !strings.Contains(err.Error(), why) {
		return fmt.Errorf("%s of %s = %v, want a failure with %q", path, n.ID, err, why)
	}
	return nil
}
