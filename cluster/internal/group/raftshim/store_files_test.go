package raftshim

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group/storage"
)

// stores are the two kinds of log store, opened as a node opens them.
var stores = []struct {
	kind string
	open func(dir string, log *slog.Logger) (*storage.Storage, error)
}{{"bolt", storage.OpenBolt}, {"wal", storage.OpenWAL}}

// onStores runs a test with each kind of log store.
func onStores(t *testing.T, test func(t *testing.T, kind string, open func(dir string) (*storage.Storage, error))) {
	for _, s := range stores {
		t.Run(s.kind, func(t *testing.T) {
			t.Parallel()
			test(t, s.kind, func(dir string) (*storage.Storage, error) { return s.open(dir, slog.New(slog.DiscardHandler)) })
		})
	}
}

// guarded wraps the result of opening a storage in a guardedStore.
func guarded(t *testing.T) func(*storage.Storage, error) *guardedStore {
	return func(s *storage.Storage, err error) *guardedStore {
		t.Helper()
		must(t, err)
		return guard(t, s, new(storage.UnlimitedSpace()))
	}
}

// contents is a replica's durable state.
type contents struct {
	First, Last uint64 // first and last log index; 0 if the log is empty
	Entries     map[uint64]string
	Term        uint64
	Vote        string
}

// contentsOf reads the contents of a store.
func contentsOf(t *testing.T, w *guardedStore) contents {
	t.Helper()
	c := contents{Entries: map[uint64]string{}}
	var errs [3]error
	c.First, errs[0] = w.FirstIndex()
	c.Last, errs[1] = w.LastIndex()
	c.Term, errs[2] = w.GetUint64([]byte("CurrentTerm"))
	if errs[2] != nil && errs[2].Error() == "not found" {
		errs[2] = nil
	}
	for i := c.First; i > 0 && i <= c.Last; i++ {
		var l raft.Log
		if err := w.GetLog(i, &l); errors.Is(err, raft.ErrLogNotFound) {
			continue // a bbolt log may have a gap after a snapshot
		} else if err != nil {
			t.Fatal(err)
		}
		c.Entries[i] = entryText(&l)
	}
	term, err := w.GetUint64([]byte(keyVoteTerm))
	if cand, err2 := w.Get([]byte(keyVoteCand)); err == nil && err2 == nil {
		c.Vote = fmt.Sprintf("%d %s", term, cand)
	} else if err == nil || err.Error() != "not found" || err2 == nil || err2.Error() != "not found" {
		t.Fatalf("read vote: term error %v, candidate error %v", err, err2)
	}
	must(t, errors.Join(errs[:]...))
	return c
}

func entryText(l *raft.Log) string {
	return fmt.Sprintf("%d %d %v %q %q", l.Index, l.Term, l.Type, l.Data, l.Extensions)
}

// entries returns n entries of the given size, starting at index from.
func entries(from uint64, n int, term uint64, size int) []*raft.Log {
	all := make([]*raft.Log, n)
	for i := range all {
		data := fmt.Appendf(nil, "%d in %d:", from+uint64(i), term)
		for len(data) < size {
			data = append(data, byte(len(data)*31)|1)
		}
		all[i] = &raft.Log{Index: from + uint64(i), Term: term, Type: raft.LogType(i % 2), Data: data, AppendedAt: time.Unix(1, 0)}
	}
	return all
}

func vote(w *guardedStore, term uint64, candidate string) error {
	return errors.Join(w.SetUint64([]byte("CurrentTerm"), term),
		w.SetUint64([]byte(keyVoteTerm), term), w.Set([]byte(keyVoteCand), []byte(candidate)))
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestOpeningStorageRemovesUnfinishedSnapshots(t *testing.T) {
	onStores(t, func(t *testing.T, kind string, open func(string) (*storage.Storage, error)) {
		dir := t.TempDir()
		half, full := filepath.Join(dir, "snapshots", "2-7-1.tmp"), filepath.Join(dir, "snapshots", "2-6-1")
		for _, d := range []string{half, full} {
			must(t, os.MkdirAll(d, 0o700))
			must(t, os.WriteFile(filepath.Join(d, "state.bin"), []byte("x"), 0o600))
		}
		if storage.HasLog(dir) {
			t.Error("HasLog = true for a directory without a log")
		}
		s, err := open(dir)
		must(t, err)
		defer s.Closer.Close()
		if _, err := os.Stat(half); !os.IsNotExist(err) {
			t.Errorf("the half-written snapshot is still there (%v)", err)
		}
		if _, err := os.Stat(full); err != nil {
			t.Error("a complete snapshot was removed")
		}
		if !storage.HasLog(dir) {
			t.Error("HasLog = false after opening the storage")
		}
	})
}

func TestStorageCannotBeOpenedTwice(t *testing.T) {
	onStores(t, func(t *testing.T, kind string, open func(string) (*storage.Storage, error)) {
		dir := t.TempDir()
		s, err := open(dir)
		must(t, err)
		began := time.Now()
		_, err = open(dir)
		if err == nil || !strings.Contains(err.Error(), "is in use by another process") || !strings.Contains(err.Error(), dir) {
			t.Errorf("second open = %v, want an error that the directory is in use", err)
		}
		if took := time.Since(began); took > 10*time.Second {
			t.Errorf("second open took %v to fail, want at most 10s", took)
		}
		must(t, s.Closer.Close())
		s, err = open(dir)
		must(t, err)
		must(t, s.Closer.Close())
	})
}

// Opening a directory as the other kind of log store would lose its votes.
func TestStorageRejectsOtherLogStoreKind(t *testing.T) {
	log := slog.New(slog.DiscardHandler)
	for i, s := range stores {
		other := stores[1-i]
		dir := t.TempDir()
		w := guarded(t)(s.open(dir, log))
		must(t, vote(w, 3, "n1"))
		must(t, w.close())
		_, err := other.open(dir, log)
		if !errors.Is(err, storage.ErrOtherStore) || !strings.Contains(err.Error(), dir) ||
			!strings.Contains(err.Error(), "log_store is "+other.kind) ||
			!strings.Contains(err.Error(), "created with "+s.kind+" and cannot be converted; set log_store: auto") {
			t.Errorf("opening %s storage as %s = %v, want ErrOtherStore with advice", s.kind, other.kind, err)
		}
		w = guarded(t)(s.open(dir, log))
		if c := contentsOf(t, w); c.Vote != "3 n1" {
			t.Errorf("vote after the rejected open = %q, want 3 n1", c.Vote)
		}
		must(t, w.close())
	}
}

// A vote can be read back after the files are closed and reopened.
func TestVoteSurvivesReopeningStorage(t *testing.T) {
	onStores(t, func(t *testing.T, kind string, open func(string) (*storage.Storage, error)) {
		dir := t.TempDir()
		want := contents{Entries: map[uint64]string{}}
		for i := range uint64(3) {
			w := guarded(t)(open(dir))
			if has, err := raft.HasExistingState(w, w, w.snapshots); err != nil || has != (i > 0) {
				t.Errorf("HasExistingState = %v, %v; want true only after the first vote", has, err)
			}
			if got := contentsOf(t, w); !reflect.DeepEqual(got, want) {
				t.Errorf("the contents are %+v, want %+v", got, want)
			}
			want.Term, want.Vote = i+1, fmt.Sprintf("%d n%d", i+1, i)
			must(t, vote(w, i+1, fmt.Sprintf("n%d", i)))
			must(t, w.close())
		}
	})
}

// The test reopens a log many times, and deletes entries at either end before each close
// (hashicorp/raft-wal#31).
func TestLogSurvivesRepeatedTruncateAndReopen(t *testing.T) {
	onStores(t, func(t *testing.T, kind string, _ func(string) (*storage.Storage, error)) {
		dir := t.TempDir()
		want := contents{Entries: map[uint64]string{}}
		var next uint64 = 1
		for i := range uint64(100) {
			w := guarded(t)(reopen(kind, dir, nil))
			if got := contentsOf(t, w); !reflect.DeepEqual(got, want) {
				t.Fatalf("at start %d the contents are %+v, want %+v", i, got, want)
			}
			ls := entries(next, 3, i, 200)
			must(t, w.StoreLogs(ls))
			for _, l := range ls {
				want.Entries[l.Index] = entryText(l)
			}
			want.Last = next + 2
			if want.First == 0 {
				want.First = 1
			}
			switch i % 3 {
			case 0: // truncate a suffix, as when a new leader overwrites it
				must(t, w.DeleteRange(want.Last, want.Last))
				delete(want.Entries, want.Last)
				want.Last--
			case 1: // compact a prefix, as after a local snapshot
				must(t, w.DeleteRange(want.First, want.First+1))
				delete(want.Entries, want.First)
				delete(want.Entries, want.First+1)
				want.First += 2
			}
			next = want.Last + 1
			must(t, w.close())
		}
	})
}

// Opening a corrupt storage returns an error with advice, never partial contents.
func TestCorruptStorageFailsToOpen(t *testing.T) {
	for _, tc := range []struct {
		kind, name, file string
		damage           func(b []byte) []byte // corrupts the file's contents; nil deletes the file instead
	}{
		{
			kind:   "bolt",
			name:   "truncated",
			file:   "raft.db",
			damage: func(b []byte) []byte { return b[:len(b)/2] },
		},
		{
			kind:   "bolt",
			name:   "zeros",
			file:   "raft.db",
			damage: func(b []byte) []byte { return make([]byte, len(b)) },
		},
		{
			kind:   "wal",
			name:   "list truncated",
			file:   "wal/wal-meta.db",
			damage: func(b []byte) []byte { return b[:len(b)/2] },
		},
		{
			kind:   "wal",
			name:   "list of zeros",
			file:   "wal/wal-meta.db",
			damage: func(b []byte) []byte { return make([]byte, len(b)) },
		},
		{
			kind:   "wal",
			name:   "empty list",
			file:   "wal/wal-meta.db",
			damage: func(b []byte) []byte { return nil },
		},
		{
			kind: "wal",
			name: "list gone",
			file: "wal/wal-meta.db",
		},
		{
			kind:   "wal",
			name:   "first segment truncated",
			file:   "wal/*-0000000000000000.wal",
			damage: func(b []byte) []byte { return b[:len(b)/2] },
		},
		{
			kind: "wal",
			name: "first segment gone",
			file: "wal/*-0000000000000000.wal",
		},
		{
			kind:   "wal",
			name:   "first segment of zeros",
			file:   "wal/*-0000000000000000.wal",
			damage: func(b []byte) []byte { return make([]byte, len(b)) },
		},
		{
			kind:   "wal",
			name:   "last segment truncated",
			file:   "wal/*-0000000000000001.wal",
			damage: func(b []byte) []byte { return b[:len(b)-1] },
		},
		{
			kind:   "wal",
			name:   "last segment emptied",
			file:   "wal/*-0000000000000001.wal",
			damage: func(b []byte) []byte { return []byte{} },
		},
		{
			kind: "wal",
			name: "last segment gone",
			file: "wal/*-0000000000000001.wal",
		},
		{
			kind:   "wal",
			name:   "flipped byte in a batch",
			file:   "wal/*-0000000000000001.wal",
			damage: func(b []byte) []byte { b[100] ^= 1; return b },
		},
		{
			kind:   "wal",
			name:   "flipped byte in a frame",
			file:   "wal/*-0000000000000001.wal",
			damage: func(b []byte) []byte { b[segmentHead] ^= 4; return b },
		},
		{
			kind:   "wal",
			name:   "flipped byte in a length",
			file:   "wal/*-0000000000000001.wal",
			damage: func(b []byte) []byte { b[segmentHead+6] ^= 4; return b },
		},
	} {
		t.Run(tc.kind+" "+tc.name, func(t *testing.T) {
			dir := t.TempDir()
			w := guarded(t)(reopen(tc.kind, dir, nil))
			must(t, vote(w, 1, "n1"))
			for i := uint64(1); i <= 12; i++ {
				must(t, w.StoreLogs(entries(i, 1, 1, testSegment/8)))
			}
			must(t, w.close())
			files, err := filepath.Glob(filepath.Join(dir, tc.file))
			if err != nil || len(files) != 1 {
				t.Fatalf("files matching %s = %q, %v; want one", tc.file, files, err)
			}
			b, err := os.ReadFile(files[0])
			must(t, err)
			if tc.damage == nil {
				must(t, os.Remove(files[0]))
			} else if b = tc.damage(b); b == nil {
				must(t, os.WriteFile(files[0], nil, 0o600))
			} else {
				must(t, os.WriteFile(files[0], b, 0o600))
			}
			s, err := reopen(tc.kind, dir, nil)
			if err == nil {
				t.Fatalf("corrupt storage was opened, with contents %+v", contentsOf(t, guarded(t)(s, err)))
			}
			if !strings.Contains(err.Error(), dir) || !strings.Contains(err.Error(), storage.DamageAdvice) {
				t.Errorf("error %q lacks the directory or the advice", err)
			}
		})
	}
}

// BenchmarkAppend writes one entry of 200 bytes.
func BenchmarkAppend(b *testing.B) {
	for _, s := range stores {
		b.Run(s.kind, func(b *testing.B) {
			storage, err := s.open(b.TempDir(), slog.New(slog.DiscardHandler))
			if err != nil {
				b.Fatal(err)
			}
			defer storage.Closer.Close()
			var next uint64 = 1
			var took []time.Duration
			for b.Loop() {
				ls, began := entries(next, 1, 1, 200), time.Now()
				if err := storage.Logs.StoreLogs(ls); err != nil {
					b.Fatal(err)
				}
				took = append(took, time.Since(began))
				next++
			}
			slices.Sort(took)
			b.ReportMetric(float64(took[len(took)/2].Microseconds()), "µs/p50")
			b.ReportMetric(float64(took[len(took)*99/100].Microseconds()), "µs/p99")
		})
	}
}
