package group

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"phonond/fsm"
	"phonond/fsm/changefeed"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// The leader has compacted the entries that a lagging replica is missing, so it must send a snapshot.
func TestLaggingReplicaCatchesUpFromSnapshot(t *testing.T) {
	runGroup(t, func(r *harness) {
		r.config = func(c *Config) { c.Limits.TrailingBytes, c.Limits.CatchUpBytes = 1, 0 }
		r.openAll()
		n := r.leader()
		n.must("SET", "before", "1")
		r.awaitConvergence()
		away := r.follower().name
		r.crash(away)
		had, _ := r.disks[away].LastIndex()
		for i := range 2 * DefaultLimits().TrailingEntries {
			n.must("SET", fmt.Sprintf("key-%d", i), "v")
		}
		time.Sleep(2 * snapshotPoll) // wait until the group has recomputed how much log to retain
		must(t, n.Snapshot())
		if first, _ := r.disks[n.name].FirstIndex(); first <= had+1 {
			t.Fatalf("leader's log starts at %d, want it compacted past the follower's last entry", first)
		}
		back := r.open(away)
		r.awaitConvergence()
		n.must("INCR", "before")
		r.awaitConvergence()
		if v := back.Read([]command.Call{call("GET", "before"), call("DBSIZE")}); v[0].Str != "2" || v[1].Int != 2*int64(DefaultLimits().TrailingEntries)+1 {
			t.Errorf("GET before and DBSIZE on the follower = %+v, want the leader's state", v)
		}
		// The replica can also restart from the snapshot that it received.
		r.crash(away)
		r.open(away)
		r.awaitConvergence()
	}, "n1", "n2", "n3")
}

// A restored snapshot does not list the keys that changed. The reader of changefeed.Feed (the mirror) learns that
// it may have missed changes, and sees the state that includes them.
func TestChangedKeyListStartsOverAfterSnapshotRestore(t *testing.T) {
	runGroup(t, func(r *harness) {
		var changes *changefeed.Feed
		r.config = func(c *Config) {
			changes = changefeed.New(func(int, string) bool { return true }, 10)
			c.Machine.Changes = changes
		}
		n := r.open("v")
		r.leader()
		n.must("SET", "before", "1")
		if changes.Len() != 1 || changes.Since() != 0 {
			t.Fatalf("change log has %d changes since version %d, want 1 since 0", changes.Len(), changes.Since())
		}
		must(t, n.Snapshot())
		n.must("SET", "after", "2")
		r.crash("v")
		n = r.open("v")
		r.leader()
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
	never := Limits{
		SnapshotInterval: 1000 * time.Hour,
		SnapshotEntries:  1 << 40,
		SnapshotBytes:    1 << 50,
		QueueBytes:       1 << 20,
		TrailingBytes:    1 << 20,
	}
	for _, tc := range []struct {
		name  string
		limit func(*Limits)
		write func(n *replica)
		due   time.Duration // expected time from the write to the snapshot
	}{
		{"entries", func(l *Limits) { l.SnapshotEntries = 20 }, func(n *replica) {
			for range 25 {
				n.must("INCR", "k")
			}
		}, snapshotPoll},
		{"bytes", func(l *Limits) { l.SnapshotBytes = 100_000 }, func(n *replica) {
			n.must("SET", "k", strings.Repeat("x", 100_000))
		}, snapshotPoll},
		{"time", func(l *Limits) { l.SnapshotInterval = time.Minute }, func(n *replica) { n.must("SET", "k", "v") }, time.Minute},
		{"none", func(*Limits) {}, func(n *replica) { n.must("SET", "k", "v") }, 1000 * time.Hour},
	} {
		t.Run(tc.name, func(t *testing.T) {
			runGroup(t, func(r *harness) {
				r.config = func(c *Config) { c.Limits = never; tc.limit(&c.Limits) }
				n := r.open("v")
				r.leader()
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
				case taken > tc.due+2*snapshotPoll || taken < tc.due-2*snapshotPoll:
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
	runGroup(t, func(r *harness) {
		odd := ""
		r.config = func(c *Config) {
			c.Machine.Table = fsm.NewTable(fsm.ExternalCommand{
				Spec: command.Spec{Name: "whoami", Arity: 1, Flags: command.Write},
				Write: func(fsm.StringWriter, [][]byte) resp.Value {
					return resp.Flag(c.Node == odd)
				},
			})
		}
		r.openAll()
		n := r.leader()
		n.must("WHOAMI")
		r.awaitConvergence()
		victim := r.follower()
		odd = victim.name
		n.must("WHOAMI")
		n.must("WHOAMI") // this entry carries the leader's digest after the previous one
		wantFailure(t, victim, fsm.ErrDiverged, "the leader has digest")
		applied, _ := victim.Digest()
		for range 5 {
			n.must("WHOAMI")
		}
		time.Sleep(time.Minute)
		if now, _ := victim.Digest(); now != applied {
			t.Errorf("diverged replica kept applying entries, from %d to %d", applied, now)
		}
		for _, other := range r.running {
			if other != victim && len(other.failures()) > 0 {
				t.Errorf("healthy replica %s failed too: %v", other.name, other.failures())
			}
		}
	}, "n1", "n2", "n3")
}
