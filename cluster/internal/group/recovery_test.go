package group_test

import (
	"errors"
	"runtime"
	"strings"
	"testing"
	"time"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/grouptest"
	"phonond/cluster/internal/group/raftshim"
	"phonond/cluster/internal/group/storage"
	"phonond/fsm"
)

// A replica that has not applied its log still reports the time of its last entry, even one that raft reads as
// a stub.
func TestLogEndReportsTimeOfUnappliedLastEntry(t *testing.T) {
	for _, size := range []int{100, 2 * raftshim.StubThreshold} {
		grouptest.Run(t, func(r *grouptest.Harness) {
			r.OpenAll()
			time.Sleep(time.Minute)
			began := time.Now()
			r.Leader().Must("SET", "k", strings.Repeat("x", size))
			r.AwaitConvergence()
			ended := time.Now()
			for _, s := range r.Servers {
				r.Crash(string(s.ID))
			}
			time.Sleep(time.Hour)
			if _, wall, err := r.Open("b").LogEnd(); err != nil || wall < began.UnixMilli() || wall > ended.UnixMilli() {
				t.Errorf("value of %d bytes: LogEnd = %v, %v; want the time of the write", size, time.UnixMilli(wall), err)
			}
		}, "a", "b", "c")
	}
}

// A node whose recovery has failed still lists the replica, and closes it when it stops.
func TestReplicaCanBeClosedAfterItsRecoveryHasFailed(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		r.OpenAll()
		n, full := r.Leader(), errors.New("the disk is full")
		fail := func(fsm.State) (group.RecoveryTarget, error) { return group.RecoveryTarget{}, full }
		for _, want := range []error{full, groupapi.ErrStopped} {
			if err := n.Recover(fail); !errors.Is(err, want) {
				t.Errorf("Recover = %v, want %v", err, want)
			}
		}
		if err := n.Close(); err != nil {
			t.Errorf("Close = %v, want nil", err)
		}
	}, "a")
}

// A reader may have found the replica before it was retired.
func TestRecoveryWaitsForAReaderOfTheOldReplica(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		r.OpenAll()
		n := r.Leader()
		n.Must("SET", "k", "old")
		reading, read := make(chan struct{}), make(chan string, 1)
		grouptest.Must(t, n.Recover(func(fsm.State) (group.RecoveryTarget, error) {
			go n.View(func(m fsm.State) {
				close(reading)
				// Virtual time stands still while a goroutine waits for a mutex, so yield to the recovery instead.
				for range 10_000 {
					runtime.Gosched()
				}
				read <- m.Read(grouptest.Call("GET", "k")).Str
			})
			<-reading
			calls := grouptest.OneCall("SET", "k", "new")
			return group.RecoveryTarget{Replica: "b", Storage: storage.Memory(), Calls: calls}, nil
		}))
		if got := <-read; got != "old" {
			t.Errorf("the state changed under a reader: GET = %q, want old", got)
		}
	}, "a")
}
