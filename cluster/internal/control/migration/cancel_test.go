package migration_test

import (
	"flag"
	"fmt"
	"strings"
	"testing"
	"time"

	"phonond/cluster/test/clustertest"
	"phonond/redisproto/resp"
)

var allCancels = flag.Bool("all-cancels", false, "interrupt moves and their rollbacks at many more points")

// TestCancelMigrationAtEachStep cancels a key migration after each log entry of the target group in turn, to
// catch keys in transit. The rollback is paused before keys move back; by then each key must be served, and
// stored exactly once.
//
//test:long
func TestCancelMigrationAtEachStep(t *testing.T) {
	t.Parallel()
	withMigrationCluster(t, "east-2", func(t *testing.T, r *migrationCluster) {
		r.Transfer("east", "east-1")
		r.Transfer("system", "east-2") // separate the leaders: a node that leads both groups would finish its batch before the migration halts
		for step := range uint64(8) {
			h, checkCounters := r.hold("east-2"), r.count("west-2")
			keys := r.must("DBSIZE").Int
			before := r.lastEntry("west")
			r.must("PHONON.PLACE", "PREFIX", "eu:", "west")
			r.Wait("the target to log the step", func() bool { return r.lastEntry("west") > before+step })
			r.must("PHONON.PLACE", "CANCEL")
			r.must("PHONON.PLACE", "PAUSE")
			r.Wait("the keys are about to return", func() bool { return r.list().Field("still").Int == 1 })
			if n := r.KeysIn(r.admin, "east") + r.KeysIn(r.admin, "west"); n != int(keys) {
				t.Errorf("step %d: %d keys are stored, want %d", step, n, keys)
			}
			r.must("SESSION.CLOSE", h.closing)
			r.each(func(key string) []string { return []string{"DEL", key + ":deleted"} })
			if v := r.admin.Do("PHONON.PLACE", "CANCEL"); v.IsError() { // a second CANCEL ends the pause, unless no keys have to return
				r.must("PHONON.PLACE", "RESUME")
			}
			r.awaitRollback()
			checkCounters()
			h.check(t)
		}
		r.CheckDigests()
	})
}

// TestCancelMigrationUnderFaults injects a fault at each step of a rollback. The rollback must finish during
// any fault but a partition.
//
//test:long
func TestCancelMigrationUnderFaults(t *testing.T) {
	t.Parallel()
	crash := func(node string) func(*migrationCluster) func() {
		return func(r *migrationCluster) func() {
			r.Crash(node)
			return func() { r.Start(node); r.WaitReady(node) }
		}
	}
	all := []string{"east-1", "east-2", "west-1", "west-2"}
	for name, tt := range map[string]struct {
		inject func(*migrationCluster) (undo func())
		always bool
	}{
		"leader of source crashes":   {crash("east-1"), true},
		"leader of target crashes":   {crash("west-1"), false},
		"follower of source crashes": {crash("west-2"), true},
		"all disks are low":          {func(r *migrationCluster) func() { return r.limit("disk", all...) }, false},
		"all memory is full":         {func(r *migrationCluster) func() { return r.limit("memory", all...) }, true},
		"partition": {func(r *migrationCluster) func() {
			r.Net.Cut("east", "west")
			time.Sleep(10 * time.Second)
			r.Net.HealAll()
			return func() {}
		}, true},
	} {
		if !tt.always && !*allCancels {
			continue
		}
		delays := []time.Duration{0}
		if *allCancels {
			delays = []time.Duration{0, migrationRTT, 2 * migrationRTT, 4 * migrationRTT, 6 * migrationRTT, 9 * migrationRTT}
		}
		t.Run(name, func(t *testing.T) {
			withMigrationCluster(t, "east-2", func(t *testing.T, r *migrationCluster) {
				for step := range 3 { // the steps of a rollback: halt, resolve keys in transit, return keys
					for i, delay := range delays {
						t.Logf("step %d, after %v", step, delay)
						r.Transfer("system", []string{"east-1", "west-1"}[(step+i)%2])
						r.Transfer("east", "east-1")
						r.Transfer("west", "west-1")
						h, checkCounters := r.hold("east-2"), r.count("east-2")
						r.begin()
						time.Sleep(delay)
						number := r.list().Field("move").Int
						r.must("PHONON.PLACE", "CANCEL")
						r.Wait("the rollback step to start", func() bool {
							return step == 0 || r.list().Field("move").Int > number+int64(step)
						})
						time.Sleep(delay)
						undo := tt.inject(r)
						r.must("SESSION.CLOSE", h.closing)
						for i := range migrationKeys {
							r.must("DEL", fmt.Sprint("eu:", i, ":deleted"))
						}
						r.awaitRollback()
						undo()
						time.Sleep(2 * time.Second) // wait until the leaders have measured disks and memory again
						checkCounters()
						h.check(t)
					}
				}
				r.CheckDigests()
			})
		})
	}
}

// TestMigrationIsRejectedWithoutTargetCapacity checks that a migration is rejected if the target lacks capacity. If
// capacity runs out halfway, all keys are still served and status says what to do.
func TestMigrationIsRejectedWithoutTargetCapacity(t *testing.T) {
	t.Parallel()
	withMigrationCluster(t, "east-2", func(t *testing.T, r *migrationCluster) {
		for _, resource := range []string{"memory", "disk"} { // memory first: low disk space moves the leadership of group west to region east
			undo := r.limit(resource, "west-1", "west-2")
			time.Sleep(2 * time.Second) // wait until the nodes have measured their disks and memory
			number := r.list().Field("move").Int
			for _, args := range []string{"PREFIX eu: west DRYRUN", "PREFIX eu: west", "DEFAULT spread"} {
				v := r.admin.Do(strings.Fields("PHONON.PLACE " + args)...)
				if !v.IsError() || !strings.Contains(v.Str, resource) || r.list().Field("move").Int != number {
					t.Fatalf("%s without free %s = %+v, want a rejection", args, resource, v)
				}
			}
			undo()
			h := r.hold("east-2")
			r.begin()
			undo = r.limit(resource, "west-1", "west-2")
			w := r.awaitWarning("stalled")
			if !strings.Contains(w, "group west") || !strings.Contains(w, resource) ||
				!strings.Contains(w, `"phononctl place --cancel"`) {
				t.Errorf("without free %s: warning %s, want the group, the resource and how to cancel", resource, w)
			}
			r.must("SESSION.CLOSE", h.closing)
			r.each(func(key string) []string { return []string{"DEL", key + ":deleted"} })
			r.must("PHONON.PLACE", "CANCEL")
			r.awaitRollback()
			undo()
			h.check(t)
		}
		if v := r.admin.Do("PHONON.PLACE", "CANCEL"); !strings.Contains(v.Str, "no keys are being moved") {
			t.Errorf("CANCEL without a migration = %+v, want an error", v)
		}
	})
}

// TestMigratedKeysAreServedWhileSourceIsUnreachable checks that every node serves the migrated keys, and that none
// claims to know the migration's progress.
func TestMigratedKeysAreServedWhileSourceIsUnreachable(t *testing.T) {
	t.Parallel()
	withMigrationCluster(t, "west-1", func(t *testing.T, r *migrationCluster) {
		r.begin()
		r.must("PHONON.PLACE", "PAUSE")
		r.Wait("keys in transit to arrive", func() bool { return r.list().Field("still").Int == 1 })
		moved := r.KeysIn(r.admin, "west")
		if moved == 0 || moved == migrationKeys {
			t.Fatalf("%d keys have migrated, want some but not all", moved)
		}
		r.CheckDigests()
		r.Net.Cut("east", "west")
		served := func(node string) (n int) {
			replies := make([]<-chan resp.Value, migrationKeys)
			for i := range replies {
				replies[i] = r.StartWaiter(node, "STRLEN", fmt.Sprint("eu:", i, ":payload"))
			}
			for _, reply := range replies {
				if v := <-reply; v.Int == int64(len(migrationPayload)) {
					n++
				}
			}
			return n
		}
		time.Sleep(time.Second) // wait for the nodes to learn the migration's progress
		for _, node := range []string{"west-1", "west-2"} {
			if n := served(node); n != moved {
				t.Errorf("%s serves %d keys, want the %d migrated ones", node, n, moved)
			}
		}
		if v := r.list(); fmt.Sprint(v.Field("unreachable")) != fmt.Sprint(resp.Strs("east")) {
			t.Errorf("PHONON.PLACE LIST = %+v, want east as unreachable", v)
		}
		if w := r.awaitWarning("the key migration is waiting"); !strings.Contains(w, "group east has no leader") || strings.Contains(w, `"phononctl`) {
			t.Error(w)
		}
		r.Net.HealAll()
		r.must("PHONON.PLACE", "CANCEL")
		r.awaitRollback()
	})
}

func TestPausedMigrationWritesNoLogEntries(t *testing.T) {
	t.Parallel()
	withMigrationCluster(t, "west-1", func(t *testing.T, r *migrationCluster) {
		r.begin()
		r.must("PHONON.PLACE", "PAUSE")
		r.Wait("keys in transit to arrive", func() bool { return r.list().Field("still").Int == 1 })
		time.Sleep(time.Second) // wait for the source's leader to learn of the pause
		before := r.lastEntry("east") + r.lastEntry("west")
		time.Sleep(10 * time.Second)
		if n := r.lastEntry("east") + r.lastEntry("west") - before; n > 0 {
			t.Errorf("the groups have logged %d entries in a pause of ten seconds", n)
		}
		r.must("PHONON.PLACE", "RESUME")
		r.WaitMigrated(r.admin)
	})
}

// TestCancelMigrationFinishesOnceLostTargetIsRecovered checks that the cancellation reports what it waits for, and finishes once
// the target is recovered.
//
//test:long
func TestCancelMigrationFinishesOnceLostTargetIsRecovered(t *testing.T) {
	t.Parallel()
	withMigrationCluster(t, "east-2", func(t *testing.T, r *migrationCluster) {
		r.begin()
		time.Sleep(4 * migrationRTT)
		r.Crash("west-1")
		r.Crash("west-2")
		number := r.list().Field("move").Int
		for _, args := range []string{"PHONON.PLACE CANCEL DRYRUN", "PHONON.PLACE CANCEL"} {
			if r.list().Field("move").Int != number {
				t.Error("the dry run cancelled the migration")
			}
			v := r.must(strings.Fields(args)...)
			const want = "only once all groups are writable or recovered: group west has no leader"
			if !strings.Contains(fmt.Sprint(v), want) {
				t.Errorf("%s: %+v", args, v)
			}
		}
		r.awaitWarning("the rollback of the cancelled key migration is waiting")
		r.Recover(r.admin, "west")
		r.awaitRollback()
	})
}

// TestMigrationStallsOnFullDisks checks that full disks stall a migration and its rollback, that the rollback
// does not fill a disk, and that it resumes once there is free space.
func TestMigrationStallsOnFullDisks(t *testing.T) {
	t.Parallel()
	withMigrationCluster(t, "east-2", func(t *testing.T, r *migrationCluster) {
		setFree := func(free uint64) {
			r.free.Store("west-1", free)
			r.free.Store("west-2", free)
		}
		r.begin()
		setFree(0)
		r.awaitWarning("the disks of group west are full")
		if v := r.must("PHONON.PLACE", "CANCEL"); !strings.Contains(fmt.Sprint(v), "the disks of group west are full") {
			t.Errorf("PHONON.PLACE CANCEL = %+v, want \"the disks of group west are full\"", v)
		}
		const fullMark = 2 * lowDisk / 8
		r.free.Store("east-1", uint64(fullMark+80<<10))
		r.free.Store("east-2", uint64(fullMark+80<<10))
		setFree(50 << 30)
		r.awaitWarning("would fill the disk of east-1, east-2")
		r.each(func(key string) []string { return []string{"STRLEN", key + ":payload"} })
		r.free.Clear()
		r.awaitRollback()
	})
}

func TestMigrationIsRejectedDuringRestoreOrOutage(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		r := &migrationCluster{Cluster: c, admin: c.Client("east-1")}
		defer r.admin.Close()
		c.WaitLevel(r.admin)
		rejected := func(why string) {
			t.Helper()
			for _, args := range []string{"PHONON.PLACE PREFIX eu: west DRYRUN", "PHONON.PLACE PREFIX eu: west"} {
				if v := r.admin.Do(strings.Fields(args)...); !strings.Contains(v.Str, why) || r.list().Field("move").Int != 0 {
					t.Errorf("%s: %+v, want %s", args, v, why)
				}
			}
		}
		r.must("PHONON.RESTORE", "BEGIN", "id", "1")
		rejected("a backup is being restored")
		r.must("PHONON.RESTORE", "CANCEL")
		c.Crash("west-1")
		c.Crash("west-2")
		rejected("group west has no reachable leader")
	}, twoByTwo...)
}
