package raftshim

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/storage"
)

// guardedStore stands between raft and the disk. It
//   - stops the node at the first write that fails. After a failed write the content of the disk is
//     unknown, and a second sync may report lost pages as written.
//   - stops the node when a write, or the reading of an entry, hangs. Otherwise a leader with a
//     hung disk would go on sending heartbeats. So no other leader would be elected, and the group
//     would wait for ever (hashicorp/raft#503).
//   - refuses writes for which the disk has no room. This refusal is meant for followers. A leader
//     whose write fails gives up the leadership, wins it again, fails again, and so on
//     (hashicorp/raft#614). So a leader refuses requests before they become entries: see
//     [Group.admit]. The store tries to write some entries even without room: those that begin a
//     term or change the group's members, and those that replace deleted entries (see DeleteRange).
//   - stores the term and the candidate of a vote in one write. With two writes, a crash between
//     them would make the node vote without comparing the candidate's log with its own
//     (hashicorp/raft#661).
type guardedStore struct {
	raft.LogStore
	stable    raft.StableStore
	snapshots raft.SnapshotStore
	closer    io.Closer
	path      string
	limit     time.Duration
	space     func() storage.Space
	fatal     func(error)

	essential  func(data []byte) bool // see [Config.Essential]
	logWritten func(began time.Time)  // may be nil
	writes     storage.WriteLatency

	raftRunning atomic.Bool // raft has been started
	// When the end of the log is deleted, truncatedAt is set to the index of the first deleted entry.
	// The next call of accept sets it back to 0.
	truncatedAt atomic.Uint64

	mu         sync.Mutex
	watchdogs  map[int]*time.Timer // the timers of the operations that have not ended
	next       int
	closed     bool
	err        error  // the first failure: after it nothing is written
	unreadable error  // the error of the last snapshot that could not be opened
	term       uint64 // the term of a vote, until raft stores the candidate; used on raft's goroutine only
	hasTerm    bool
	arrivals   [maxArrivals]arrival // the arrival times of entries, by index modulo maxArrivals
}

// maxArrivals is how many arrival times are kept: those of the newest entries. This number is
// enough for a follower that keeps up, because such a follower never has so many stored entries
// left to apply.
const maxArrivals = 2048

type arrival struct {
	index uint64
	at    time.Time
}

func newGuardedStore(s *storage.Storage, limit time.Duration, space func() storage.Space, fatal func(error)) *guardedStore {
	w := &guardedStore{
		LogStore: s.Logs, stable: s.Stable, closer: s.Closer, path: s.Path, limit: limit, space: space, fatal: fatal, watchdogs: map[int]*time.Timer{},
	}
	w.snapshots = newGuardedSnapshots(s, w)
	return w
}

func (w *guardedStore) close() error {
	w.mu.Lock()
	w.closed = true
	for _, t := range w.watchdogs {
		t.Stop()
	}
	w.mu.Unlock()
	if w.closer == nil {
		return nil
	}
	return w.closer.Close()
}

// write runs one write to the disk. If the write fails, the node stops.
func (w *guardedStore) write(what string, f func() error) error {
	err := w.tryWrite(what, f)
	if err != nil {
		w.failOp(what, err)
	}
	return err
}

// tryWrite runs one write to the disk, unless an earlier one has failed. If this write returns an
// error, the node does not stop.
func (w *guardedStore) tryWrite(what string, f func() error) error {
	if err := w.failure(); err != nil {
		return err
	}
	return w.timed(what, f)
}

// failure returns the failure that is about to end the node, nil if there is none.
func (w *guardedStore) failure() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.err
}

func (w *guardedStore) failOp(what string, err error) {
	w.fail(fmt.Errorf("%s in %s failed: %w", what, w.path, err))
}

// stallSteps is how many timers make up the time limit of an operation. They run one after the
// other. A process may be suspended, for example because its virtual machine is moved. During that
// time at most one timer runs out, so the operation still has the time of the other timers.
const stallSteps = 10

// minDiskThroughput is the least speed at which a disk has to write, in bytes a second.
const minDiskThroughput = 4 << 20

// armWatchdog starts the next timer of an operation. When the operation's last timer runs out, the
// node stops. The caller holds the lock.
func (w *guardedStore) armWatchdog(id int, what string, limit time.Duration, steps int) {
	w.watchdogs[id] = time.AfterFunc(limit/stallSteps, func() {
		w.mu.Lock()
		_, hangs := w.watchdogs[id]
		if hangs && steps > 1 {
			w.armWatchdog(id, what, limit, steps-1)
			hangs = false
		}
		w.mu.Unlock()
		if hangs {
			w.fail(fmt.Errorf("%s in %s has hung for %v: the disk does not answer", what, w.path, limit))
		}
	})
}

// The method timed runs an operation on the disk. If the operation hangs, the node stops.
func (w *guardedStore) timed(what string, f func() error) error { return w.timedBytes(what, 0, f) }

// timedBytes runs an operation that writes the given number of bytes. If the operation hangs, the
// node stops. The time limit grows with the number of bytes.
func (w *guardedStore) timedBytes(what string, bytes int, f func() error) error {
	w.mu.Lock()
	id := w.next
	w.next++
	w.armWatchdog(id, what, w.limit+time.Duration(bytes/minDiskThroughput)*time.Second, stallSteps)
	w.mu.Unlock()
	defer func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.watchdogs[id].Stop()
		delete(w.watchdogs, id)
	}()
	return f()
}

func (w *guardedStore) fail(err error) {
	w.mu.Lock()
	report := !w.closed && w.err == nil
	if w.err == nil {
		w.err = err
	}
	w.mu.Unlock()
	if report {
		w.fatal(err)
	}
}

func (w *guardedStore) StoreLog(l *raft.Log) error { return w.StoreLogs([]*raft.Log{l}) }

func (w *guardedStore) StoreLogs(ls []*raft.Log) error {
	if err := w.accept(ls); err != nil {
		return err
	}
	return w.writeEntries(ls)
}

// accept records the arrival time of entries, or returns ErrDiskFull if the disk has no room for
// them.
func (w *guardedStore) accept(ls []*raft.Log) error {
	if cut := w.truncatedAt.Swap(0); (cut == 0 || cut != ls[0].Index) && !w.hasSpaceFor(ls) {
		return ErrDiskFull
	}
	now := time.Now()
	w.mu.Lock()
	for _, l := range ls {
		w.arrivals[l.Index%maxArrivals] = arrival{l.Index, now}
	}
	w.mu.Unlock()
	return nil
}

// writeEntries writes entries to the log.
func (w *guardedStore) writeEntries(ls []*raft.Log) error {
	const what = "writing the log"
	if err := w.failure(); err != nil {
		return err
	}
	bytes := 0
	for _, l := range ls {
		bytes += len(l.Data)
	}
	began := time.Now()
	w.writes.Begin()
	err := w.timedBytes(what, bytes, func() error { return w.LogStore.StoreLogs(ls) })
	w.writes.End(bytes)
	if w.logWritten != nil {
		w.logWritten(began)
	}
	if err != nil {
		w.failOp(what, err)
	}
	return err
}

// hasSpaceFor reports whether the disk has room for entries. The result is also true if all these
// entries begin a term or change the group's members, so that the store always tries to write such
// entries.
func (w *guardedStore) hasSpaceFor(ls []*raft.Log) bool {
	space, need := w.space(), uint64(0)
	for _, l := range ls {
		need += DiskUsage(len(l.Data))
	}
	return need <= space.Room && space.Level != storage.SpaceFull || !slices.ContainsFunc(ls, func(l *raft.Log) bool { return l.Type == raft.LogCommand && !w.essential(l.Data) })
}

// arrivalTime returns when an entry arrived at this replica, or the present time if that is not
// known.
func (w *guardedStore) arrivalTime(index uint64) time.Time {
	w.mu.Lock()
	defer w.mu.Unlock()
	if s := w.arrivals[index%maxArrivals]; s.index == index {
		return s.at
	}
	return time.Now()
}

// DeleteRange deletes the oldest entries, or the newest.
//
// A follower deletes its newest entries when they differ from the leader's. Right after that raft
// stores their replacements. If the write of the replacements were refused, raft would still count
// the deleted entries as present, confirm them to the next leader, and panic when these entries are
// committed. So either the deletion itself is refused, or the replacements are written whatever
// room there is.
func (w *guardedStore) DeleteRange(from, to uint64) error {
	first, err1 := w.FirstIndex()
	last, err2 := w.LastIndex()
	if err := errors.Join(err1, err2); err != nil {
		return err
	}
	if to >= last {
		if from > first && w.space().Level == storage.SpaceFull {
			return ErrDiskFull
		}
		w.truncatedAt.Store(from)
	}
	return w.write("trimming the log", func() error { return w.LogStore.DeleteRange(from, to) })
}

// GetLog reads an entry. A damaged entry stops the node, because raft would ignore the error and
// continue without the entry.
func (w *guardedStore) GetLog(index uint64, l *raft.Log) error {
	err := w.timed("reading the log", func() (err error) {
		defer func() {
			if p := recover(); p != nil {
				err = fmt.Errorf("%v", p)
			}
		}()
		return w.LogStore.GetLog(index, l)
	})
	if err == nil || errors.Is(err, raft.ErrLogNotFound) {
		return err
	}
	w.fail(fmt.Errorf("reading entry %d in %s failed: %w", index, w.path, err))
	if !w.raftRunning.Load() {
		return err
	}
	// Raft would panic if it could not read an entry that it has to apply. A panic is not needed,
	// because the node is already stopping, and has reported the reason. So raft gets an empty entry.
	// This entry has no effect, because nothing is applied, written or sent any more. A leader that
	// asks about the entry is told that the logs differ.
	*l = raft.Log{Index: index, Type: raft.LogNoop}
	return nil
}

// Raft stores the term and the candidate of a vote under the first two keys. This store keeps both
// values under the third key.
const (
	keyVoteTerm = "LastVoteTerm"
	keyVoteCand = "LastVoteCand"
	keyVote     = "PhononVote"
)

// errNotFound has the text by which raft recognizes a missing key.
var errNotFound = errors.New("not found")

func (w *guardedStore) SetUint64(key []byte, n uint64) error {
	if string(key) == keyVoteTerm {
		w.term, w.hasTerm = n, true // written together with the candidate, which raft stores next
		return nil
	}
	// Raft would panic if it learned that its term was not written. A panic is not needed, because the
	// node is already stopping, and has reported the reason. So raft gets no error, and may go on:
	// nothing is written any more, so this replica stores no vote and no entry of that term.
	_ = w.write("writing the term", func() error { return w.stable.SetUint64(key, n) })
	return nil
}

func (w *guardedStore) Set(key, value []byte) error {
	if string(key) != keyVoteCand {
		return w.write("writing the state", func() error { return w.stable.Set(key, value) })
	}
	if !w.hasTerm {
		return errors.New("a vote without a term")
	}
	w.hasTerm = false
	vote := append(binary.BigEndian.AppendUint64(nil, w.term), value...)
	return w.write("writing the vote", func() error { return w.stable.Set([]byte(keyVote), vote) })
}

func (w *guardedStore) GetUint64(key []byte) (uint64, error) {
	if string(key) != keyVoteTerm {
		return w.stable.GetUint64(key)
	}
	term, _, err := w.vote()
	return term, err
}

func (w *guardedStore) Get(key []byte) ([]byte, error) {
	if string(key) != keyVoteCand {
		return w.stable.Get(key)
	}
	_, candidate, err := w.vote()
	return candidate, err
}

func (w *guardedStore) vote() (term uint64, candidate []byte, err error) {
	v, err := w.stable.Get([]byte(keyVote))
	switch {
	case err != nil:
		return 0, nil, err
	case len(v) == 0:
		return 0, nil, errNotFound
	case len(v) < 8:
		return 0, nil, fmt.Errorf("%s: the vote is damaged", w.path)
	}
	return binary.BigEndian.Uint64(v), v[8:], nil
}

// ErrDiskFull is returned for a write that was refused before it began. The error wraps ENOSPC, so
// [isDiskFull] treats it like the error of a full disk.
var ErrDiskFull = fmt.Errorf("the write was refused, to keep some disk space free: %w", syscall.ENOSPC)

// isDiskFull reports whether a write failed for want of space.
func isDiskFull(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// DiskUsage returns about how much disk space an entry of n bytes takes in a log store.
func DiskUsage(n int) uint64 { return uint64(n) + uint64(n)/8 + 512 }
