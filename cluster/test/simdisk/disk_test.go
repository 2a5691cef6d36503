package simdisk_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group/storage"
	"phonond/cluster/test/simdisk"
	"phonond/scripts/harness/testtune"
	"phonond/scripts/harness/virtualtime"
)

var kinds = []simdisk.Kind{simdisk.Bolt, simdisk.WAL}

// newDisk returns a disk whose files are on a tmpfs, if there is one.
func newDisk(t testing.TB, kind simdisk.Kind, seed uint64) *simdisk.Disk {
	t.Helper()
	d := simdisk.New(testtune.MemoryDir(t), kind, rand.New(rand.NewPCG(seed, 0)))
	t.Cleanup(func() {
		if err := d.Close(); err != nil {
			t.Error(err)
		}
	})
	return d
}

// content is the actual or expected content of a storage.
type content struct {
	first, last uint64
	logs        map[uint64]string
	term        uint64
	vote        string
	snapshots   map[string]string // the content of the snapshots; at most the newest two are kept
}

func (c content) clone() content {
	c.logs, c.snapshots = maps.Clone(c.logs), maps.Clone(c.snapshots)
	return c
}

func (c content) equal(o content) bool {
	return c.first == o.first && c.last == o.last && maps.Equal(c.logs, o.logs) && c.term == o.term &&
		c.vote == o.vote && maps.Equal(c.snapshots, o.snapshots)
}

func (c content) String() string {
	return fmt.Sprintf("entries %d-%d (%d), term %d, vote %q, snapshots %q",
		c.first, c.last, len(c.logs), c.term, c.vote, slices.Sorted(maps.Keys(c.snapshots)))
}

// readContent reads the whole content of a storage.
func readContent(t testing.TB, s *storage.Storage) content {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	c := content{logs: map[uint64]string{}, snapshots: map[string]string{}}
	var err error
	c.first, err = s.Logs.FirstIndex()
	check(err)
	c.last, err = s.Logs.LastIndex()
	check(err)
	for i := c.first; i <= c.last && i > 0; i++ {
		var l raft.Log
		if err := s.Logs.GetLog(i, &l); err != nil {
			t.Fatalf("GetLog(%d) in range %d-%d: %v", i, c.first, c.last, err)
		}
		if l.Index != i {
			t.Fatalf("GetLog(%d) returned index %d", i, l.Index)
		}
		c.logs[i] = fmt.Sprint(l.Term, string(l.Data))
	}
	for _, beyond := range []uint64{c.last + 1, c.first - 1} {
		if err := s.Logs.GetLog(beyond, new(raft.Log)); c.first > 0 && !errors.Is(err, raft.ErrLogNotFound) {
			t.Fatalf("GetLog(%d) outside range %d-%d = %v, want ErrLogNotFound", beyond, c.first, c.last, err)
		}
	}
	c.term, err = s.Stable.GetUint64([]byte("CurrentTerm"))
	if err != nil && err.Error() != "not found" {
		t.Fatal(err)
	}
	vote, err := s.Stable.Get([]byte("PhononVote"))
	if err != nil && err.Error() != "not found" {
		t.Fatal(err)
	}
	c.vote = string(vote)
	list, err := s.Snapshots.List()
	check(err)
	for _, meta := range list {
		_, r, err := s.Snapshots.Open(meta.ID)
		check(err)
		b, err := io.ReadAll(r)
		check(errors.Join(err, r.Close()))
		c.snapshots[meta.ID] = string(b)
	}
	return c
}

// countingObserver counts the writes that it is notified of.
type countingObserver struct{ stored, deleted, termed, voted, kept int }

func (o *countingObserver) LogsStored(string, []*raft.Log)        { o.stored++ }
func (o *countingObserver) LogsDeleted(string, uint64, uint64)    { o.deleted++ }
func (o *countingObserver) TermStored(string, uint64)             { o.termed++ }
func (o *countingObserver) VoteStored(string, uint64, []byte)     { o.voted++ }
func (o *countingObserver) SnapshotStored(string, uint64, uint64) { o.kept++ }

func (o *countingObserver) all() int { return o.stored + o.deleted + o.termed + o.voted + o.kept }

// writer performs random writes and tracks the expected content.
type writer struct {
	t        testing.TB
	rng      *rand.Rand
	disk     *simdisk.Disk
	observer countingObserver
	storage  *storage.Storage
	content  content
	writes   int
}

func newWriter(t testing.TB, kind simdisk.Kind, seed uint64) *writer {
	w := &writer{t: t, rng: rand.New(rand.NewPCG(seed, 1)), disk: newDisk(t, kind, seed)}
	w.content = content{logs: map[uint64]string{}, snapshots: map[string]string{}}
	w.disk.Observe(&w.observer)
	w.open()
	return w
}

func (w *writer) open() {
	w.t.Helper()
	w.disk.PowerOn()
	s, err := w.disk.Storage("g")
	if err != nil {
		w.t.Fatalf("after %d writes: %v", w.writes, err)
	}
	w.storage = s
}

// reopen reopens the storage after a failed write, and checks that the write survived if and only if the
// observer saw it. notified is the observer's notification count before the write.
func (w *writer) reopen(notified int, would content) {
	w.t.Helper()
	w.open()
	if w.observer.all() > notified {
		w.content = would
	}
	w.check()
}

// check compares the storage with the expected content.
func (w *writer) check() {
	w.t.Helper()
	if got := readContent(w.t, w.storage); !got.equal(w.content) {
		w.t.Fatalf("content after %d writes:\n%v\nwant\n%v", w.writes, got, w.content)
	}
}

// step performs one write and adds it to the expected content. If the write fails, step returns the error and
// the content that the storage has if the write took effect anyway.
func (w *writer) step() (would content, err error) {
	w.writes++
	c := w.content.clone()
	before := w.observer.all()
	notified := 1
	switch n := w.rng.IntN(20); {
	case n < 12: // append log entries
		var logs []*raft.Log
		for range 1 + w.rng.IntN(8) {
			c.last++
			// Half of the entries have equal length, so that an old batch's bytes can pass for new entries.
			size := 40
			if w.rng.IntN(2) == 0 {
				size = 1 << w.rng.IntN(13)
			}
			l := &raft.Log{Index: c.last, Term: c.term, Data: bytes.Repeat([]byte{byte('a' + w.rng.IntN(4))}, size)}
			logs = append(logs, l)
			c.logs[l.Index] = fmt.Sprint(l.Term, string(l.Data))
		}
		if c.first == 0 {
			c.first = logs[0].Index
		}
		err = w.storage.Logs.StoreLogs(logs)
	case n < 14: // delete the oldest entries
		if c.last < c.first+10 {
			return w.step()
		}
		to := c.first + uint64(w.rng.IntN(int(c.last-c.first)))
		err = w.storage.Logs.DeleteRange(c.first, to)
		for ; c.first <= to; c.first++ {
			delete(c.logs, c.first)
		}
	case n < 16: // delete the newest entries
		if c.last < c.first+2 {
			return w.step()
		}
		from := c.last - uint64(w.rng.IntN(int(min(c.last-c.first, 12))))
		err = w.storage.Logs.DeleteRange(from, c.last)
		for ; c.last >= from; c.last-- {
			delete(c.logs, c.last)
		}
	case n < 17:
		c.term++
		err = w.storage.Stable.SetUint64([]byte("CurrentTerm"), c.term)
	case n < 19:
		vote := append(binary.BigEndian.AppendUint64(nil, c.term), fmt.Sprintf("candidate %d", w.rng.Int())...)
		c.vote = string(vote)
		err = w.storage.Stable.Set([]byte("PhononVote"), vote)
	default:
		notified, err = w.snapshot(c)
	}
	if n := w.observer.all() - before; err == nil && n != notified {
		w.t.Fatalf("the observer got %d notifications, want %d", n, notified)
	}
	if err == nil {
		w.content = c
	}
	return c, err
}

// snapshot takes a snapshot. It first advances the time, which is part of the snapshot's id.
func (w *writer) snapshot(c content) (notified int, err error) {
	if c.first == 0 {
		return 0, nil
	}
	time.Sleep(2 * time.Millisecond)
	sink, err := w.storage.Snapshots.Create(1, c.first, c.term, raft.Configuration{}, 1, nil)
	if err != nil {
		return 0, err
	}
	state := bytes.Repeat([]byte{byte(w.rng.Int())}, w.rng.IntN(20_000))
	for part := range slices.Chunk(state, 5000) {
		if _, err := sink.Write(part); err != nil {
			return 0, errors.Join(err, sink.Cancel())
		}
	}
	c.keep(sink.ID(), string(state))
	return 1, sink.Close()
}

func (c content) keep(id, state string) {
	c.snapshots[id] = state
	for len(c.snapshots) > 2 {
		ids := slices.SortedFunc(maps.Keys(c.snapshots), func(a, b string) int { return bytes.Compare(order(a), order(b)) })
		delete(c.snapshots, ids[0])
	}
}

// order returns a sort key for a snapshot id, which consists of term, index and time.
func order(id string) []byte {
	var term, index, at uint64
	fmt.Sscanf(id, "%d-%d-%d", &term, &index, &at)
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, term), index), at)
}

// The power repeatedly fails during or between random writes, or the process exits.
//
//test:long
func TestAcknowledgedWritesSurvivePowerFailure(t *testing.T) {
	seeds := 30
	if testing.Short() {
		seeds = 5
	}
	for _, kind := range kinds {
		for seed := range seeds {
			t.Run(fmt.Sprint(kind, seed), func(t *testing.T) {
				virtualtime.Test(t, func(t *testing.T) {
					w := newWriter(t, kind, uint64(seed))
					for range 40 {
						w.runUntilRestart()
					}
				})
			})
		}
	}
}

// runUntilRestart writes to the storage until a crash or close, and reopens it.
func (w *writer) runUntilRestart() {
	w.t.Helper()
	when := simdisk.Tear(w.rng.IntN(3))
	fired := false
	w.disk.Arm(1+w.rng.IntN(25), when, func() { fired = true })
	for range 20 {
		notified := w.observer.all()
		would, err := w.step()
		if err == nil {
			continue
		}
		if !errors.Is(err, simdisk.ErrGone) {
			w.t.Fatal(err)
		}
		synctest.Wait()
		if !fired {
			w.t.Fatal("Arm's callback was not called")
		}
		switch done := w.observer.all() > notified; {
		case done && when == simdisk.Lost:
			w.t.Fatal("the observer was notified of a lost write")
		case !done && when == simdisk.Done && !would.equal(w.content):
			w.t.Fatal("the observer was not notified of a durable write")
		}
		w.reopen(notified, would)
		return
	}
	if w.rng.IntN(2) == 0 {
		w.disk.Crash()
	} else if err := w.storage.Closer.Close(); err != nil {
		w.t.Fatal(err)
	}
	w.disk.Disarm()
	w.reopen(w.observer.all(), w.content)
}
