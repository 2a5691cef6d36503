package group_test

import (
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/grouptest"
	"phonond/cluster/internal/group/watchdog"
)

// neverStuck fails the test if one of the replicas is stuck at any time until done returns true.
func neverStuck(r *grouptest.Harness, done func() bool) {
	r.T.Helper()
	for end := time.Now().Add(10 * time.Minute); !done(); time.Sleep(100 * time.Millisecond) {
		if time.Now().After(end) {
			r.T.Fatal("timed out")
		}
		for name, n := range r.Running {
			if err := n.Stuck(); err != nil {
				r.T.Fatalf("%s is stuck: %v", name, err)
			}
		}
	}
}

func after(d time.Duration) func() bool {
	end := time.Now().Add(d)
	return func() bool { return time.Now().After(end) }
}

// appliedPeers answers heartbeats without the state's lock, for which a goroutine must not wait in virtual time.
type appliedPeers struct {
	groupapi.Peers
	busy map[string]*atomic.Bool
}

func (p appliedPeers) Heartbeat(replica string, lease bool, done func(groupapi.HeartbeatResponse, error)) {
	if p.busy[replica].Load() {
		done(groupapi.HeartbeatResponse{}, groupapi.ErrUncertain)
		return
	}
	p.Peers.Heartbeat(replica, lease, done)
}

// runWithSlowEntry makes the state machine take a minute for the key "slow", on the replicas for which slow says so.
func runWithSlowEntry(t *testing.T, slow func(isLeader bool) bool, test func(r *grouptest.Harness, leader *grouptest.Replica)) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		busy := map[string]*atomic.Bool{"n1": {}, "n2": {}, "n3": {}}
		r.Heartbeats = true
		r.Configure = func(c *group.Config) { c.Peers = appliedPeers{Peers: c.Peers, busy: busy} }
		r.OpenAll()
		leader := r.Leader()
		leader.Must("SET", "k", "v")
		r.AwaitConvergence()
		for name, n := range r.Running {
			if slow(n == leader) {
				n.Watch(func(_ int, key string) {
					if key == "slow" {
						busy[name].Store(true)
						time.Sleep(time.Minute)
						busy[name].Store(false)
					}
				}, func() {})
			}
		}
		leader.Propose(leader.Request(grouptest.Call("SET", "slow", "v")))
		test(r, leader)
	}, "n1", "n2", "n3")
}

func TestEntryThatIsSlowEverywhereMakesNoReplicaStuck(t *testing.T) {
	runWithSlowEntry(t, func(bool) bool { return true }, func(r *grouptest.Harness, leader *grouptest.Replica) {
		term, _ := leader.LeaderTerm()
		neverStuck(r, after(2*time.Minute))
		if now, _ := leader.LeaderTerm(); now != term {
			t.Errorf("the leader of term %d now leads term %d", term, now)
		}
	})
}

func TestFollowerThatAloneHangsInAnEntryIsStuck(t *testing.T) {
	var chosen bool
	one := func(isLeader bool) bool {
		defer func() { chosen = chosen || !isLeader }()
		return !isLeader && !chosen
	}
	runWithSlowEntry(t, one, func(r *grouptest.Harness, leader *grouptest.Replica) {
		time.Sleep(2 * watchdog.Limit)
		var stuck []string
		for _, n := range r.Running {
			if err := n.Stuck(); err != nil {
				stuck = append(stuck, err.Error())
				if s := n.Status(); s.Stuck == "" { // the state is locked, and Status must not wait for it
					t.Errorf("status = %+v", s)
				}
			}
		}
		if len(stuck) != 1 || !strings.Contains(stuck[0], "which another replica has applied") {
			t.Errorf("the stuck replicas say %q, want one that names the entry", stuck)
		}
		time.Sleep(time.Minute)
		neverStuck(r, after(watchdog.Limit))
	})
}

func TestSlowDiskMakesNoReplicaStuck(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		r.OpenAll()
		leader, follower := r.Leader(), r.Follower().Node
		r.Crash(follower)
		for i := range 100 {
			leader.Must("SET", "k", fmt.Sprint(i))
		}
		back := r.Open(follower)
		r.AwaitConvergence()
		index, _ := back.Digest()

		// After a restart, the Raft loop reads the whole log before it passes on the first entry.
		r.Crash(follower)
		back = r.Open(follower)
		disk := r.Disks[follower]
		disk.OnRead(func(index uint64, l *raft.Log) error {
			time.Sleep(700 * time.Millisecond)
			return disk.InmemStore.GetLog(index, l)
		})
		began := time.Now()
		neverStuck(r, func() bool {
			applied, _ := back.Digest()
			return applied >= index
		})
		if took := time.Since(began); took < 2*watchdog.Limit {
			t.Errorf("the replay took only %v", took)
		}
	}, "n1", "n2", "n3")
}

func TestSlowSnapshotMakesNoReplicaStuck(t *testing.T) {
	runDuringInstall(t, func(r *grouptest.Harness, leader, back *grouptest.Replica, s *slowSnapshots) {
		s.restorePart.Store(int64(3 * time.Second))
		neverStuck(r, func() bool { return back.Status().RestoreTook > 0 })
		if took := back.Status().RestoreTook; took < 2*watchdog.Limit {
			t.Errorf("the restore took only %v", took)
		}
	})
}

func (s *slowSnapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	meta, r, err := s.SnapshotStore.Open(id)
	return meta, slowSource{r, time.Duration(s.restorePart.Load())}, err
}

type slowSource struct {
	io.ReadCloser
	part time.Duration
}

func (s slowSource) Read(b []byte) (int, error) {
	time.Sleep(s.part)
	return s.ReadCloser.Read(b[:min(len(b), 64<<10)])
}
