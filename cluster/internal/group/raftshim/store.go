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

	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/storage"
	"phonond/cluster/status"
)

// guardedStore sits between raft and the disk. It
//   - stops the node at the first failed write. The disk's contents are unknown afterwards, and a second
//     fsync may report lost pages as written.
//   - stops the node when a write or the read of an entry hangs. A leader with a hung disk would otherwise
//     keep sending heartbeats and block its group forever (hashicorp/raft#503).
//   - rejects writes that the disk has no space for. This is meant for followers. A leader whose write
//     fails steps down and is re-elected in a loop (hashicorp/raft#614), so package group rejects requests
//     before they become entries. Entries that start a term, change the membership, or replace truncated
//     entries (see DeleteRange) are attempted even on a full disk.
//   - stores the term and the candidate of a vote in one write. After a crash between two separate writes,
//     the node would vote without comparing logs (hashicorp/raft#661).
type guardedStore struct {
	raft.LogStore
	stable    raft.StableStore
	snapshots raft.SnapshotStore
	closer    io.Closer
	path      string
	limit     time.Duration // how long a disk operation may take before it counts as hung
	space     func() status.Space
	fatal     func(error)

	essential func(data []byte) bool // reports whether a command must be written even to a full disk
	writeTime groupapi.Observer      // records how long each log write takes; may be nil
	writes    storage.WriteLatency

	raftRunning atomic.Bool // raft has been started
	// truncatedAt is the first index removed by the latest truncation of the log's suffix. It is reset to 0
	// when the next entries are stored: see [guardedStore.accept].
	truncatedAt atomic.Uint64

	mu         sync.Mutex
	watchdogs  map[int]*time.Timer // timers of the disk operations in progress
	next       int                 // the next key in watchdogs
	closed     bool
	err        error  // the first failure; nothing is written after it
	unreadable error  // the most recent error from opening a snapshot
	term       uint64 // term of a vote whose candidate raft has yet to store; used only on raft's goroutine
	hasTerm    bool
	arrivals   [maxArrivals]arrival // arrival times of entries, indexed by log index modulo maxArrivals
}

// maxArrivals is how many of the newest entries have their arrival time recorded. A follower that keeps up
// never has this many entries left to apply.
const maxArrivals = 2048

type arrival struct {
	index uint64
	at    time.Time
}

func newGuardedStore(
	s *storage.Storage,
	limit time.Duration,
	space func() status.Space,
	fatal func(error),
) *guardedStore {
	w := &guardedStore{
		LogStore:  s.Logs,
		stable:    s.Stable,
		closer:    s.Closer,
		path:      s.Path,
		limit:     limit,
		space:     space,
		fatal:     fatal,
		watchdogs: map[int]*time.Timer{},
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

// write performs one disk write, and stops the node if it fails.
func (w *guardedStore) write(what string, f func() error) error {
	err := w.tryWrite(what, f)
	if err != nil {
		w.failOp(what, err)
	}
	return err
}

// tryWrite performs one disk write unless an earlier one has failed. Unlike in write, an error does not stop
// the node.
func (w *guardedStore) tryWrite(what string, f func() error) error {
	if err := w.failure(); err != nil {
		return err
	}
	return w.timed(what, f)
}

// failure returns the error that is stopping the node, or nil.
func (w *guardedStore) failure() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.err
}

func (w *guardedStore) failOp(what string, err error) {
	w.fail(fmt.Errorf("%s in %s failed: %w", what, w.path, err))
}

// stallSteps is the number of consecutive timers that make up an operation's time limit. While the process is
// suspended, for example during a VM migration, at most one of them expires, so a suspension is not mistaken
// for a hung disk.
const stallSteps = 10

// minDiskThroughput is the write throughput required of a disk, in bytes per second.
const minDiskThroughput = 4 << 20

// diskTime returns how long a disk may take for the given number of bytes, in whole seconds.
func diskTime(bytes int64) time.Duration { return time.Duration(bytes/minDiskThroughput) * time.Second }

// busy reports whether a disk operation is in progress.
func (w *guardedStore) busy() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.watchdogs) > 0
}

// armWatchdog starts an operation's next timer. When the last one expires, the node stops. w.mu must be held.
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

// timed runs a disk operation, and stops the node if it hangs.
func (w *guardedStore) timed(what string, f func() error) error { return w.timedBytes(what, 0, f) }

// timedBytes is like timed, but extends the time limit by the time needed to write the given number of bytes.
func (w *guardedStore) timedBytes(what string, bytes int, f func() error) error {
	w.mu.Lock()
	id := w.next
	w.next++
	w.armWatchdog(id, what, w.limit+diskTime(int64(bytes)), stallSteps)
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

// accept records the arrival time of entries, or returns [ErrDiskFull] if they do not fit on the disk.
func (w *guardedStore) accept(ls []*raft.Log) error {
	cut := w.truncatedAt.Swap(0)
	replacesTruncated := cut != 0 && cut == ls[0].Index
	if !replacesTruncated && !w.hasSpaceFor(ls) {
		return ErrDiskFull
	}

	now := time.Now()
	w.mu.Lock()
	for _, l := range ls {
		w.arrivals[l.Index%maxArrivals] = arrival{index: l.Index, at: now}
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
	groupapi.ObserveSince(w.writeTime, began)
	if err != nil {
		w.failOp(what, err)
	}
	return err
}

// hasSpaceFor reports whether entries should be written: either they fit on the disk, or all of them start a
// term or change the membership.
func (w *guardedStore) hasSpaceFor(ls []*raft.Log) bool {
	space := w.space()
	need := uint64(0)
	for _, l := range ls {
		need += DiskUsage(len(l.Data))
	}
	if need <= space.Room && space.Level != status.SpaceFull {
		return true
	}
	return !slices.ContainsFunc(ls, func(l *raft.Log) bool {
		return l.Type == raft.LogCommand && !w.essential(l.Data)
	})
}

// arrivalTime returns when an entry reached this replica, or the current time if that is unknown.
func (w *guardedStore) arrivalTime(index uint64) time.Time {
	w.mu.Lock()
	defer w.mu.Unlock()
	if s := w.arrivals[index%maxArrivals]; s.index == index {
		return s.at
	}
	return time.Now()
}

// DeleteRange removes a prefix or a suffix of the log.
//
// A follower truncates a suffix that conflicts with the leader's log, and raft stores the replacements
// immediately afterwards. If that write were rejected, raft would still count the deleted entries as present,
// acknowledge them to the next leader, and panic once they are committed. So either the truncation itself is
// rejected, or the replacements are written regardless of free space.
func (w *guardedStore) DeleteRange(from, to uint64) error {
	first, err1 := w.FirstIndex()
	last, err2 := w.LastIndex()
	if err := errors.Join(err1, err2); err != nil {
		return err
	}
	if to >= last {
		if from > first && w.space().Level == status.SpaceFull {
			return ErrDiskFull
		}
		w.truncatedAt.Store(from)
	}
	return w.write("trimming the log", func() error { return w.LogStore.DeleteRange(from, to) })
}

// GetLog reads an entry. A corrupt entry stops the node, because raft would ignore the error and skip the
// entry.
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
	// Raft panics if it cannot read an entry that it must apply, but the node is already stopping and has
	// reported why. Return a no-op instead. It has no effect, because nothing is applied, written or sent after
	// a failure, and a leader that checks this entry sees a log mismatch.
	*l = raft.Log{Index: index, Type: raft.LogNoop}
	return nil
}

// Raft stores a vote's term and candidate under the first two keys. guardedStore combines them under the third.
const (
	keyVoteTerm = "LastVoteTerm"
	keyVoteCand = "LastVoteCand"
	keyVote     = "PhononVote"
)

// errNotFound has the text by which raft recognizes a missing key.
var errNotFound = errors.New("not found")

func (w *guardedStore) SetUint64(key []byte, n uint64) error {
	if string(key) == keyVoteTerm {
		// Buffer the vote's term until raft stores the candidate, then write both together.
		w.term = n
		w.hasTerm = true
		return nil
	}
	// Raft panics if its term cannot be written, but the node is already stopping and has reported why.
	// Dropping the error is safe: nothing is written after a failure, so this replica stores no vote and no
	// entry of that term.
	_ = w.write("writing the term", func() error { return w.stable.SetUint64(key, n) })
	return nil
}

func (w *guardedStore) Set(key, value []byte) error {
	if string(key) != keyVoteCand {
		return w.write("writing the state", func() error { return w.stable.Set(key, value) })
	}
	if !w.hasTerm {
		return errors.New("store vote: candidate set before term")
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
		return 0, nil, fmt.Errorf("%s: stored vote is corrupt", w.path)
	}
	return binary.BigEndian.Uint64(v), v[8:], nil
}

// ErrDiskFull is returned for a write that was rejected before it started. It wraps ENOSPC.
var ErrDiskFull = fmt.Errorf("write rejected to preserve the disk reserve: %w", syscall.ENOSPC)

// isDiskFull reports whether a write failed for lack of space.
func isDiskFull(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// DiskUsage estimates the disk space that a log entry of n bytes takes.
func DiskUsage(n int) uint64 { return uint64(n) + uint64(n)/8 + 512 }
