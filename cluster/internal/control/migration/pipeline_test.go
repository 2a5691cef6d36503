package migration_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"phonond/cluster/internal/control/migration"
	"phonond/cluster/internal/group"
	"phonond/cluster/internal/placement"
	"phonond/cluster/test/clustertest"
)

// The tests in this file scale chunks and data down by the same factor, so that they need little CPU.
const (
	smallChunk   = 2 << 10
	smallWindow  = 128 * smallChunk
	bulkKeyBytes = 500
	bulkRTT      = 60 * time.Millisecond
)

// bulkCluster is a cluster of 2+2+1 nodes that survives a region. Its keys with the prefix "eu:" fill many chunks.
type bulkCluster struct {
	*migrationCluster
	values map[string]string
	chunks *chunkTracer
}

// withBulkCluster runs a test on a cluster with about the given bytes of keys. If yield is false, migrations ignore clients.
func withBulkCluster(t *testing.T, bytes int, yield bool, prepare func(*clustertest.Cluster), test func(t *testing.T, r *bulkCluster)) {
	t.Helper()
	chunks := &chunkTracer{}
	clustertest.RunWithSetup(t, func(c *clustertest.Cluster) {
		c.Instrument = func(conf *group.Config) { conf.Tracer = replicaTracer{chunks, conf.Name} }
		c.Goal = placement.GoalRegion
		c.Migration = func(l *migration.Limits) {
			l.Chunk, l.Window = smallChunk, smallWindow
			if !yield {
				l.Share = 1
			}
		}
		for _, pair := range [][2]string{{"east", "west"}, {"east", "north"}, {"west", "north"}} {
			c.Net.Latency(pair[0], pair[1], bulkRTT)
		}
		if prepare != nil {
			prepare(c)
		}
	}, func(t *testing.T, c *clustertest.Cluster) {
		r := &bulkCluster{&migrationCluster{Cluster: c, admin: c.Client("east-2")}, map[string]string{}, chunks}
		defer r.admin.Close()
		c.WaitLevel(r.admin)
		r.Transfer("east", "east-1")
		r.Transfer("west", "west-1")
		r.store("bulk", bytes/bulkKeyBytes, bulkKeyBytes-100)
		test(t, r)
	}, clustertest.Region{Name: "east", Nodes: 2}, clustertest.Region{Name: "west", Nodes: 2}, clustertest.Region{Name: "north", Nodes: 1})
}

// store adds n keys whose values have about size bytes, and no repeating parts.
func (r *bulkCluster) store(name string, n, size int) {
	command := []string{"MSET"}
	for i := range n {
		var value strings.Builder
		for value.Len() < size {
			fmt.Fprint(&value, i, "-", value.Len(), " ")
		}
		key := fmt.Sprint("eu:", name, i)
		r.values[key], command = value.String(), append(command, key, value.String())
	}
	r.must(command...)
}

// checkValues checks that all stored keys are intact.
func (r *bulkCluster) checkValues() {
	r.T().Helper()
	command := []string{"MGET"}
	for key := range r.values {
		command = append(command, key)
	}
	for i, v := range r.must(command...).Elems {
		if key := command[i+1]; v.Str != r.values[key] {
			r.T().Fatalf("%s has %d bytes, and differs from the %d that were stored", key, len(v.Str), len(r.values[key]))
		}
	}
}

func (r *bulkCluster) expectSingleChunks() {
	r.T().Helper()
	if s := r.chunks.stats(); s.most != 1 || s.total < 3 {
		r.T().Errorf("up to %d of %d chunks were in flight, want one of many", s.most, s.total)
	}
}

// awaitWideWindow waits until several chunks are in flight.
func (r *bulkCluster) awaitWideWindow() {
	r.T().Helper()
	r.Wait("several chunks to be in flight", func() bool { return r.chunks.stats().inFlight >= 4 })
}

// TestIdleMigrationFillsItsWindow also checks the bound on the wait for a key in transit, and that an operator who
// watches the progress is not taken for a client.
//
//test:long
func TestIdleMigrationFillsItsWindow(t *testing.T) {
	t.Parallel()
	withBulkCluster(t, 4*smallWindow, true, nil, func(t *testing.T, r *bulkCluster) {
		began := time.Now()
		r.Place(r.admin, "PREFIX", "eu:", "west")
		// One chunk at a time would take ten round trips for each of 512 chunks.
		if took := time.Since(began); took > 200*bulkRTT {
			t.Errorf("four windows took %v", took)
		}
		if longest := r.chunks.stats().longest; longest > 6*bulkRTT {
			t.Errorf("a slot was in transit for %v, want at most six round trips", longest)
		}
		r.checkValues()
		if n := r.KeysIn(r.admin, "east"); n != 0 {
			t.Errorf("%d keys are left in the source", n)
		}
	})
}

func TestMigrationSendsOneChunkAtATimeWhileClientsAreBusy(t *testing.T) {
	t.Parallel()
	withBulkCluster(t, smallWindow, true, nil, func(t *testing.T, r *bulkCluster) {
		defer r.count("north-1")()
		r.Place(r.admin, "PREFIX", "eu:", "west")
		r.expectSingleChunks()
	})
}

// TestPipelinedMigrationSurvivesFaults injects a fault at several phases of the chunks in flight. Values in several
// parts are among them, which a deposed leader and its successor then both send.
//
//test:long
func TestPipelinedMigrationSurvivesFaults(t *testing.T) {
	t.Parallel()
	crash := func(r *bulkCluster, node string) {
		r.Crash(node)
		time.Sleep(3 * time.Second)
		r.Start(node)
		r.WaitReady(node)
	}
	for name, inject := range map[string]func(r *bulkCluster, from, to string) (cancelled bool){
		"source leader crashes": func(r *bulkCluster, from, _ string) bool { crash(r, from+"-1"); return false },
		"target leader crashes": func(r *bulkCluster, _, to string) bool { crash(r, to+"-1"); return false },
		"source leader changes": func(r *bulkCluster, from, _ string) bool {
			r.Transfer(from, from+"-2")
			return false
		},
		"source leader is isolated": func(r *bulkCluster, from, _ string) bool {
			r.Net.Isolate(from + "-1")
			time.Sleep(4 * time.Second)
			r.Net.HealAll()
			return false
		},
		"cancel": func(r *bulkCluster, _, _ string) bool { r.must("PHONON.PLACE", "CANCEL"); return true },
		"pause": func(r *bulkCluster, _, _ string) bool {
			r.must("PHONON.PLACE", "PAUSE")
			r.Wait("the chunks in flight to arrive", func() bool { return r.list().Field("still").Int == 1 })
			r.checkValues()
			r.must("PHONON.PLACE", "RESUME")
			return false
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			withBulkCluster(t, smallWindow/2, false, nil, func(t *testing.T, r *bulkCluster) {
				r.store("large", 8, 12*smallChunk)
				delays := []int{0, 3} // in round trips
				if *allCancels {
					delays = []int{0, 1, 2, 3, 4, 5, 6, 7, 8, 9}
				}
				from, to := "east", "west"
				for _, delay := range delays {
					r.Transfer(from, from+"-1")
					r.Transfer(to, to+"-1")
					h, checkCounters := r.hold("east-2"), r.count("east-2")
					r.must("PHONON.PLACE", "PREFIX", "eu:", to)
					r.awaitWideWindow()
					time.Sleep(time.Duration(delay) * bulkRTT)
					if !inject(r, from, to) {
						from, to = to, from
					}
					r.must("SESSION.CLOSE", h.closing)
					r.WaitMigrated(r.admin)
					r.each(func(key string) []string { return []string{"DEL", key + ":deleted"} })
					checkCounters()
					h.check(t)
					r.checkValues()
					if n := r.KeysIn(r.admin, to); n != 0 {
						t.Errorf("after %d round trips: %d keys are left in %s", delay, n, to)
					}
				}
				r.CheckDigests()
			})
		})
	}
}

//test:long
func TestMigrationKeepsItsRateLimit(t *testing.T) {
	t.Parallel()
	const total = 2 * smallWindow
	withBulkCluster(t, total, true, nil, func(t *testing.T, r *bulkCluster) {
		for _, bad := range []string{"", "fast", "-1mb", "10", "1mbit"} {
			if v := r.admin.Do("PHONON.PLACE", "RATE", bad); !strings.Contains(v.Str, "invalid rate") {
				t.Errorf("RATE %q = %+v, want an error", bad, v)
			}
		}
		expect := func(rate int64) {
			t.Helper()
			const period = 8
			time.Sleep(3 * time.Second)
			before := r.list().Field("bytes_left").Int
			time.Sleep(period * time.Second)
			v := r.list()
			near := func(got, want int64) bool { return got > want*8/10 && got < want*12/10 }
			left := v.Field("bytes_left").Int
			if !near((before-left)/period, rate) || !near(v.Field("bytes_per_second").Int, rate) || !near(v.Field("seconds_left").Int, left/rate) ||
				!near(left, total*(100-v.Field("moved_percent").Int)/100) || v.Field("rate_limit").Int != rate {
				t.Errorf("at %d bytes per second, %d bytes were left, and %d s later: %+v", rate, before, period, v)
			}
		}
		r.must("PHONON.PLACE", "RATE", "8 KB/s")
		r.begin()
		expect(8 << 10)
		r.Crash("east-1")
		r.Wait("a new leader to continue", func() bool { return r.list().Field("bytes_left").Int > 0 })
		expect(8 << 10)
		r.must("PHONON.PLACE", "RATE", "4k")
		expect(4000)
		r.must("PHONON.PLACE", "RATE", "Unlimited")
		began := time.Now()
		r.WaitMigrated(r.admin)
		if time.Since(began) > 10*time.Second {
			t.Errorf("without a limit, the rest took %v", time.Since(began))
		}
		r.checkValues()
	})
}

//test:long
func TestRateLimitCountsKeysWrittenDuringTheMigration(t *testing.T) {
	t.Parallel()
	const rate, added = 8 << 10, smallWindow
	withBulkCluster(t, 4*rate, false, nil, func(t *testing.T, r *bulkCluster) {
		r.must("PHONON.PLACE", "RATE", fmt.Sprint(rate))
		r.begin()
		began := time.Now()
		r.store("late", added/bulkKeyBytes, bulkKeyBytes-100)
		r.WaitMigrated(r.admin)
		if took := time.Since(began); took < added/2/rate*time.Second {
			t.Errorf("most of %d bytes were migrated in %v, at a limit of %d per second", added, took, rate)
		}
	})
}

// TestNodeResumesOneSourceWhileItMigratesAnother gives a busy leader a second group.
//
//test:long
func TestNodeResumesOneSourceWhileItMigratesAnother(t *testing.T) {
	t.Parallel()
	withBulkCluster(t, smallWindow, false, nil, func(t *testing.T, r *bulkCluster) {
		r.Place(r.admin, "PREFIX", "eu:", "spread")
		r.must("PHONON.PLACE", "RATE", "2kb")
		r.must("PHONON.PLACE", "PREFIX", "eu:", "north")
		r.Wait("some keys to migrate", func() bool { return r.list().Field("moved_percent").Int > 0 })
		r.Crash("west-1")
		r.Crash("west-2")
		r.Transfer("west", "east-1")
		before := r.KeysIn(r.admin, "west")
		time.Sleep(10 * time.Second)
		if after := r.KeysIn(r.admin, "west"); after > before-5 {
			t.Errorf("the west had %d keys, and %d ten seconds later", before, after)
		}
	})
}

// TestLosingTheTargetRegionLosesNoKeyInTransit loses the target's region while its only replica elsewhere lacks the
// chunks in flight. They hold old writes, which a recovery must not lose.
func TestLosingTheTargetRegionLosesNoKeyInTransit(t *testing.T) {
	t.Parallel()
	chunks := &chunkTracer{}
	clustertest.RunWithSetup(t, func(c *clustertest.Cluster) {
		c.Instrument = func(conf *group.Config) { conf.Tracer = replicaTracer{chunks, conf.Name} }
		c.Migration = func(l *migration.Limits) { l.Chunk, l.Window, l.Share = smallChunk, smallWindow, 1 }
		c.Net.Latency("east", "west", bulkRTT)
	}, func(t *testing.T, c *clustertest.Cluster) {
		r := &bulkCluster{&migrationCluster{Cluster: c, admin: c.Client("east-2")}, map[string]string{}, chunks}
		defer r.admin.Close()
		c.WaitLevel(r.admin)
		if !slices.Contains(c.Voters("west"), "east-1") {
			t.Fatalf("the group west has the voters %v", c.Voters("west"))
		}
		r.Transfer("east", "east-2")
		r.store("bulk", smallWindow/bulkKeyBytes, bulkKeyBytes-100)
		r.must("PHONON.PLACE", "PREFIX", "eu:", "west")
		r.awaitWideWindow()
		c.Crash("east-1")
		time.Sleep(2 * time.Second)
		c.Crash("west-1")
		c.Crash("west-2")
		c.Start("east-1")
		time.Sleep(10 * time.Second) // the source gives up waiting for the copy outside the region
		c.Recover(r.admin, "west")
		c.Wait("all keys to be served", func() bool { return !r.admin.Do("DBSIZE").IsError() })
		r.WaitMigrated(r.admin)
		r.checkValues()
	}, twoByTwo...)
}
