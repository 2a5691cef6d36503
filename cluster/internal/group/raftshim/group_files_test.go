package raftshim_test

import (
	"bytes"
	"fmt"
	"log/slog"
	"path/filepath"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/grouptest"
	"phonond/cluster/internal/group/storage"
	"phonond/redisproto/command"
)

// onFiles returns a config hook that stores a replica's data in dir. It uses small segments, because raft-wal
// still returns deleted entries from its open segment.
func onFiles(t *testing.T, kind, dir string) func(*group.Config) {
	return func(c *group.Config) {
		c.Storage = openFiles(t, kind, dir)
	}
}

// A replica that was down receives a snapshot. That would leave a gap in its log, which not every log store
// accepts.
//
//test:long
func TestSnapshotInstallAndRestartWorkOnEachLogStore(t *testing.T) {
	onStores(t, func(t *testing.T, kind string) {
		dir := t.TempDir()
		grouptest.Run(t, func(r *grouptest.Harness) {
			r.Configure = func(c *group.Config) {
				c.Limits.TrailingBytes, c.Limits.CatchUpBytes = 1, 0
				onFiles(t, kind, filepath.Join(dir, c.Node))(c)
			}
			r.OpenAll()
			n := r.Leader()
			n.Must("SET", "before", "1")
			r.AwaitConvergence()
			away := r.Follower()
			had := away.Status().LastLog
			r.Crash(away.Node)
			const more = 600
			for i := range more {
				n.Must("SET", fmt.Sprintf("key-%d", i), "v")
			}
			time.Sleep(2 * grouptest.SnapshotPoll) // wait until the group has recomputed how much log to retain
			grouptest.Must(t, n.Snapshot())
			if first, _ := n.Config.Storage.Logs.FirstIndex(); first <= had+1 {
				t.Fatalf("leader's log starts at %d, want it compacted past the follower's last entry", first)
			}
			for range 3 { // install a snapshot, then restart from it
				back := r.Open(away.Node)
				r.AwaitConvergence()
				n.Must("INCR", "before")
				r.AwaitConvergence()
				if list, err := back.Config.Storage.Snapshots.List(); err != nil || len(list) == 0 {
					t.Errorf("the replica was sent no snapshot (%v)", err)
				}
				if v := back.Read([]command.Call{grouptest.Call("DBSIZE")}); v[0].Int != more+1 {
					t.Errorf("DBSIZE on the follower = %+v, want all keys", v)
				}
				r.Crash(away.Node)
			}
			r.Open(away.Node)
			for name := range r.Disks { // restart each replica from its own log
				r.Crash(name)
				r.Leader().Must("INCR", "before")
				r.Open(name)
				r.AwaitConvergence()
			}
			if v := r.Leader().Must("GET", "before"); v.Str != "7" {
				t.Errorf("GET before = %s, want 7", v.Str)
			}
		}, "n1", "n2", "n3")
	})
}

// The node crashes after storing a snapshot from the leader, but before clearing its log. The next entry would
// leave a gap, so startup completes the installation. If the snapshot cannot be restored, the log is left
// unchanged.
func TestStartupCompletesInterruptedSnapshotInstall(t *testing.T) {
	onStores(t, func(t *testing.T, kind string) {
		for _, intact := range []bool{true, false} {
			dir := t.TempDir()
			grouptest.Run(t, func(r *grouptest.Harness) {
				r.Configure = onFiles(t, kind, dir)
				n := r.Open("v")
				var state bytes.Buffer
				_, err := n.Machine().Snapshot().WriteTo(&state)
				grouptest.Must(t, err)
				for i := range uint64(4) {
					grouptest.Must(t, n.Config.Storage.Logs.StoreLog(&raft.Log{Index: i + 2, Term: 1, Type: raft.LogNoop}))
				}
				if !intact {
					state.WriteString("and more")
				}
				members := raft.Configuration{Servers: r.Servers}
				sink, err := n.Config.Storage.Snapshots.Create(1, 9, 2, members, 1, new(raft.InmemTransport))
				grouptest.Must(t, err)
				_, err = state.WriteTo(sink)
				grouptest.Must(t, err)
				grouptest.Must(t, sink.Close())
				r.Crash("v")

				n, err = r.TryOpen("v")
				if (err == nil) != intact {
					t.Fatalf("snapshot intact = %v, but Open returned %v", intact, err)
				}
				if !intact {
					s := openFiles(t, kind, dir)
					first, _ := s.Logs.FirstIndex()
					last, _ := s.Logs.LastIndex()
					if first != 1 || last != 5 {
						t.Errorf("log spans %d to %d, want 1 to 5", first, last)
					}
					grouptest.Must(t, s.Closer.Close())
					return
				}
				p := newPeer(r, "a")
				defer p.trans.Close()
				if out := p.send(t, n, 2, 9, 11, 11); !out.Success {
					t.Errorf("AppendEntries after the snapshot failed: %+v", out)
				}
				if first, _ := n.Config.Storage.Logs.FirstIndex(); first != 10 {
					t.Errorf("first index = %d, want 10", first)
				}
			}, "v", "a", "b")
		}
	})
}

func openFiles(t *testing.T, kind, dir string) (s *storage.Storage) {
	log, err := slog.New(slog.DiscardHandler), error(nil)
	if kind == storage.KindBolt {
		s, err = storage.OpenBolt(dir, log)
	} else {
		s, err = storage.OpenWALWith(dir, storage.WALConfig{Log: log, SegmentBytes: 4096})
	}
	grouptest.Must(t, err)
	return s
}

// onStores runs a test with each kind of log store.
func onStores(t *testing.T, test func(t *testing.T, kind string)) {
	for _, kind := range []string{storage.KindBolt, storage.KindWAL} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			test(t, kind)
		})
	}
}
