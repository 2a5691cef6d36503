package raftshim

import (
	"bytes"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"phonond/cluster/internal/group/storage"

	"github.com/hashicorp/raft"
)

// step is one operation of raft on its storage, with the contents after it.
type step struct {
	name string
	do   func(w *guardedStore) error
	then func(c *contents)
}

// randomSteps returns n random storage operations of the kinds that raft performs: appends (some larger than a
// segment), votes, truncations and compactions.
func randomSteps(rnd *rand.Rand, n int) (all []step) {
	var first, next, term uint64 = 1, 1, 1
	add := func(ls []*raft.Log) {
		all = append(all, step{fmt.Sprintf("append %d to %d", ls[0].Index, ls[len(ls)-1].Index),
			func(w *guardedStore) error { return w.StoreLogs(ls) },
			func(c *contents) {
				if c.First == 0 {
					c.First = ls[0].Index
				}
				for _, l := range ls {
					c.Entries[l.Index], c.Last = entryText(l), l.Index
				}
			}})
		next = ls[len(ls)-1].Index + 1
	}
	remove := func(from, to uint64) {
		all = append(all, step{fmt.Sprintf("remove %d to %d of %d to %d", from, to, first, next-1),
			func(w *guardedStore) error { return w.DeleteRange(from, to) },
			func(c *contents) {
				maps.DeleteFunc(c.Entries, func(i uint64, _ string) bool { return from <= i && i <= to })
				switch {
				case len(c.Entries) == 0:
					c.First, c.Last = 0, 0
				case from <= c.First:
					c.First = to + 1
				default:
					c.Last = from - 1
				}
			}})
	}
	add(entries(1, 1, 1, 10))
	for len(all) < n {
		switch rnd.IntN(12) {
		case 0:
			term++
			t, who := term, fmt.Sprintf("n%d", rnd.IntN(9))
			all = append(all, step{fmt.Sprintf("term %d", t),
				func(w *guardedStore) error { return w.SetUint64([]byte("CurrentTerm"), t) },
				func(c *contents) { c.Term = t }})
			all = append(all, step{fmt.Sprintf("vote for %s", who),
				func(w *guardedStore) error {
					if err := w.SetUint64([]byte(keyVoteTerm), t); err != nil {
						return err
					}
					return w.Set([]byte(keyVoteCand), []byte(who))
				},
				func(c *contents) { c.Vote = fmt.Sprintf("%d %s", t, who) }})
		case 1: // truncate a suffix, as when a new leader overwrites it
			if from := max(first+1, next-min(next-1, uint64(1+rnd.IntN(9)))); from < next {
				remove(from, next-1)
				next = from
				term++
				add(entries(next, 1+rnd.IntN(3), term, rnd.IntN(900)))
			}
		case 2: // compact a prefix, as after a local snapshot
			if next-first > 4 {
				to := first + uint64(rnd.Int64N(int64(next-first-1)))
				remove(first, to)
				first = to + 1
			}
		case 3: // delete the whole log, as after a snapshot from the leader
			remove(first, next-1)
			next += uint64(rnd.IntN(10))
			first = next
			add(entries(next, 1, term, 100))
		case 4:
			add(entries(next, 1, term, testSegment+rnd.IntN(testSegment)))
		default:
			add(entries(next, 1+rnd.IntN(4), term, rnd.IntN(900)))
		}
	}
	return all
}

// runSteps executes the steps. For each, it calls the callback before when the step's result may be on disk,
// and the callback after when it must be.
func runSteps(t *testing.T, w *guardedStore, all []step, before func(step, ...contents), after func(contents)) {
	t.Helper()
	now := contents{Entries: map[uint64]string{}}
	for _, s := range all {
		then := now
		then.Entries = maps.Clone(now.Entries)
		s.then(&then)
		before(s, now, then)
		if err := s.do(w); err != nil {
			t.Fatalf("%s: %v", s.name, err)
		}
		after(then)
		now = then
	}
}

// checkRecovery opens a directory as a crash left it, and checks that it has one of the allowed contents and
// accepts further writes.
func checkRecovery(t *testing.T, kind, dir, when string, may []contents) {
	t.Helper()
	s, err := reopen(kind, dir, nil)
	if err != nil {
		t.Fatalf("%s: %v", when, err)
	}
	w := guarded(t)(s, nil)
	got := contentsOf(t, w)
	if !slices.ContainsFunc(may, func(c contents) bool { return reflect.DeepEqual(c, got) }) {
		t.Errorf("%s: the contents are\n%+v\nwant one of\n%+v", when, got, may)
	}
	if got.First == 0 {
		got.First, got.Last = 7, 6
	}
	for _, l := range entries(got.Last+1, 2, 99, 300) {
		if err := w.StoreLog(l); err != nil {
			t.Fatalf("%s: append after recovery: %v", when, err)
		}
		got.Last, got.Entries[l.Index] = l.Index, entryText(l)
	}
	must(t, vote(w, 99, "after"))
	got.Term, got.Vote = 99, "99 after"
	must(t, w.close())
	w = guarded(t)(reopen(kind, dir, nil))
	if again := contentsOf(t, w); !reflect.DeepEqual(again, got) {
		t.Errorf("%s, then two entries and a vote: the contents are\n%+v\nwant\n%+v", when, again, got)
	}
	must(t, w.close())
}

// After a crash during a write, a bbolt file holds either the old or the new state, whichever sectors reached
// the disk. bbolt syncs a write's pages before the meta page that refers to them.
//
//test:long
func TestBoltWriteIsAtomicAtEveryCrashPoint(t *testing.T) {
	t.Parallel()
	rnd := rand.New(rand.NewPCG(3, 4))
	dir, crashed := t.TempDir(), t.TempDir()
	file, copied := filepath.Join(dir, "raft.db"), filepath.Join(crashed, "raft.db")
	w := guarded(t)(reopen("bolt", dir, nil))
	var old []byte
	var may []contents
	var name string
	points := 0
	runSteps(t, w, randomSteps(rnd, 16), func(s step, c ...contents) {
		old, may, name = read(t, file), c, s.name
	}, func(now contents) {
		full := read(t, file)
		heads := 2 * os.Getpagesize()
		old = append(old, make([]byte, len(full)-len(old))...)
		changed := sectors(old, full, heads)
		check := func(when string, b []byte, may ...contents) {
			points++
			must(t, os.WriteFile(copied, b, 0o600))
			checkRecovery(t, "bolt", crashed, fmt.Sprintf("%s, %s", name, when), may)
		}
		b := slices.Clone(old)
		for range 3 {
			check("some pages", patch(old, full, pick(rnd, changed)), may[0])
		}
		b = patch(b, full, changed)
		check("all pages", b, may[0])
		for i := 0; i < heads; i += os.Getpagesize() {
			for n := boltMeta; n < boltMeta+boltMetaSize; n += 12 {
				copy(b[i:], full[i:i+n])
				check(fmt.Sprintf("%d bytes of head %d", n, i), b, may...)
			}
			copy(b[i:], full[i:i+os.Getpagesize()])
		}
		check("all", b, now)
	})
	must(t, w.close())
	t.Logf("%d crashes", points)
}

func read(t *testing.T, file string) []byte {
	t.Helper()
	b, err := os.ReadFile(file)
	must(t, err)
	return b
}

// sectors returns the offsets, starting at from, of the sectors in which two files of equal length differ.
func sectors(a, b []byte, from int) (at []int) {
	for i := from; i < len(b); i += sector {
		if end := min(i+sector, len(b)); string(a[i:end]) != string(b[i:end]) {
			at = append(at, i)
		}
	}
	return at
}

// patch returns a copy of a file with some sectors of another file.
func patch(old, full []byte, at []int) []byte {
	b := slices.Clone(old)
	for _, i := range at {
		copy(b[i:], full[i:min(i+sector, len(full))])
	}
	return b
}

// pick returns a random subset of all.
func pick(rnd *rand.Rand, all []int) (some []int) {
	for _, i := range all {
		if rnd.IntN(2) == 0 {
			some = append(some, i)
		}
	}
	return some
}

// After a crash at any point, each append and each deletion is either complete or absent.
//
//test:long
func TestWALWriteIsAtomicAtEveryCrashPoint(t *testing.T) {
	t.Parallel()
	rnd := rand.New(rand.NewPCG(5, 6))
	someSectors := func(n int) [][]int {
		var parts [][]int
		for range 2 {
			var part []int
			for at := 0; at < n; at += sector {
				if rnd.IntN(2) == 0 {
					part = append(part, at, min(at+sector, n))
				}
			}
			parts = append(parts, part, []int{0, rnd.IntN(n + 1)})
		}
		return parts
	}
	c := &crashRecorder{t: t, dir: t.TempDir(), out: t.TempDir(), tear: someSectors}
	c.allow("open", contents{Entries: map[uint64]string{}})
	w := guarded(t)(reopen("wal", c.dir, c))
	runSteps(t, w, randomSteps(rnd, 36), func(s step, may ...contents) { c.allow(s.name, may...) }, func(now contents) { c.allow("", now) })
	must(t, w.close())
	for _, p := range c.all {
		checkRecovery(t, "wal", p.dir, p.when, p.may)
	}
	t.Logf("%d crashes", len(c.all))
}

// The test tears two appends after every byte: the one that seals a segment, and the first one in the next
// segment.
//
//test:long
func TestWALRecoversFromAppendTornAtAnyByte(t *testing.T) {
	t.Parallel()
	every := 0
	c := &crashRecorder{t: t, dir: t.TempDir(), out: t.TempDir()}
	c.tear = func(n int) (parts [][]int) {
		for i := 0; i < n && every > 0; i += every {
			parts = append(parts, []int{0, i})
		}
		return parts
	}
	w := guarded(t)(reopen("wal", c.dir, c))
	must(t, vote(w, 1, "n1"))
	must(t, w.StoreLogs(entries(1, 3, 1, testSegment/4+100)))
	now, begun := contentsOf(t, w), len(c.all)
	for _, a := range []struct{ size, every int }{{testSegment / 8, 13}, {10, 1}} {
		every = a.every
		then := now
		then.Entries = maps.Clone(now.Entries)
		ls := entries(now.Last+1, 2, 1, a.size)
		for _, l := range ls {
			l.Extensions = fakeFrames()
			then.Entries[l.Index], then.Last = entryText(l), l.Index
		}
		c.allow("append", now, then)
		must(t, w.StoreLogs(ls))
		c.allow("", then)
		now = then
	}
	must(t, w.close())
	for _, p := range c.all[begun:] {
		checkRecovery(t, "wal", p.dir, p.when, p.may)
	}
	t.Logf("%d crashes", len(c.all)-begun)
}

// fakeFrames returns entry data that looks like the WAL's end-of-batch marker at any alignment.
func fakeFrames() (b []byte) {
	for range frameHeader {
		b = append(b, frameCommit, 0, 0, 0, 0, 0, 0, 0, frameEntry, 0, 0, 0, 0, 0, 0, 0, 0)
	}
	return b
}

// Corruption of a batch is reported if other batches follow. Corruption of the last batch is indistinguishable
// from a torn write, so only that batch is dropped.
//
//test:long
func TestWALDetectsFlippedBits(t *testing.T) {
	for _, n := range []int{2, 4} {
		t.Run(fmt.Sprint(n, " batches"), func(t *testing.T) {
			t.Parallel()
			flipBits(t, n)
		})
	}
}

func flipBits(t *testing.T, batches int) {
	dir := t.TempDir()
	w := guarded(t)(reopen("wal", dir, nil))
	files, err := filepath.Glob(filepath.Join(dir, "wal", "*.wal"))
	if err != nil || len(files) != 1 {
		t.Fatalf("segment files = %q, %v; want one", files, err)
	}
	var intact []byte
	var after []contents // the storage's contents after each batch
	var ends []int
	for i := range batches {
		ls := entries(uint64(1+2*i), 2, 1, 10)
		if i > 1 {
			ls[0].Extensions = fakeFrames()
		}
		must(t, w.StoreLogs(ls))
		intact = read(t, files[0])
		written := len(bytes.TrimRight(intact, "\x00")) // ignore the zeros of the segment's preallocated tail
		after, ends = append(after, contentsOf(t, w)), append(ends, (written+frameHeader-1)/frameHeader*frameHeader)
	}
	must(t, w.close())
	full, before := after[batches-1], after[batches-2]
	last, end := ends[batches-2], ends[batches-1]
	refused, taken := 0, 0
	for at := range end {
		for bit := range 8 {
			if last <= at && at < end-frameHeader && bit != at%8 {
				continue // flip only one bit per byte of the last batch, because opening the storage is slow
			}
			b := slices.Clone(intact)
			b[at] ^= 1 << bit
			must(t, os.WriteFile(files[0], b, 0o600))
			s, err := reopen("wal", dir, nil)
			if err != nil {
				if !strings.Contains(err.Error(), storage.DamageAdvice) {
					t.Fatalf("flipped bit %d of byte %d: error lacks advice: %v", bit, at, err)
				}
				if at >= last {
					refused++
				}
				continue
			}
			w := guarded(t)(s, nil)
			got := contentsOf(t, w)
			must(t, w.close())
			switch {
			case at >= last && reflect.DeepEqual(got, before):
				taken++
			case !reflect.DeepEqual(got, full):
				t.Errorf("flipped bit %d of byte %d (batches end at %v): log silently shrank to entries %d to %d", bit, at, ends, got.First, got.Last)
			}
		}
	}
	t.Logf("damage to the last batch: %d refused, %d taken for a crash", refused, taken)
}

// A first crash leaves a torn batch, whose start the next batch overwrites. The rest of the torn batch must be
// erased: here it starts exactly where the new batch ends, so raft-wal would take the new batch for complete.
func TestWALRecoversFromTwoConsecutiveTornWrites(t *testing.T) {
	t.Parallel()
	torn := func(lost int) func(n int) [][]int {
		return func(n int) [][]int { return [][]int{{0, lost, lost + sector, n}} }
	}
	c := &crashRecorder{t: t, dir: t.TempDir(), out: t.TempDir(), tear: func(int) [][]int { return nil }}
	w := guarded(t)(reopen("wal", c.dir, c))
	must(t, w.StoreLogs(entries(1, 1, 1, 100)))
	want := contentsOf(t, w)
	c.tear = torn(sector)
	taken := len(c.all)
	must(t, w.StoreLogs(entries(2, 2, 1, 3*sector)))
	must(t, w.close())

	// Write a second batch whose frame ends exactly where the torn batch's second entry began.
	dir := c.all[taken].dir
	c = &crashRecorder{t: t, dir: dir, out: t.TempDir(), tear: torn(sector)}
	w = guarded(t)(reopen("wal", dir, c))
	if got := contentsOf(t, w); !reflect.DeepEqual(got, want) {
		t.Fatalf("the contents are %+v, want %+v", got, want)
	}
	taken = len(c.all)
	must(t, w.StoreLogs(entries(2, 1, 2, 3*sector-frameHeader)))
	must(t, w.close())
	checkRecovery(t, "wal", c.all[taken].dir, "twice", []contents{want})
}

// After a crash, the newest snapshot is either the complete new one or the previous one.
func TestSnapshotIsAtomicAtEveryCrashPoint(t *testing.T) {
	onStores(t, func(t *testing.T, kind string, open func(string) (*storage.Storage, error)) {
		dir := t.TempDir()
		w := guarded(t)(open(dir))
		must(t, w.StoreLogs(entries(1, 9, 1, 50)))
		must(t, vote(w, 1, "n1"))
		want := contentsOf(t, w)
		check := func(when string, index uint64) {
			t.Helper()
			crashed := t.TempDir()
			must(t, os.CopyFS(crashed, os.DirFS(dir)))
			w := guarded(t)(open(crashed))
			defer w.close()
			if got := contentsOf(t, w); !reflect.DeepEqual(got, want) {
				t.Errorf("%s: the contents are %+v, want %+v", when, got, want)
			}
			list, err := w.snapshots.List()
			must(t, err)
			if len(list) == 0 && index > 0 || len(list) > 0 && list[0].Index != index {
				t.Errorf("%s: snapshots = %v, want the newest at index %d", when, list, index)
			}
			if left, _ := fs.Glob(os.DirFS(crashed), "snapshots/*.tmp"); len(left) > 0 {
				t.Errorf("%s: temporary snapshots remain: %v", when, left)
			}
		}
		var before uint64
		for _, index := range []uint64{4, 8} {
			sink, err := w.snapshots.Create(1, index, 1, raft.Configuration{}, 1, nil)
			must(t, err)
			check("begun", before)
			_, err = sink.Write(make([]byte, 1<<17))
			must(t, err)
			check("half written", before)
			must(t, sink.Close())
			check("whole", index)
			before = index
		}
		must(t, w.close())
	})
}
