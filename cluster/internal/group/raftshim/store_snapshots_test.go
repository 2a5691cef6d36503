package raftshim

import (
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group/storage"
	"phonond/cluster/status"
)

// When disk space runs low, the partial snapshot is deleted and the node keeps running.
func TestSnapshotIsAbortedWhenDiskSpaceRunsLow(t *testing.T) {
	dir := t.TempDir()
	onDisk, err := storage.OpenBolt(dir, slog.New(slog.DiscardHandler))
	must(t, err)
	now := status.Space{Room: 100 << 20}
	w := guard(t, onDisk, &now)
	defer w.close()
	create := func() raft.SnapshotSink {
		t.Helper()
		sink, err := w.snapshots.Create(1, 7, 1, raft.Configuration{}, 1, nil)
		must(t, err)
		return sink
	}
	left := func() (names []string) {
		files, err := os.ReadDir(filepath.Join(dir, storage.SnapshotDir))
		must(t, err)
		for _, f := range files {
			names = append(names, f.Name())
		}
		return names
	}
	failing, other := create(), create()
	block := make([]byte, spaceCheckBytes)
	if _, err := failing.Write(block); err != nil {
		t.Fatal(err)
	}
	now.Room = 49 << 20 // less than half of the initial free space
	if _, err := failing.Write(block); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("write beyond the log's reserve = %v, want ENOSPC", err)
	}
	// Simulate the temporary directory that the library leaves when a snapshot's last write hits a full disk.
	rest := filepath.Join(dir, storage.SnapshotDir, "1-6-1"+storage.TempSuffix)
	must(t, errors.Join(os.Mkdir(rest, 0o700), os.WriteFile(filepath.Join(rest, stateFile), block, 0o600)))
	if err := failing.Cancel(); err != nil {
		t.Error(err)
	}
	if names := left(); len(names) != 1 || names[0] != other.ID()+storage.TempSuffix {
		t.Errorf("snapshot directories = %v, want only that of %s, which is still being written", names, other.ID())
	}
	now = status.Space{Level: status.SpaceFull}
	if _, err := w.snapshots.Create(1, 7, 1, raft.Configuration{}, 1, nil); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("Create on a full disk = %v, want ENOSPC", err)
	}
	now = status.Space{Room: 100 << 20}
	if _, err := io.WriteString(other, "state"); err != nil {
		t.Fatal(err)
	}
	must(t, other.Close())
	if names := left(); len(names) != 1 || names[0] != other.ID() {
		t.Errorf("snapshot directories = %v, want only the completed one", names)
	}
}

// A local snapshot and one from the leader may end at the same entry, but must get different IDs.
func TestSimultaneousSnapshotsGetDistinctIDs(t *testing.T) {
	dir := t.TempDir()
	files, err := raft.NewFileSnapshotStore(dir, 2, io.Discard)
	must(t, err)
	w := guard(t, &storage.Storage{Path: dir, Snapshots: files}, new(storage.UnlimitedSpace()))
	for range 20 {
		var sinks [2]raft.SnapshotSink
		for i := range sinks {
			sinks[i], err = w.snapshots.Create(raft.SnapshotVersionMax, 7, 3, raft.Configuration{}, 1, nil)
			if err != nil {
				t.Fatal(err)
			}
		}
		if sinks[0].ID() == sinks[1].ID() {
			t.Fatalf("both snapshots have the ID %s", sinks[0].ID())
		}
		for _, sink := range sinks {
			if err := sink.Close(); err != nil {
				t.Error(err)
			}
		}
	}
}

// A snapshot is named after its last entry and the current millisecond, so the name may already exist after the
// clock was set back.
func TestSnapshotNameCollisionIsNotFatal(t *testing.T) {
	dir := t.TempDir()
	files, err := raft.NewFileSnapshotStore(dir, 2, io.Discard)
	must(t, err)
	w := guard(t, &storage.Storage{Path: dir, Snapshots: files}, new(storage.UnlimitedSpace()))
	sink, err := w.snapshots.Create(raft.SnapshotVersionMax, 7, 3, raft.Configuration{}, 1, nil)
	must(t, err)
	other := filepath.Join(dir, storage.SnapshotDir, sink.ID())
	must(t, os.MkdirAll(filepath.Join(other, "state"), 0o700))
	if err := sink.Close(); !errors.Is(err, fs.ErrExist) {
		t.Errorf("Close with a name collision = %v, want ErrExist", err)
	}
	if left, err := filepath.Glob(filepath.Join(dir, storage.SnapshotDir, "*"+storage.TempSuffix)); err != nil || len(left) > 0 {
		t.Errorf("temporary snapshots = %v, %v; want none", left, err)
	}
}

// A snapshot is synced in steps, because a single fsync at the end would block log writes for too long.
func TestLargeSnapshotIsSyncedIncrementally(t *testing.T) {
	dir := t.TempDir()
	files, err := storage.OpenSnapshots(dir, slog.New(slog.DiscardHandler))
	must(t, err)
	w := guard(t, &storage.Storage{Path: dir, Snapshots: files}, new(storage.UnlimitedSpace()))
	sink, err := w.snapshots.Create(raft.SnapshotVersionMax, 7, 1, raft.Configuration{}, 1, nil)
	must(t, err)
	part := make([]byte, syncBytes/4)
	for range syncBytes/len(part) + 1 {
		_, err := sink.Write(part)
		must(t, err)
	}
	if left := sink.(*guardedSink).dirty; left != len(part) {
		t.Errorf("%d bytes are unsynced, want only the last write", left)
	}
	must(t, sink.Close())
}
