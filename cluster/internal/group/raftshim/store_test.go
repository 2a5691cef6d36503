package raftshim

import (
	"cmp"
	"errors"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group/storage"
	"phonond/cluster/status"
	"phonond/scripts/harness/virtualtime"
)

// A disk that takes long for a large write must not count as hung.
func TestDiskStallTimeoutScalesWithWriteSize(t *testing.T) {
	for _, tc := range []struct {
		bytes int
		takes time.Duration
		fatal bool
	}{{100, 9 * time.Second, false}, {100, 11 * time.Second, true}, {16 << 20, 13 * time.Second, false}, {16 << 20, 15 * time.Second, true}} {
		virtualtime.Test(t, func(t *testing.T) {
			d, fatal := newDisk(), atomic.Bool{}
			w := newGuardedStore(d.storage(), 10*time.Second, storage.UnlimitedSpace, func(error) { fatal.Store(true) })
			d.delay = tc.takes
			must(t, w.StoreLog(&raft.Log{Index: 1, Data: make([]byte, tc.bytes)}))
			if fatal.Load() != tc.fatal {
				t.Errorf("writing %d bytes in %v: fatal = %v, want the opposite", tc.bytes, tc.takes, fatal.Load())
			}
		})
	}
}

// An unreadable entry stops the node, or raft would replicate it as empty, or panic without naming it.
func TestUnreadableEntryIsFatal(t *testing.T) {
	for _, tc := range []struct {
		name  string
		read  func(uint64, *raft.Log) error
		fatal string
	}{
		{"sound", nil, ""},
		{"not there", func(uint64, *raft.Log) error { return raft.ErrLogNotFound }, ""},
		{"error", func(uint64, *raft.Log) error { return errDisk }, "reading entry 7 in test-disk failed: input/output error"},
		{"panic", func(uint64, *raft.Log) error {
			panic("page 9 already freed")
		}, "reading entry 7 in test-disk failed: page 9 already freed"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			d := newDisk()
			d.StoreLog(&raft.Log{Index: 7})
			d.read = tc.read
			fatal := ""
			w := newGuardedStore(d.storage(), time.Second, storage.UnlimitedSpace, func(err error) { fatal += err.Error() })
			err := w.GetLog(7, new(raft.Log))
			if (err == nil) != (tc.read == nil) || fatal != tc.fatal {
				t.Errorf("before raft starts: unexpected GetLog result %v with fatal error %q", err, fatal)
			}
			w.raftRunning.Store(true)
			l := &raft.Log{Data: []byte("left")}
			err = w.GetLog(7, l)
			switch {
			case errors.Is(err, raft.ErrLogNotFound) != (tc.name == "not there"):
				t.Errorf("while raft runs: unexpected GetLog error %v", err)
			case tc.fatal != "" && (err != nil || l.Index != 7 || l.Type != raft.LogNoop || l.Data != nil):
				t.Errorf("GetLog of an unreadable entry = %+v, %v; want a no-op", l, err)
			}
			if err := w.StoreLog(&raft.Log{Index: 8}); (err != nil) != (fatal != "") {
				t.Errorf("next StoreLog = %v, want an error only after a fatal read", err)
			}
		})
	}
}

// Raft truncates the log and then writes replacements. It does not notice if only the truncation succeeds, so
// both must succeed or fail together.
func TestFullDiskNeverTruncatesLogWithoutWritingReplacements(t *testing.T) {
	now := status.Space{Room: 1 << 20}
	w := guard(t, storage.Memory(), &now)
	has := func(want uint64) {
		t.Helper()
		if got, err := w.LastIndex(); err != nil || got != want {
			t.Errorf("LastIndex = %d, %v; want %d", got, err, want)
		}
	}
	log := func(index uint64) *raft.Log { return &raft.Log{Index: index, Type: raft.LogCommand, Data: []byte("x")} }
	must(t, w.StoreLogs([]*raft.Log{log(1), log(2), log(3), log(4)}))
	now = status.Space{Level: status.SpaceFull}
	if err := w.DeleteRange(3, 4); !errors.Is(err, ErrDiskFull) {
		t.Errorf("truncation on a full disk = %v, want ErrDiskFull", err)
	}
	has(4)
	must(t, w.DeleteRange(1, 1))          // compacting a prefix is allowed on a full disk
	for _, from := range []uint64{3, 2} { // truncating from index 2 empties the log
		now = status.Space{Room: 1 << 20}
		must(t, w.DeleteRange(from, 4))
		now = status.Space{Level: status.SpaceFull}
		must(t, w.StoreLogs([]*raft.Log{log(from)})) // the replacement is written despite the full disk: rejecting it would be unsafe
		if err := w.StoreLog(log(from + 1)); !errors.Is(err, ErrDiskFull) {
			t.Errorf("StoreLog after the replacement entries = %v, want ErrDiskFull", err)
		}
		has(from)
	}
}

func TestFullDiskRejectsOrdinaryEntriesButAcceptsStartOfTerm(t *testing.T) {
	now := status.Space{Level: status.SpaceFull}
	w := guard(t, storage.Memory(), &now)
	entry := func(data string) *raft.Log { return &raft.Log{Index: 1, Type: raft.LogCommand, Data: []byte(data)} }
	must(t, w.StoreLog(&raft.Log{Index: 1, Type: raft.LogNoop}))
	must(t, w.StoreLog(entry("essential")))
	if err := w.StoreLog(entry("x")); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("StoreLog on a full disk = %v, want ENOSPC", err)
	}
	now = status.Space{Room: 1000}
	if err := w.StoreLogs([]*raft.Log{entry("x"), entry("x")}); !errors.Is(err, ErrDiskFull) {
		t.Errorf("StoreLogs beyond the free space = %v, want %v", err, ErrDiskFull)
	}
	must(t, w.StoreLog(entry("x")))
}

// guard wraps s in a store whose free space is *space, and that fails the test on a fatal error.
func guard(t *testing.T, s *storage.Storage, space *status.Space) *guardedStore {
	w := newGuardedStore(s, time.Minute, func() status.Space { return *space }, func(err error) {
		t.Errorf("unexpected call of Fatal: %v", err)
	})
	w.essential = func(data []byte) bool { return string(data) == "essential" }
	return w
}

var errDisk = errors.New("input/output error")

// fakeDisk is an in-memory log store with injectable delays and failures.
type fakeDisk struct {
	*raft.InmemStore
	read     func(uint64, *raft.Log) error // replaces GetLog if not nil
	delay    time.Duration
	writeErr error
}

func newDisk() *fakeDisk { return &fakeDisk{InmemStore: raft.NewInmemStore()} }

func (d *fakeDisk) storage() *storage.Storage {
	return &storage.Storage{Path: "test-disk", Logs: d, Stable: d}
}

func (d *fakeDisk) StoreLogs(ls []*raft.Log) error {
	time.Sleep(d.delay)
	return cmp.Or(d.writeErr, d.InmemStore.StoreLogs(ls))
}

func (d *fakeDisk) GetLog(index uint64, l *raft.Log) error {
	if d.read != nil {
		return d.read(index, l)
	}
	return d.InmemStore.GetLog(index, l)
}
