package group

import (
	"sync/atomic"
	"testing"
)

// TestPanicOfAWatcher: a function that watches one replica panics. The entry has the same effect there as on the others,
// and the process ends.
func TestPanicOfAWatcher(t *testing.T) {
	runGroup(t, func(r *harness) {
		r.openAll()
		leader := r.leader()
		defer leader.Watch(func(int, string) { panic("a defect") }, func() {})()
		if v, err := leader.do("SET", "k", "v"); err != nil || v.Str != "OK" {
			t.Errorf("%+v, %v", v, err)
		}
		r.awaitConvergence()
		if list := leader.failures(); len(list) != 1 {
			t.Errorf("the process ends for %v", list)
		}
	}, "a", "b", "c")
}

// TestWatcherHearsOfASnapshot: the changes that come with a snapshot are not listed.
func TestWatcherHearsOfASnapshot(t *testing.T) {
	runDuringInstall(t, func(r *harness, _, installs *replica, _ *slowSnapshots) {
		var replaced atomic.Bool
		defer installs.Watch(func(int, string) {}, func() { replaced.Store(true) })()
		r.wait("the state is replaced", replaced.Load)
	})
}
