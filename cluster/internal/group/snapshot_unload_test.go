package group_test

import (
	"errors"
	"fmt"
	"io"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"unsafe"
	"weak"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/grouptest"
	"phonond/cluster/internal/group/raftshim"
	"phonond/fsm"
	"phonond/redisproto/replybudget"
)

// heldSnapshots holds up the first read from a snapshot until outcome tells whether it succeeds.
type heldSnapshots struct {
	raft.SnapshotStore
	reading atomic.Bool
	outcome chan error
}

func (s *heldSnapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	meta, r, err := s.SnapshotStore.Open(id)
	return meta, heldReader{r, s}, err
}

type heldReader struct {
	io.ReadCloser
	store *heldSnapshots
}

func (r heldReader) Read(b []byte) (int, error) {
	if !r.store.reading.Swap(true) {
		if err := <-r.store.outcome; err != nil {
			return 0, err
		}
	}
	return r.ReadCloser.Read(b)
}

// heldInstall is a follower that has begun to load a snapshot, in which the key k has changed from "old" to "new".
type heldInstall struct {
	*grouptest.Replica
	outcome  chan<- error
	oldIndex uint64
	oldData  weak.Pointer[byte] // a large value of the old state
}

// runHeldInstall runs a test on a follower with the given [group.Config.SpareBytes].
func runHeldInstall(t *testing.T, spare int64, test func(r *grouptest.Harness, f heldInstall)) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		stores := map[string]*heldSnapshots{}
		r.Configure = func(c *group.Config) {
			c.Limits.TrailingBytes, c.Limits.TrailingEntries = 1, 16
			c.SpareBytes = func() int64 { return spare }
			if c.Node == "l" && stores[c.Node] == nil {
				stores[c.Node] = &heldSnapshots{SnapshotStore: c.Storage.Snapshots, outcome: make(chan error, 1)}
				c.Storage.Snapshots = stores[c.Node]
			}
		}
		r.OpenAll()
		leader, s := r.Leader(), stores["l"]
		defer close(s.outcome)
		leader.Must("SET", "k", "old")
		leader.Must("SETRANGE", "large", "100000", "v")
		r.AwaitConvergence()
		f := heldInstall{Replica: r.Running["l"], outcome: s.outcome}
		f.oldIndex, _ = f.Digest()
		f.oldData = weak.Make(unsafe.StringData(f.Machine().Read(grouptest.Call("GET", "large")).Str))

		r.Net.Isolate("l")
		for i := range 100 {
			leader.Must("SET", "other", fmt.Sprint(i))
		}
		leader.Must("SET", "k", "new")
		time.Sleep(raftshim.RetentionTime + 2*grouptest.SnapshotPoll) // the leader stops retaining its log
		grouptest.Must(t, leader.Snapshot())
		r.Net.HealAll()
		r.Wait("the follower to load the snapshot", s.reading.Load)
		test(r, f)
	}, "v", "l")
}

// view returns the value of k, once View has let it read that.
func (f heldInstall) view() <-chan string {
	value := make(chan string, 1)
	go f.View(func(m fsm.State) { value <- m.Read(grouptest.Call("GET", "k")).Str })
	synctest.Wait()
	return value
}

func TestReplicaWithoutRoomFreesItsStateAndServesNothingUntilLoaded(t *testing.T) {
	runHeldInstall(t, 1000, func(r *grouptest.Harness, f heldInstall) {
		runtime.GC()
		if f.oldData.Value() != nil {
			t.Error("the old state is still in memory")
		}
		if replies, index := f.ReadAt(1, 0, grouptest.OneCall("GET", "k"), replybudget.Claim{}); index != 0 {
			t.Errorf("ReadAt = %+v without a state", replies)
		}
		if p, ok := f.Position(); !ok || p.Index < f.oldIndex || f.Status().Applied != p.Index {
			t.Errorf("Position = %+v, %t; want at least index %d", p, ok, f.oldIndex)
		}
		viewed := f.view()
		f.outcome <- nil
		if got := <-viewed; got != "new" {
			t.Errorf("View saw k = %q, want the value from the snapshot", got)
		}
		r.Leader().Must("SET", "k", "later")
		r.AwaitConvergence()
	})
}

func TestReplicaWithRoomKeepsItsStateIfSnapshotFails(t *testing.T) {
	runHeldInstall(t, 1<<20, func(r *grouptest.Harness, f heldInstall) {
		runtime.GC()
		if got := <-f.view(); got != "old" || f.oldData.Value() == nil {
			t.Errorf("k = %q, want the old state", got)
		}
		f.outcome <- errors.New("read error")
		r.AwaitConvergence() // the leader sends the snapshot again
		if failures := f.Failures(); len(failures) > 0 {
			t.Errorf("the replica failed: %v", failures)
		}
	})
}

func TestReplicaWithoutStateStopsIfSnapshotFails(t *testing.T) {
	runHeldInstall(t, 1000, func(r *grouptest.Harness, f heldInstall) {
		viewed := f.view()
		cause := errors.New("read error")
		f.outcome <- cause
		grouptest.WantFailure(t, f.Replica, cause, "snapshot")
		r.Leader().Must("SET", "other", "later")
		time.Sleep(time.Minute)
		if _, index := f.ReadAt(1, 0, grouptest.OneCall("GET", "k"), replybudget.Claim{}); index != 0 || len(viewed) > 0 {
			t.Error("the replica serves reads without a state")
		}

		r.Crash(f.Node)
		f.Replica = r.Open(f.Node)
		r.AwaitConvergence()
		if got := <-f.view(); got != "new" {
			t.Errorf("k = %q after a restart, want new", got)
		}
	})
}

func TestSnapshotGivesWayWhenMemoryRunsOut(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		var exhausted atomic.Bool
		r.Configure = func(c *group.Config) { c.WatchGrowth = func() func() bool { return exhausted.Load } }
		r.OpenAll()
		leader := r.Leader()
		leader.Must("SET", "k", "v")
		exhausted.Store(true)
		if err := leader.Snapshot(); err == nil {
			t.Error("the snapshot has kept its memory")
		}
		exhausted.Store(false)
		grouptest.Must(t, leader.Snapshot())
	}, "v")
}
