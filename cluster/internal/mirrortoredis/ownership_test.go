package mirrortoredis

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"phonond/fsm"
)

// After a disaster recovery, the old leader in a partitioned region keeps writing keys that have since migrated
// to another group. That group has no change that would correct them in the target.
func TestMirrorRepairsMigratedKeysOverwrittenByPartitionedLeader(t *testing.T) {
	t.Parallel()
	for name, discarded := range map[string]struct {
		command    []string
		key, value string
	}{
		"extra":     {[]string{"SET", "moves.50", "discarded"}, "moves.50", "discarded"},
		"missing":   {[]string{"DEL", "moves.1"}, "moves.1", ""},
		"different": {[]string{"SET", "moves.1", "discarded"}, "moves.1", "discarded"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRegion(t)
			recovered := r.fork(r.east, 7)
			migrate("1", recovered, r.west, fsm.AllSlots)
			r.west.follow(0)
			r.layout.moved.Store(true)
			r.awaitResyncOfWest()

			write(r.east, discarded.command...)
			r.awaitWrongWrite(discarded.key, discarded.value)
			r.replaceEast(recovered)
			r.confirmRefusal()
			r.expectEqual()
		})
	}
}

// The source group's replica applies a write or a deletion after the destination's newer value was copied.
func TestMirrorRepairsWriteFromLaggingMigrationSource(t *testing.T) {
	t.Parallel()
	for _, stale := range []string{"old", ""} {
		r := newRegion(t)
		leader := r.east.c.newReplica(r.mirror)
		write(leader, "SET", "moves.1", "old")
		if stale == "" {
			write(leader, "DEL", "moves.1")
		}
		old := len(leader.c.entries)
		migrate("1", leader, r.west, fsm.AllSlots)
		write(r.west, "SET", "moves.1", "new")
		r.layout.moved.Store(true)
		r.awaitResyncOfWest()

		r.east.follow(old)
		r.awaitWrongWrite("moves.1", stale)
		r.east.follow(0)
		r.expectEqual()
	}
}

// The mirror must not delete another group's keys, even if a stale routing table assigns them to this group.
func TestMirrorKeepsOtherGroupsKeysDespiteStaleRoutingTable(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	migrate("1", r.east, r.west, fsm.AllSlots)
	write(r.east, "move.begin", "2", "west>west")
	write(r.west, "move.begin", "2", "west>west")
	r.expectEqual()
	write(r.east, "FLUSHDB")
	r.awaitValue("stays.1", "")
	r.expectEqual()
	for _, s := range r.mirror.Status() {
		if s.Deleted > 1 {
			t.Errorf("group %s has deleted %d keys, want 1 (stays.1)", s.Group, s.Deleted)
		}
	}
}

// A key is deleted just before its slot starts to migrate, and the migration never finishes.
//
//test:long
func TestDeletionIsCopiedDespiteStalledMigration(t *testing.T) {
	if testing.Short() {
		t.Skip("takes several seconds")
	}
	t.Parallel()
	r := newRegion(t)
	r.layout.moving.Store(true)
	r.mirror.Remove("east")
	write(r.east, "DEL", "moves.1")
	migrate("1", r.east, r.west, 10)
	r.west.follow(0)
	r.mirror.Add(r.east, r.east.changes)
	r.expectEqual()
}

// A key migration must not trigger a full resync at each of its steps.
func TestMigrationDoesNotResyncOnEveryStep(t *testing.T) {
	t.Parallel()
	const steps = 20
	r := newRegion(t)
	r.layout.moving.Store(true)
	for i := range steps {
		migrate("1", r.east, r.west, i+1)
		r.west.follow(0)
		write(r.east, "SET", "stays.1", fmt.Sprint("step ", i))
		r.awaitValue("stays.1", fmt.Sprint("step ", i))
	}
	r.layout.moving.Store(false)
	r.expectEqual()
	for _, s := range r.mirror.Status() {
		if s.Resyncs > steps/2 {
			t.Errorf("group %s resynced %d times in a %d-step migration, want at most half as many", s.Group, s.Resyncs, steps)
		}
	}
}

// A lagging replica equals its copy, although both lack acknowledged writes.
func TestVerifyWaitsForLaggingReplica(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	r.expectEqual()
	before := verifyGroups(t, r.mirror)[0].Keys
	r.east.c.do(0, "SET", "stays.new", "1")
	wanted := uint64(len(r.east.c.entries))

	var calls atomic.Uint64
	r.east.leaderIndex = func() (uint64, error) {
		n := calls.Add(1)
		if n == 1 {
			return 0, errors.New("no leader is known")
		}
		return wanted + n - 2, nil // the group stays busy
	}
	r.mirror.Verify()
	await(t, "the leader's answer", func() bool { return calls.Load() == 2 })
	r.east.follow(0)
	await(t, "the comparison", func() bool { return !r.mirror.Verified()[0].Running })
	if c := r.mirror.Verified()[0]; !c.Equal() || c.Keys != before+1 {
		t.Errorf("comparison = %+v, want %d keys and no differences", c, before+1)
	}
}

// Verify must not report differences that the mirror is about to correct.
func TestVerifyWaitsForResyncAfterMigration(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	r.target.Set(t.Context(), "moves.50", "left over", 0)
	migrate("1", r.east, r.west, fsm.AllSlots)
	r.west.follow(0)
	r.layout.moved.Store(true)
	for _, c := range verifyGroups(t, r.mirror) {
		if !c.Equal() {
			t.Errorf("comparison = %+v, want no differences", c)
		}
	}
}

func verifyGroups(t *testing.T, m *mirror) []Comparison {
	t.Helper()
	m.Verify()
	await(t, "the comparisons", func() bool {
		running := false
		for _, c := range m.Verified() {
			running = running || c.Running
		}
		return !running
	})
	if len(m.Verified()) != len(m.Status()) {
		t.Fatalf("comparisons = %+v, want one per group", m.Verified())
	}
	return m.Verified()
}

// A disaster recovery ran on both sides of a partition, so epochs and versions cannot tell which one won.
func TestMirrorCopiesSurvivingSideAfterTwoConcurrentDisasterRecoveries(t *testing.T) {
	t.Parallel()
	for name, writes := range map[string]int{"winner has fewer writes": 1, "winner has more writes": 9} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRegion(t)
			loser, winner := r.fork(r.east, 7), r.fork(r.east, 8)
			winner.outdated = []uint64{0, 7}
			r.replaceEast(loser)
			for i := range 5 {
				write(loser, "SET", fmt.Sprint("loser.", i), "1")
			}
			r.expectEqual()
			await(t, "the cursor", func() bool {
				at := r.target.HGetAll(t.Context(), cursorKey+"east").Val()
				return at["version"] == at["seen"]
			})
			for i := range writes {
				write(winner, "SET", fmt.Sprint("winner.", i), "1")
			}
			r.replaceEast(winner)
			r.confirmRefusal()
			r.expectEqual()
		})
	}
}

// The target may have the only copy of the writes that a recovery has lost.
func TestMirrorKeepsWritesLostInRecoveryUntilConfirmed(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	recovered := r.fork(r.east, 7)
	write(r.east, "SET", "lost.1", "1")
	r.awaitValue("lost.1", "1")
	for i := range 10 { // the group passes the cursor's version before the mirror sees it
		write(recovered, "SET", fmt.Sprint("new.", i), "1")
	}
	follower := recovered.c.newReplica(r.mirror)
	follower.generation, follower.outdated = recovered.generation, recovered.outdated
	follower.install(recovered)
	r.replaceEast(follower)

	r.awaitRefusal()
	if r.target.Get(t.Context(), "lost.1").Val() != "1" {
		t.Fatal("the mirror has deleted a lost write without a confirmation")
	}
	r.confirmRefusal()
	r.expectEqual()
}

// A replica that is waiting for its first snapshot deletes nothing, and reports that no node is copying.
func TestMirrorDeletesNothingWhileReplicaIsEmptyAfterRecovery(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	recovered := r.fork(r.east, 7)
	write(recovered, "DEL", "moves.1")
	empty := recovered.c.newReplica(r.mirror)
	empty.generation, empty.outdated = recovered.generation, recovered.outdated
	r.replaceEast(empty)
	await(t, "the state stale", func() bool { return r.mirror.Status()[0].State == Stale })
	if s := r.mirror.Status()[0]; s.Role != Standby || s.Deleted > 0 || s.LagMs < takeoverTimeout.Milliseconds() {
		t.Errorf("status = %+v, want a lagging standby with no deletions", s)
	}
	empty.install(recovered)
	r.expectEqual()
}

// A partitioned replica sees no changes, so its empty change list does not imply zero lag.
func TestMirrorLagIncludesTimeWithoutLeader(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	for _, step := range []struct {
		silence time.Duration
		lagMs   int64
		state   State
	}{
		{100 * time.Millisecond, 0, OK},
		{2 * time.Second, 2000, OK},
		{70 * time.Second, 70_000, Stale},
	} {
		r.east.silence.Store(int64(step.silence))
		if s := r.mirror.Status()[0]; s.LagMs != step.lagMs || s.State != step.state {
			t.Errorf("after %v without a leader: %+v, want state %s and %d ms", step.silence, s, step.state, step.lagMs)
		}
	}
	const reason = "has not heard from a leader for 1m10s"
	if s := r.mirror.Status()[0]; !strings.Contains(s.Error, reason) {
		t.Errorf("status error = %q, want %q", s.Error, reason)
	}
	if list := verifyGroups(t, r.mirror); !strings.Contains(list[0].Error, reason) || !list[1].Equal() {
		t.Errorf("comparisons = %+v, want east stale and west equal", list)
	}
	r.east.silence.Store(0)
	if s := r.mirror.Status()[0]; s.LagMs != 0 || s.State != OK {
		t.Errorf("status with a leader again = %+v, want ok and no lag", s)
	}
}
