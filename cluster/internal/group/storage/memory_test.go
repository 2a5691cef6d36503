package storage

import (
	"errors"
	"io"
	"testing"

	"github.com/hashicorp/raft"
)

func TestMemoryOpensTheNewestCompleteSnapshot(t *testing.T) {
	store := Memory().Snapshots
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	write := func(index uint64, content string) raft.SnapshotSink {
		t.Helper()
		sink, err := store.Create(1, index, 1, raft.Configuration{}, 0, nil)
		must(err)
		_, err = io.WriteString(sink, content)
		must(err)
		return sink
	}
	expect := func(want string) {
		t.Helper()
		list, err := store.List()
		if err != nil || len(list) == 0 || len(list) > keptSnapshots {
			t.Fatalf("listed %d snapshots: %v", len(list), err)
		}
		meta, r, err := store.Open(list[0].ID)
		must(err)
		if got, err := io.ReadAll(r); err != nil || string(got) != want || meta.Size != int64(len(want)) {
			t.Fatalf("the newest snapshot is %q, of size %d (%v), want %q", got, meta.Size, err, want)
		}
	}

	must(write(10, "first").Close())
	cancelled := write(20, "cancelled")
	expect("first")
	must(errors.Join(cancelled.Cancel(), cancelled.Close()))
	expect("first")

	local, installed := write(30, "local"), write(40, "installed")
	must(errors.Join(installed.Close(), local.Close()))
	expect("installed")
}
