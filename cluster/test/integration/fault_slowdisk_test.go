package integration

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"phonond/client/admin"
	"phonond/cluster/internal/group/storage"
	"phonond/cluster/test/simdisk"
)

// withSimDisks runs a test whose nodes have simulated disks, on which a write takes 2 to 6 ms.
func withSimDisks(t *testing.T, test func(t *testing.T, c *Cluster, disks map[string]*simdisk.Disk), regions ...Region) {
	t.Helper()
	disks := map[string]*simdisk.Disk{}
	withSetup(t, func(c *Cluster) {
		for i, name := range c.Names() {
			at := filepath.Join(t.TempDir(), name)
			if err := os.Mkdir(at, 0o700); err != nil {
				t.Fatal(err)
			}
			disks[name] = simdisk.New(at, simdisk.WAL, rand.New(rand.NewPCG(1, uint64(i))))
			restoreSpeed(disks[name])
		}
		c.Storage = func(node, group string) (*storage.Storage, error) { return disks[node].Storage(group) }
	}, func(t *testing.T, c *Cluster) {
		test(t, c, disks)
	}, regions...)
	for _, d := range disks {
		d.Close()
	}
}

func restoreSpeed(d *simdisk.Disk) { d.Slow(2*time.Millisecond, 6*time.Millisecond) }

// slowDown limits a disk to about three syncs per second.
func slowDown(d *simdisk.Disk) { d.Slow(500*time.Millisecond, 700*time.Millisecond) }

// writers write to a group until they are stopped.
type writers struct {
	stop    chan struct{}
	running sync.WaitGroup
	mu      sync.Mutex
	longest time.Duration // the highest write latency since the last call of maxLatency
}

func (c *Cluster) write(key string, via ...string) *writers {
	w := &writers{stop: make(chan struct{})}
	for _, node := range via {
		w.running.Go(func() {
			client := c.Client(node)
			defer client.Close()
			for {
				select {
				case <-w.stop:
					return
				case <-time.After(300 * time.Millisecond):
				}
				began := time.Now()
				if v := client.Do("INCR", key); v.IsError() {
					c.t.Errorf("INCR through %s: %+v", node, v)
				}
				w.mu.Lock()
				w.longest = max(w.longest, time.Since(began))
				w.mu.Unlock()
			}
		})
	}
	return w
}

// maxLatency returns the highest write latency since the last call.
func (w *writers) maxLatency() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	defer func() { w.longest = 0 }()
	return w.longest
}

func (w *writers) end() {
	close(w.stop)
	w.running.Wait()
}

// elections returns how many elections a group has completed.
func (c *Cluster) elections(group string) (n int64) {
	for _, name := range c.Names() {
		for _, s := range c.Node(name).Statuses() {
			if s.Group == group {
				n += s.Elected
			}
		}
	}
	return n
}

// TestLeaderWithSlowDiskTransfersLeadership checks that clients see a pause, and then the latency of the new
// leader's disk.
func TestLeaderWithSlowDiskTransfersLeadership(t *testing.T) {
	t.Parallel()
	withSimDisks(t, func(t *testing.T, c *Cluster, disks map[string]*simdisk.Disk) {
		old := c.Leader("solo")
		w := c.write("key", c.Names()...)
		defer w.end()
		time.Sleep(5 * time.Second)
		if c.warns(old, "is slow") {
			t.Error("slow-disk warning before the disk is slow")
		}
		slowDown(disks[old])
		began := time.Now()
		c.Wait("a new leader", func() bool { l := c.Leader("solo"); return l != "" && l != old })
		if took := time.Since(began); took > 6*time.Second {
			t.Errorf("leadership moved after %v, want at most 6s", took)
		}
		time.Sleep(3 * time.Second) // the slow node learns of the new leader late
		if took := w.maxLatency(); took > 4*time.Second {
			t.Errorf("a write took %v during the leadership transfer", took)
		}
		time.Sleep(10 * time.Second)
		if took := w.maxLatency(); took > 100*time.Millisecond {
			t.Errorf("a write took %v with the new leader", took)
		}
		if !c.warns(old, "node "+old+": its disk is slow") {
			t.Error("no slow-disk warning")
		}
		if said := strings.Count(c.Logs(), "this node's disk is "); said != 1 {
			t.Errorf("the slow disk was logged %d times, want 1", said)
		}
	}, Region{"solo", 3})
}

// TestLeadershipStaysIfNoDiskIsFaster checks that leadership does not move if all disks are slow, or if the
// leader's is slow only briefly.
func TestLeadershipStaysIfNoDiskIsFaster(t *testing.T) {
	t.Parallel()
	withSimDisks(t, func(t *testing.T, c *Cluster, disks map[string]*simdisk.Disk) {
		leader := c.Leader("solo")
		elected := c.elections("solo")
		w := c.write("key", c.Names()...)
		defer w.end()
		slowDown(disks[leader])
		time.Sleep(1500 * time.Millisecond)
		restoreSpeed(disks[leader])
		time.Sleep(10 * time.Second)
		if c.warns(leader, "is slow") {
			t.Error("slow-disk warning after a brief slowdown")
		}
		for _, d := range disks {
			d.Slow(100*time.Millisecond, 200*time.Millisecond)
		}
		time.Sleep(30 * time.Second)
		if n := c.elections("solo"); c.Leader("solo") != leader || n != elected {
			t.Errorf("leader = %s, want %s; %d elections", c.Leader("solo"), leader, n-elected)
		}
		for _, d := range disks {
			restoreSpeed(d)
		}
	}, Region{"solo", 3})
}

// TestLeadershipDoesNotFlapWithSlowDisk slows the home voter's disk repeatedly. Leadership must move away only
// once.
//
//test:long
func TestLeadershipDoesNotFlapWithSlowDisk(t *testing.T) {
	t.Parallel()
	withSimDisks(t, func(t *testing.T, c *Cluster, disks map[string]*simdisk.Disk) {
		home := "east-1"
		c.Transfer("east", home)
		elected := c.elections("east")
		w := c.write("key", "west-1")
		for range 2 {
			slowDown(disks[home])
			time.Sleep(8 * time.Second)
			restoreSpeed(disks[home])
			time.Sleep(40 * time.Second) // wait longer than LeaderReturnDelay
		}
		if n := c.elections("east") - elected; n != 1 || c.Leader("east") == home {
			t.Errorf("%d elections, leader %s; want 1 and a leader in the west", n, c.Leader("east"))
		}
		w.end()
		c.Wait("leadership to return to the recovered disk", func() bool {
			time.Sleep(10 * time.Second)
			return c.Leader("east") == home
		})
	}, Region{"east", 1}, Region{"west", 2})
}

// TestLeadershipTransferReportsOutcome transfers leadership from node to node while the leader's disk is very
// slow.
func TestLeadershipTransferReportsOutcome(t *testing.T) {
	t.Parallel()
	withSimDisks(t, func(t *testing.T, c *Cluster, disks map[string]*simdisk.Disk) {
		w := c.write("key", c.Names()...)
		defer w.end()
		names := c.Names()
		for i := range 9 {
			old := c.Leader("solo")
			to, via := names[(slices.Index(names, old)+1)%3], c.Client(names[i%3])
			disks[old].Slow(time.Second, 2*time.Second)
			time.Sleep(500 * time.Millisecond)
			said := via.Do("PHONON.TRANSFER-LEADER", "solo", to).Str
			via.Close()
			// A node that has led before has measured its slow disk, and may concurrently transfer leadership
			// to another node.
			leader := c.Leader("solo")
			if moved := said == "OK" && leader == to; !moved && (i < 3 || !strings.Contains(said, "node "+leader+" was elected")) {
				t.Errorf("transfer %d from %s to %s = %q, but %s leads", i, old, to, said, leader)
			}
			restoreSpeed(disks[old])
			time.Sleep(5 * time.Second)
		}
		old := c.Leader("solo")
		away := names[(slices.Index(names, old)+1)%3]
		c.Net.Isolate(away)
		client := c.Client(old)
		defer client.Close()
		said := client.Do("PHONON.TRANSFER-LEADER", "solo", away).Str
		if !strings.Contains(said, "not transferred: node "+away+" is unreachable") || c.Leader("solo") != old {
			t.Errorf("transfer to a partitioned node = %q, leader %s; want an error and no change", said, c.Leader("solo"))
		}
		c.Net.HealAll()
	}, Region{"solo", 3})
}

// TestSlowFollowerMakesOtherVotersUnsafeToRestart slows a follower's disk. Clients do not notice, but would if
// another voter stopped.
//
//test:long
func TestSlowFollowerMakesOtherVotersUnsafeToRestart(t *testing.T) {
	t.Parallel()
	withSimDisks(t, func(t *testing.T, c *Cluster, disks map[string]*simdisk.Disk) {
		all := c.Names()
		leader := c.Leader("solo")
		bad, good := all[(slices.Index(all, leader)+1)%3], all[(slices.Index(all, leader)+2)%3]
		w := c.write("key", all...)
		defer w.end()
		c.waitReadySet(strings.Join(all, " "))
		spare := func(s admin.Status) int {
			return s.Health[slices.IndexFunc(s.Health, func(g admin.GroupHealth) bool { return g.Group == "solo" })].Spare
		}

		slowDown(disks[bad])
		time.Sleep(5 * time.Second)
		c.waitStatus(leader, "no disk is slow after a short stall", func(s admin.Status) bool {
			return neededNodes(s, all...) == "" && spare(s) == 1
		})
		time.Sleep(15 * time.Second)
		for _, node := range all {
			c.waitStatus(node, "only the slow node may be restarted", func(s admin.Status) bool {
				return s.Healthy && s.Needs(bad) == nil && len(s.Needs(leader)) > 0 && spare(s) == 0 &&
					strings.Contains(strings.Join(s.Needs(good), "\n"), "group solo would stall on writes: "+bad+" has a very slow disk") &&
					strings.Contains(strings.Join(s.Warnings, "\n"), "node "+bad+": its disk is slow")
			})
		}
		slices.Sort(all)
		c.waitReadySet(strings.Join(slices.DeleteFunc(slices.Clone(all), func(id string) bool { return id == bad }), " "))

		restoreSpeed(disks[bad])
		time.Sleep(30 * time.Second)
		c.waitStatus(leader, "the recently slow voter is not yet a spare", func(s admin.Status) bool { return spare(s) == 0 })
		time.Sleep(40 * time.Second)
		c.waitStatus(leader, "any node may be restarted", func(s admin.Status) bool {
			return neededNodes(s, all...) == "" && spare(s) == 1
		})
		c.waitReadySet(strings.Join(all, " "))

		for _, d := range disks {
			d.Slow(260*time.Millisecond, 300*time.Millisecond)
		}
		time.Sleep(30 * time.Second)
		c.waitStatus(leader, "any node may be restarted if all disks are slow", func(s admin.Status) bool {
			return neededNodes(s, all...) == "" && spare(s) == 0
		})
		c.waitReadySet(strings.Join(all, " "))
		for _, d := range disks {
			restoreSpeed(d)
		}
	}, Region{"solo", 3})
}
