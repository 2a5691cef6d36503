package group_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/grouptest"
	"phonond/cluster/internal/group/raftshim"
	"phonond/cluster/internal/group/storage"
)

// slowSnapshots delays each write to a snapshot.
type slowSnapshots struct {
	raft.SnapshotStore
	part  time.Duration
	begun atomic.Int32 // number of snapshots created

	restorePart atomic.Int64 // how long each read takes, in ns
}

func (s *slowSnapshots) Create(
	v raft.SnapshotVersion, index, term uint64, c raft.Configuration, ci uint64, t raft.Transport,
) (raft.SnapshotSink, error) {
	s.begun.Add(1)
	sink, err := s.SnapshotStore.Create(v, index, term, c, ci, t)
	return slowSink{sink, s.part}, err
}

type slowSink struct {
	raft.SnapshotSink
	part time.Duration
}

func (s slowSink) Write(b []byte) (int, error) {
	time.Sleep(s.part)
	return s.SnapshotSink.Write(b)
}

// runDuringInstall runs a test on three voters while one of them spends at least half a minute installing a
// snapshot. The leader takes a snapshot every few seconds.
func runDuringInstall(t *testing.T, test func(r *grouptest.Harness, leader, installs *grouptest.Replica, s *slowSnapshots)) {
	dir := t.TempDir()
	grouptest.Run(t, func(r *grouptest.Harness) {
		slow := map[string]*slowSnapshots{}
		r.Configure = func(c *group.Config) {
			c.Limits.TrailingBytes, c.Limits.TrailingEntries, c.Limits.SnapshotEntries = 1, 16, 32
			files, err := storage.OpenSnapshots(filepath.Join(dir, c.Node), slog.New(slog.DiscardHandler))
			grouptest.Must(t, err)
			c.Storage.Path, c.Storage.Snapshots = filepath.Join(dir, c.Node), files
			if s := slow[c.Node]; s != nil {
				s.SnapshotStore, c.Storage.Snapshots = files, s
				c.Limits.SnapshotEntries = 1 << 30 // this replica takes no snapshots itself
			}
		}
		r.OpenAll()
		n := r.Leader()
		r.AwaitConvergence()
		away := r.Follower().Node
		r.Crash(away)
		n.Must("SET", "large", strings.Repeat("v", 1<<20)) // the snapshot writes this value in 32 parts
		for i := range 100 {
			n.Must("SET", "k", fmt.Sprint(i))
		}
		time.Sleep(raftshim.RetentionTime) // wait until the leader stops retaining the log for this follower
		grouptest.Must(t, n.Snapshot())
		s := &slowSnapshots{part: time.Second}
		slow[away] = s
		back := r.Open(away)
		r.Wait("the snapshot installation to start", func() bool { return s.begun.Load() == 1 })
		test(r, n, back, s)
	}, "n1", "n2", "n3")
}

// While a follower installs a snapshot, the leader writes more entries than raft keeps, and takes newer
// snapshots. The follower must not need a second one.
func TestFollowerNeedsOnlyOneSnapshotUnderLoad(t *testing.T) {
	runDuringInstall(t, func(r *grouptest.Harness, n, back *grouptest.Replica, s *slowSnapshots) {
		before := n.Status().Snapshots
		for range 900 {
			n.Must("INCR", "count")
			time.Sleep(100 * time.Millisecond)
		}
		if taken := n.Status().Snapshots - before; taken < 5 {
			t.Errorf("leader took %d snapshots, but the test needs at least 5", taken)
		}
		r.AwaitConvergence()
		if sent := s.begun.Load(); sent != 1 {
			t.Errorf("follower was sent %d snapshots, want 1", sent)
		}
		time.Sleep(2 * grouptest.SnapshotPoll)
		grouptest.Must(t, n.Snapshot())
		if first, _ := r.Disks[n.Node].FirstIndex(); n.Status().LastLog-first > 50 {
			t.Errorf("leader still retains %d entries, want at most 50", n.Status().LastLog-first)
		}
	})
}

// A follower counts toward the quorum while it installs a snapshot.
func TestLeaderKeepsQuorumWhileFollowerInstallsSnapshot(t *testing.T) {
	runDuringInstall(t, func(r *grouptest.Harness, n, back *grouptest.Replica, s *slowSnapshots) {
		term := n.Status().Term
		for _, server := range r.Servers {
			if name := string(server.ID); name != n.Node && name != back.Node {
				r.Crash(name)
			}
		}
		r.Wait("the snapshot to be installed", func() bool { return back.Status().RestoreTook > 0 })
		n.Must("SET", "k", "after")
		if now := n.Status().Term; now != term {
			t.Errorf("term changed from %d to %d", term, now)
		}
	})
}

// Replicas take snapshots at different times, although they apply the same entries simultaneously.
//
//test:long
func TestReplicasStaggerTheirSnapshots(t *testing.T) {
	if testing.Short() {
		t.Skip("takes several seconds")
	}
	for name, limit := range map[string]func(*group.Limits){
		// The limit is reached between two polls. At a poll, a replica that lags by one entry would wait for the next.
		"entries": func(l *group.Limits) { l.SnapshotEntries = 575 },
		"bytes":   func(l *group.Limits) { l.SnapshotBytes = 600 * 1000 },
		"time":    func(l *group.Limits) { l.SnapshotInterval = time.Minute },
	} {
		t.Run(name, func(t *testing.T) {
			grouptest.Run(t, func(r *grouptest.Harness) {
				r.Configure = func(c *group.Config) {
					c.Limits.SnapshotInterval = 1000 * time.Hour
					limit(&c.Limits)
				}
				r.OpenAll()
				n, value := r.Leader(), strings.Repeat("v", 850)
				taken, last := map[string]int64{}, time.Time{}
				for range 3000 { // five minutes in total
					n.Must("SET", "k", value)
					time.Sleep(100 * time.Millisecond)
					for name, n := range r.Running {
						if now := n.Status().Snapshots; now > taken[name] {
							if pause := time.Since(last); pause < 10*time.Second {
								t.Errorf("%s took a snapshot %v after another replica, want at least 10s", name, pause)
							}
							taken[name], last = now, time.Now()
						}
					}
				}
				for name := range r.Running {
					if taken[name] < 4 || taken[name] > 6 {
						t.Errorf("%s took %d snapshots in five minutes, want 4 to 6", name, taken[name])
					}
				}
			}, "n1", "n2", "n3")
		})
	}
}

// Closing the replica aborts the snapshot that is being written.
func TestCloseAbortsSnapshotInProgress(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		s := &slowSnapshots{SnapshotStore: raft.NewInmemSnapshotStore(), part: time.Second}
		r.Configure = func(c *group.Config) { c.Storage.Snapshots = s }
		n := r.Open("v")
		r.Leader()
		for i := range 100 {
			n.Must("SET", fmt.Sprint("key-", i), strings.Repeat("v", 100<<10))
		}
		taken := make(chan error, 1)
		go func() { taken <- n.Snapshot() }()
		r.Wait("the snapshot to start", func() bool { return s.begun.Load() == 1 })
		began := time.Now()
		r.Crash("v")
		if took := time.Since(began); took > 3*time.Second {
			t.Errorf("Close took %v, want at most 3s", took)
		}
		if err := <-taken; err == nil {
			t.Error("Snapshot succeeded although it was aborted")
		}
	}, "v")
}

// slowReads delays each read from a snapshot.
type slowReads struct{ raft.SnapshotStore }

func (s slowReads) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	meta, r, err := s.SnapshotStore.Open(id)
	return meta, slowReader{r}, err
}

type slowReader struct{ io.ReadCloser }

func (s slowReader) Read(b []byte) (int, error) {
	time.Sleep(time.Second)
	return s.ReadCloser.Read(b)
}

// When Config.OpenContext is cancelled, Open does not read the rest of the snapshot.
func TestCancelledOpenAbortsSnapshotRestore(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		n := r.Open("v")
		r.Leader()
		for i := range 100 {
			n.Must("SET", fmt.Sprint("key-", i), strings.Repeat("v", 100<<10))
		}
		grouptest.Must(t, n.Snapshot())
		r.Crash("v")
		ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
		defer cancel()
		r.Configure = func(c *group.Config) {
			c.Storage.Snapshots, c.OpenContext = slowReads{c.Storage.Snapshots}, ctx
		}
		began := time.Now()
		if _, err := r.TryOpen("v"); !errors.Is(err, groupapi.ErrStopped) && (err == nil || !strings.Contains(err.Error(), "snapshot")) {
			t.Errorf("Open = %v, want an aborted snapshot restore", err)
		}
		if took := time.Since(began); took > 10*time.Second {
			t.Errorf("Open took %v, want at most 10s", took)
		}
	}, "v")
}
