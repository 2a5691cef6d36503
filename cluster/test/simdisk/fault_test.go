package simdisk_test

import (
	"errors"
	"fmt"
	"io"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"phonond/cluster/test/simdisk"
	"phonond/scripts/harness/virtualtime"
)

// forKinds runs test in a synctest bubble for each kind of store.
func forKinds(t *testing.T, test func(t *testing.T, w *writer)) {
	for _, kind := range kinds {
		t.Run(string(kind), func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) { test(t, newWriter(t, kind, 1)) })
		})
	}
}

// Whether a failed write took effect shows only after a restart. If it is visible then, it must survive a later
// crash, even though a failed fsync leaves data in the page cache that no later fsync writes.
func TestFailedWriteVisibleAfterRestartIsDurable(t *testing.T) {
	forKinds(t, func(t *testing.T, w *writer) {
		done := map[bool]int{}
		for range 60 {
			for range 10 {
				if _, err := w.step(); err != nil {
					t.Fatal(err)
				}
			}
			w.disk.Fail(syscall.EIO)
			notified := w.observer.all()
			would, err := w.step()
			if err == nil && !would.equal(w.content) || err != nil && !errors.Is(err, syscall.EIO) {
				t.Fatalf("write to a failing disk = %v, want EIO", err)
			}
			w.disk.Fail(nil)
			w.storage.Closer.Close()
			w.reopen(notified, would)
			done[w.observer.all() > notified]++
			w.disk.Crash()
			w.reopen(w.observer.all(), w.content)
		}
		if done[true] == 0 || done[false] == 0 {
			t.Errorf("failed writes by whether they took effect = %v, want both cases", done)
		}
	})
}

// A write that fails with ENOSPC does not damage acknowledged data.
func TestFullDiskFailsWritesWithoutDataLoss(t *testing.T) {
	forKinds(t, func(t *testing.T, w *writer) {
		for range 60 {
			for range 10 {
				if _, err := w.step(); err != nil {
					t.Fatal(err)
				}
			}
			w.disk.Fill(true)
			if free, all := w.disk.Free(); free != 0 || all == 0 {
				t.Fatalf("Free() = %d, %d on a full disk, want no free bytes", free, all)
			}
			var err error
			var would content
			notified := 0
			for n := 0; err == nil; n++ {
				if n == 1000 {
					t.Fatal("1000 writes succeeded on a full disk")
				}
				notified = w.observer.all()
				would, err = w.step()
			}
			if !errors.Is(err, syscall.ENOSPC) {
				t.Fatalf("write to a full disk = %v, want ENOSPC", err)
			}
			if w.rng.IntN(2) == 0 {
				w.disk.Crash()
			} else {
				w.storage.Closer.Close()
			}
			w.disk.Fill(false)
			if free, _ := w.disk.Free(); free == 0 {
				t.Fatal("Free() reports no space after Fill(false)")
			}
			w.reopen(notified, would)
		}
	})
}

// A stalled write blocks until the disk resumes, or fails when its storage is lost.
func TestStalledDiskBlocksWrites(t *testing.T) {
	forKinds(t, func(t *testing.T, w *writer) {
		for name, tc := range map[string]struct {
			end  func()
			want error
		}{
			"resume": {w.disk.Resume, nil},
			"crash":  {w.disk.Crash, simdisk.ErrGone},
			"close":  {func() { w.storage.Closer.Close() }, simdisk.ErrGone},
		} {
			before := w.content.last
			w.disk.Stall()
			outcome := make(chan error, 1)
			go func() {
				outcome <- w.storage.Logs.StoreLog(&raft.Log{Index: before + 1})
			}()
			time.Sleep(time.Hour)
			select {
			case err := <-outcome:
				t.Fatalf("%s: the stalled write returned early with %v", name, err)
			default:
			}
			if last, err := w.storage.Logs.LastIndex(); last != before || err != nil {
				t.Fatalf("%s: LastIndex() during the stall = %d, %v, want it unchanged", name, last, err)
			}
			tc.end()
			if err := <-outcome; !errors.Is(err, tc.want) {
				t.Errorf("%s: write = %v, want %v", name, err, tc.want)
			}
			w.disk.Resume()
			w.storage.Closer.Close()
			w.open()
			last, err := w.storage.Logs.LastIndex()
			if want := before + 1; err != nil || (last == want) != (tc.want == nil) {
				t.Errorf("%s: wrong LastIndex() after reopening: %d, %v", name, last, err)
			}
			w.content.last = last
		}
	})
}

func TestSlowDiskDelaysWrites(t *testing.T) {
	forKinds(t, func(t *testing.T, w *writer) {
		w.disk.Slow(time.Second, 3*time.Second)
		var shortest, longest time.Duration = time.Hour, 0
		for i := range 50 {
			began := time.Now()
			if err := w.storage.Logs.StoreLog(&raft.Log{Index: uint64(i + 1)}); err != nil {
				t.Fatal(err)
			}
			took := time.Since(began)
			shortest, longest = min(shortest, took), max(longest, took)
		}
		if shortest < time.Second || longest > 3*time.Second || longest-shortest < time.Second {
			t.Errorf("writes took %v to %v, want a spread over 1s to 3s", shortest, longest)
		}
		w.disk.Slow(0, 0)
		began := time.Now()
		if err := w.storage.Stable.SetUint64([]byte("n"), 1); err != nil || time.Since(began) > 0 {
			t.Errorf("on a fast disk a write took %v: %v", time.Since(began), err)
		}
	})
}

// A node's goroutines keep running for a while after a power failure. They must not change the disk.
func TestStorageIsUnusableAfterCrash(t *testing.T) {
	forKinds(t, func(t *testing.T, w *writer) {
		for w.content.last < 20 || len(w.content.snapshots) == 0 {
			if _, err := w.step(); err != nil {
				t.Fatal(err)
			}
		}
		old := w.storage
		list, err := old.Snapshots.List()
		if err != nil {
			t.Fatal(err)
		}
		_, source, err := old.Snapshots.Open(list[0].ID)
		if err != nil {
			t.Fatal(err)
		}
		create := func() (raft.SnapshotSink, error) {
			return old.Snapshots.Create(1, 9, 9, raft.Configuration{}, 1, nil)
		}
		sink, err := create()
		if err != nil {
			t.Fatal(err)
		}
		if _, err := sink.Write(make([]byte, 10_000)); err != nil {
			t.Fatal(err)
		}
		w.disk.Crash()
		w.open()
		for name, use := range map[string]func() error{
			"FirstIndex":  func() error { _, err := old.Logs.FirstIndex(); return err },
			"LastIndex":   func() error { _, err := old.Logs.LastIndex(); return err },
			"GetLog":      func() error { return old.Logs.GetLog(w.content.last, new(raft.Log)) },
			"StoreLog":    func() error { return old.Logs.StoreLog(&raft.Log{Index: w.content.last + 1}) },
			"DeleteRange": func() error { return old.Logs.DeleteRange(1, w.content.last) },
			"Set":         func() error { return old.Stable.Set([]byte("PhononVote"), make([]byte, 9)) },
			"Get":         func() error { _, err := old.Stable.Get([]byte("PhononVote")); return err },
			"SetUint64":   func() error { return old.Stable.SetUint64([]byte("CurrentTerm"), 1) },
			"GetUint64":   func() error { _, err := old.Stable.GetUint64([]byte("CurrentTerm")); return err },
			"List":        func() error { _, err := old.Snapshots.List(); return err },
			"Open":        func() error { _, _, err := old.Snapshots.Open(list[0].ID); return err },
			"Create":      func() error { _, err := create(); return err },
			"Read":        func() error { _, err := io.ReadAll(source); return err },
			"Write":       func() error { _, err := sink.Write([]byte("x")); return err },
			"Close":       sink.Close,
			"Cancel":      sink.Cancel,
		} {
			if err := use(); !errors.Is(err, simdisk.ErrGone) {
				t.Errorf("%s after a crash = %v, want ErrGone", name, err)
			}
		}
		if err := errors.Join(source.Close(), old.Closer.Close()); err != nil {
			t.Errorf("Close after a crash: %v", err)
		}
		w.check()
	})
}

// A power failure affects all groups of the node at the same instant.
func TestPowerFailureAffectsAllGroups(t *testing.T) {
	forKinds(t, func(t *testing.T, w *writer) {
		other, err := w.disk.Storage("h")
		if err != nil {
			t.Fatal(err)
		}
		if _, err := w.disk.Storage("h"); !errors.Is(err, simdisk.ErrInUse) {
			t.Errorf("second Storage for one group = %v, want ErrInUse", err)
		}
		if err := other.Logs.StoreLog(&raft.Log{Index: 7, Data: []byte("kept")}); err != nil {
			t.Fatal(err)
		}
		ended := make(chan error)
		w.disk.Arm(1, simdisk.Lost, func() { ended <- errors.Join(w.storage.Closer.Close(), other.Closer.Close()) })
		if err := other.Logs.StoreLog(&raft.Log{Index: 8}); !errors.Is(err, simdisk.ErrGone) {
			t.Fatalf("armed write = %v, want ErrGone", err)
		}
		if err := w.storage.Logs.StoreLog(&raft.Log{Index: 1}); !errors.Is(err, simdisk.ErrGone) {
			t.Errorf("write to another group = %v, want ErrGone", err)
		}
		if err := <-ended; err != nil {
			t.Error(err)
		}
		w.disk.PowerOn()
		if other, err = w.disk.Storage("h"); err != nil {
			t.Fatal(err)
		}
		var l raft.Log
		if err := other.Logs.GetLog(7, &l); err != nil || string(l.Data) != "kept" {
			t.Errorf("entry written before the crash = %q, %v, want \"kept\"", l.Data, err)
		}
		if last, err := other.Logs.LastIndex(); err != nil || last != 7 {
			t.Errorf("LastIndex() = %d, %v, want 7", last, err)
		}
	})
}

// A node that crashes while it starts goes on to open its next group, and must not write to it.
func TestNoStorageOpensUntilThePowerReturns(t *testing.T) {
	forKinds(t, func(t *testing.T, w *writer) {
		w.disk.Crash()
		if _, err := w.disk.Storage("h"); !errors.Is(err, simdisk.ErrGone) {
			t.Errorf("Storage after a crash = %v, want ErrGone", err)
		}
		w.disk.PowerOn()
		if _, err := w.disk.Storage("h"); err != nil {
			t.Errorf("Storage after PowerOn = %v", err)
		}
	})
}

// Only the seed decides what survives a power failure.
func TestCrashImagesAreDeterministicPerSeed(t *testing.T) {
	for _, kind := range kinds {
		var all []string
		for range 2 {
			virtualtime.Test(t, func(t *testing.T) {
				w := newWriter(t, kind, 5)
				for range 20 {
					w.runUntilRestart()
				}
				all = append(all, fmt.Sprint(w.content, w.writes, w.observer))
			})
		}
		if all[0] != all[1] {
			t.Errorf("%s: two runs with one seed differ:\n%s\n%s", kind, all[0], all[1])
		}
	}
}

// BenchmarkStart measures opening a storage, one write, and a power failure during the next.
func BenchmarkStart(b *testing.B) {
	for _, kind := range kinds {
		b.Run(string(kind), func(b *testing.B) {
			d := newDisk(b, kind, 1)
			var last uint64
			for b.Loop() {
				d.PowerOn()
				s, err := d.Storage("g")
				if err != nil {
					b.Fatal(err)
				}
				if last, err = s.Logs.LastIndex(); err != nil {
					b.Fatal(err)
				}
				if last > 0 {
					s.Logs.DeleteRange(0, last-min(last, 100))
				}
				d.Arm(2, simdisk.Torn, nil)
				for err == nil {
					last++
					err = s.Logs.StoreLog(&raft.Log{Index: last, Data: make([]byte, 200)})
				}
				if !errors.Is(err, simdisk.ErrGone) {
					b.Fatal(err)
				}
			}
		})
	}
}

// BenchmarkStoreLogs measures a write.
func BenchmarkStoreLogs(b *testing.B) {
	for _, kind := range kinds {
		b.Run(string(kind), func(b *testing.B) {
			s, err := newDisk(b, kind, 1).Storage("g")
			if err != nil {
				b.Fatal(err)
			}
			index := uint64(0)
			for b.Loop() {
				index++
				if err := s.Logs.StoreLog(&raft.Log{Index: index, Data: make([]byte, 200)}); err != nil {
					b.Fatal(err)
				}
				if index%1000 == 0 {
					if err := s.Logs.DeleteRange(1, index-100); err != nil {
						b.Fatal(err)
					}
				}
			}
		})
	}
}
