package group_test

import (
	"sync/atomic"
	"testing"

	"phonond/cluster/internal/group/grouptest"
)

// A Watch callback panics on one replica. The entry must have the same effect there as on the others, and Fatal
// must be called.
func TestPanicInWatchCallbackIsFatalButDoesNotDivergeState(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		r.OpenAll()
		leader := r.Leader()
		defer leader.Watch(func(int, string) { panic("a defect") }, func() {})()
		if v, err := leader.Do("SET", "k", "v"); err != nil || v.Str != "OK" {
			t.Errorf("SET k = %+v, %v; want OK", v, err)
		}
		r.AwaitConvergence()
		if list := leader.Failures(); len(list) != 1 {
			t.Errorf("Fatal was called with %v, want exactly one call", list)
		}
	}, "a", "b", "c")
}

// A snapshot restore does not report each changed key, so the watcher is told that any key may have changed.
func TestWatcherIsNotifiedOfSnapshotRestore(t *testing.T) {
	runDuringInstall(t, func(r *grouptest.Harness, _, installs *grouptest.Replica, _ *slowSnapshots) {
		var replaced atomic.Bool
		defer installs.Watch(func(int, string) {}, func() { replaced.Store(true) })()
		r.Wait("the replaced callback", replaced.Load)
	})
}
