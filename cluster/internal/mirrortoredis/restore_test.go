package mirrortoredis

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"phonond/fsm"
)

// prepareRestore prepares an in-place restore of a backup.
func prepareRestore(t *testing.T, r *replica, backup fsm.Backup, prefix string) {
	write(r, fsm.RestoreBegin, "id", "1", prefix)
	for block := range backup.Blocks(fsm.BackupBlock) {
		items, err := block.Items()
		if err != nil {
			t.Fatal(err)
		}
		for _, i := range items {
			write(r, fsm.RestoreStage, "id", "0", string(i.Raw))
		}
	}
	write(r, fsm.RestorePrepare, "id")
}

// awaitHeartbeat waits until the writer of a group has taken all changes, and has committed twice since.
func (r *region) awaitHeartbeat(of *replica) {
	r.t.Helper()
	await(r.t, "an empty change list", func() bool { return of.changes.Len() == 0 })
	beat := func() int { n, _ := r.target.HGet(r.t.Context(), cursorKey+of.Name(), "beat").Int(); return n }
	first := beat()
	await(r.t, "two transactions", func() bool { return beat() >= first+2 })
}

//test:long
func TestReadersMissNoKeyDuringInPlaceRestore(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name, prefix string
		event        func(*region) // happens when the keys are deleted and a large value is half restored
	}{
		{"other keys are copied", "moves.", func(r *region) {
			write(r.east, "SET", "stays.1", "2")
			r.awaitValue("stays.1", "2")
			write(r.east, "SET", "stays.1", "1")
		}},
		{"resync", "", func(r *region) { r.mirror.Resync(true) }},
		{"new writer", "", func(r *region) {
			next := r.east.c.newReplica(r.mirror)
			next.install(r.east)
			r.replaceEast(next)
		}},
		{"recovery", "", func(r *region) { r.replaceEast(r.fork(r.east, 7)) }},
		{"connection lost", "", func(r *region) { r.target.ClientKillByFilter(r.t.Context(), "TYPE", "normal") }},
		{"target full", "", func(r *region) {
			r.target.ConfigSet(r.t.Context(), "maxmemory", "1")
			r.awaitHeartbeat(r.east)
			r.target.ConfigSet(r.t.Context(), "maxmemory", "0")
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			r := newRegion(t)
			write(r.east, "SET", "moves.large", strings.Repeat("x", fsm.BackupBlock+1))
			prepareRestore(t, r.east, r.east.machine.Backup(), tt.prefix)
			r.expectEqual()
			before := targetContents(t, r.addr)
			apply := func() (more bool) {
				r.east.c.do(0, fsm.RestoreApply, "id")
				return r.east.follow(0)[0].Int == 1
			}
			for half := false; !half; {
				if !apply() {
					t.Fatal("the large value was restored in one step")
				}
				i, ok := r.east.machine.Image(0, "moves.large")
				half = ok && i.Len() == fsm.BackupBlock
			}
			tt.event(r)
			r.awaitHeartbeat(r.east)
			if got := targetContents(t, r.addr); !maps.Equal(got, before) {
				t.Errorf("the target has changed during the restore: %d keys, want %d", len(got), len(before))
			}
			for apply() {
			}
			r.expectEqual()
			if n := r.mirror.Status()[0].Deleted; n > 0 {
				t.Errorf("the mirror has deleted %d keys", n)
			}
		})
	}
}

func TestMirrorFollowsInPlaceRestore(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	backup := r.east.machine.Backup()
	write(r.east, "MSET", "moves.1", "changed", "moves.50", "added")
	write(r.east, "DEL", "moves.2")
	r.expectEqual()
	prepareRestore(t, r.east, backup, "moves.")
	for r.east.machine.Restoring().Phase != fsm.RestoreNone {
		write(r.east, fsm.RestoreApply, "id")
		await(t, "an empty change list", func() bool { return r.east.changes.Len() == 0 })
	}
	r.awaitValue("moves.50", "")
	r.expectEqual()
}

// The routing table assigns the keys to a group whose local replica has not seen the migration yet.
func TestLaggingMigrationDestinationDeletesNoKey(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	r.layout.moved.Store(true)
	migrate("1", r.east, r.west, fsm.AllSlots)
	r.awaitResyncOfWest()
	if n := r.mirror.Status()[1].Deleted; n > 0 {
		t.Errorf("the mirror has deleted %d keys", n)
	}
	r.west.follow(0)
	r.expectEqual()
}

func TestMigrationCopiesNoFragmentOfLargeValue(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	const fields = 30
	for i := range fields {
		write(r.east, "HSET", "moves.50", fmt.Sprint(i), strings.Repeat("x", fsm.BackupBlock/20))
	}
	r.expectEqual()
	r.layout.moving.Store(true)
	migrate("1", r.east, r.west, fsm.AllSlots)
	for arrived := false; !arrived; _, arrived = r.west.machine.Image(0, "moves.50") {
		r.west.follow(int(r.west.index()) + 1)
	}
	r.awaitHeartbeat(r.west)
	if n := r.target.HLen(t.Context(), "moves.50").Val(); n != fields {
		t.Errorf("HLEN = %d, want %d", n, fields)
	}
	r.west.follow(0)
	r.layout.moving.Store(false)
	r.expectEqual()
}
