package group_test

import (
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/grouptest"
	"phonond/cluster/status"
	"phonond/fsm"
	"phonond/fsm/changefeed"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// The leader has compacted the entries that a lagging replica is missing, so it must send a snapshot.
func TestLaggingReplicaCatchesUpFromSnapshot(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		r.Configure = func(c *group.Config) { c.Limits.TrailingBytes, c.Limits.CatchUpBytes = 1, 0 }
		r.OpenAll()
		n := r.Leader()
		n.Must("SET", "before", "1")
		r.AwaitConvergence()
		away := r.Follower().Node
		r.Crash(away)
		had, _ := r.Disks[away].LastIndex()
		for i := range 2 * group.DefaultLimits().TrailingEntries {
			n.Must("SET", fmt.Sprintf("key-%d", i), "v")
		}
		time.Sleep(2 * grouptest.SnapshotPoll) // wait until the group has recomputed how much log to retain
		grouptest.Must(t, n.Snapshot())
		if first, _ := r.Disks[n.Node].FirstIndex(); first <= had+1 {
			t.Fatalf("leader's log starts at %d, want it compacted past the follower's last entry", first)
		}
		back := r.Open(away)
		r.AwaitConvergence()
		n.Must("INCR", "before")
		r.AwaitConvergence()
		v := back.Read([]command.Call{grouptest.Call("GET", "before"), grouptest.Call("DBSIZE")})
		if v[0].Str != "2" || v[1].Int != 2*int64(group.DefaultLimits().TrailingEntries)+1 {
			t.Errorf("GET before and DBSIZE on the follower = %+v, want the leader's state", v)
		}
		// The replica can also restart from the snapshot that it received.
		r.Crash(away)
		r.Open(away)
		r.AwaitConvergence()
	}, "n1", "n2", "n3")
}

// A restored snapshot does not list the keys that changed. The reader of changefeed.Feed (the mirror) learns that
// it may have missed changes, and sees the state that includes them.
func TestChangedKeyListStartsOverAfterSnapshotRestore(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		var changes *changefeed.Feed
		r.Configure = func(c *group.Config) {
			changes = changefeed.New(func(int, string) bool { return true }, 10)
			c.Machine.Changes = changes
		}
		n := r.Open("v")
		r.Leader()
		n.Must("SET", "before", "1")
		if changes.Len() != 1 || changes.Since() != 0 {
			t.Fatalf("change log has %d changes since version %d, want 1 since 0", changes.Len(), changes.Since())
		}
		grouptest.Must(t, n.Snapshot())
		n.Must("SET", "after", "2")
		r.Crash("v")
		n = r.Open("v")
		r.Leader()
		n.View(func(m fsm.State) {
			since, list := changes.Since(), changes.Take(10)
			if since != 1 || len(list) != 1 || list[0].Key != "after" || list[0].Version != m.StateVersion() {
				t.Errorf("change log = %+v since version %d, want only the key after, at version %d", list, since, m.StateVersion())
			}
			if i, ok := m.Image(0, "after"); !ok || i.Version() != m.StateVersion() {
				t.Errorf("Image(after): found = %v, want the latest version", ok)
			}
		})
	}, "v")
}

func TestSnapshotIsTriggeredByEntriesBytesOrTime(t *testing.T) {
	never := group.Limits{
		SnapshotInterval: 1000 * time.Hour,
		SnapshotEntries:  1 << 40,
		SnapshotBytes:    1 << 50,
		QueueBytes:       1 << 20,
		TrailingBytes:    1 << 20,
	}
	for _, tc := range []struct {
		name  string
		limit func(*group.Limits)
		write func(n *grouptest.Replica)
		due   time.Duration // expected time from the write to the snapshot
	}{
		{
			name:  "entries",
			limit: func(l *group.Limits) { l.SnapshotEntries = 20 },
			write: func(n *grouptest.Replica) {
				for range 25 {
					n.Must("INCR", "k")
				}
			},
			due: grouptest.SnapshotPoll,
		},
		{
			name:  "bytes",
			limit: func(l *group.Limits) { l.SnapshotBytes = 100_000 },
			write: func(n *grouptest.Replica) {
				n.Must("SET", "k", strings.Repeat("x", 100_000))
			},
			due: grouptest.SnapshotPoll,
		},
		{
			name:  "time",
			limit: func(l *group.Limits) { l.SnapshotInterval = time.Minute },
			write: func(n *grouptest.Replica) { n.Must("SET", "k", "v") },
			due:   time.Minute,
		},
		{
			name:  "none",
			limit: func(*group.Limits) {},
			write: func(n *grouptest.Replica) { n.Must("SET", "k", "v") },
			due:   1000 * time.Hour,
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			grouptest.Run(t, func(r *grouptest.Harness) {
				r.Configure = func(c *group.Config) { c.Limits = never; tc.limit(&c.Limits) }
				n := r.Open("v")
				r.Leader()
				tc.write(n)
				began := time.Now()
				var taken time.Duration
				for time.Since(began) < 10*time.Minute {
					if taken == 0 && n.Status().Snapshots > 0 {
						taken = time.Since(began)
					}
					time.Sleep(time.Second)
				}
				s := n.Status()
				switch {
				case tc.due > time.Hour:
					if s.Snapshots != 0 {
						t.Errorf("took %d snapshots, want 0", s.Snapshots)
					}
				case s.Snapshots != 1:
					t.Errorf("took %d snapshots in ten mostly idle minutes, want 1", s.Snapshots)
				case taken > tc.due+2*grouptest.SnapshotPoll || taken < tc.due-2*grouptest.SnapshotPoll:
					t.Errorf("snapshot was taken after %v, want %v", taken, tc.due)
				case s.SnapshotBytes == 0:
					t.Error("SnapshotBytes = 0 after a snapshot")
				}
			}, "v")
		})
	}
}

// The test adds a nondeterministic command. The replica whose state diverges must stop applying entries.
func TestDivergedReplicaStops(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		odd := ""
		r.Configure = func(c *group.Config) {
			withoutLevel(c) // the table has no other command
			c.Machine.Table = fsm.NewTable(fsm.ExternalCommand{
				Spec: command.Spec{Name: "whoami", Arity: 1, Flags: command.Write},
				Write: func(fsm.StringWriter, [][]byte) resp.Value {
					return resp.Flag(c.Node == odd)
				},
			})
		}
		r.OpenAll()
		n := r.Leader()
		n.Must("WHOAMI")
		r.AwaitConvergence()
		victim := r.Follower()
		odd = victim.Node
		n.Must("WHOAMI")
		n.Must("WHOAMI") // this entry carries the leader's digest after the previous one
		grouptest.WantFailure(t, victim, fsm.ErrDiverged, "the leader has digest")
		applied, _ := victim.Digest()
		for range 5 {
			n.Must("WHOAMI")
		}
		time.Sleep(time.Minute)
		if now, _ := victim.Digest(); now != applied {
			t.Errorf("diverged replica kept applying entries, from %d to %d", applied, now)
		}
		for _, other := range r.Running {
			if other != victim && len(other.Failures()) > 0 {
				t.Errorf("healthy replica %s failed too: %v", other.Node, other.Failures())
			}
		}
	}, "n1", "n2", "n3")
}

// fullSnapshots is a snapshot store on a full disk.
type fullSnapshots struct{ raft.SnapshotStore }

func (fullSnapshots) Create(raft.SnapshotVersion, uint64, uint64, raft.Configuration, uint64, raft.Transport) (raft.SnapshotSink, error) {
	return nil, &os.PathError{Op: "write", Path: "state.bin", Err: syscall.ENOSPC}
}

// Unlike a log write, a snapshot that fails with ENOSPC does not stop the node.
func TestSnapshotFailingWithENOSPCIsNotFatal(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		r.Configure = func(c *group.Config) { c.Storage.Snapshots = fullSnapshots{c.Storage.Snapshots} }
		r.Open("v")
		n := r.Leader()
		n.Must("SET", "k", "v")
		if err := n.Snapshot(); err == nil || !strings.Contains(err.Error(), "no space left on device") {
			t.Errorf("Snapshot = %v, want ENOSPC", err)
		}
		n.Must("SET", "k", "w")
		if bad := n.Failures(); len(bad) > 0 {
			t.Errorf("unexpected call of Fatal: %v", bad)
		}
	}, "v")
}

// A replica that is low on disk space deletes old log entries to make space for new ones.
func TestLogIsCompactedWhenDiskSpaceIsLow(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		s := grouptest.WithSpace(r)
		r.Open("v")
		n := r.Leader()
		kept := 2 * int(group.DefaultLimits().TrailingEntries)
		for range kept {
			n.Must("SET", "k", "v")
		}
		s.Set(status.SpaceLow, "v")
		r.Wait("log compaction", func() bool {
			first, _ := r.Disks["v"].FirstIndex()
			last, _ := r.Disks["v"].LastIndex()
			return last-first <= group.DefaultLimits().TrailingEntries
		})
		taken := n.Status().Snapshots
		time.Sleep(time.Minute)
		if now := n.Status().Snapshots; taken != 1 || now != taken {
			t.Errorf("took %d snapshots and then %d more, want 1 and 0", taken, now-taken)
		}
	}, "v")
}
