package raftshim

import (
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group/storage"
	"phonond/cluster/internal/tasks"
)

// asyncLog writes the leader's entries to disk concurrently with their replication, so that a commit waits for
// the slower of two disks rather than for both in sequence (Ongaro's thesis, section 10.2.1).
//
// Raft counts the leader toward an entry's quorum as soon as StoreLogs returns, so it may consider an entry
// committed before the leader has written it. Until the write completes, the leader neither applies the entry
// ([asyncLog.await]) nor reports it to followers as committed ([asyncLog.commitLimit]).
//
// A committed entry survives elections because the replicas that hold it reject candidates that lack it. The
// old leader is one of those replicas, so it flushes all its entries before it stores a later term or a vote.
type asyncLog struct {
	raft.StableStore // the same as disk; only its reads are promoted
	disk             *guardedStore
	raft             atomic.Pointer[raft.Raft] // the raft instance that uses this log; nil until it has started
	term             atomic.Uint64             // the replica's current term; it changes before raft acts in a new one
	// waits is how long entries that a quorum of followers already had waited for this disk.
	waits  storage.WaitTracker
	writer tasks.Standby

	mu             sync.Mutex
	unwritten      []*raft.Log   // entries not yet handed to the disk
	firstUnwritten uint64        // index of the first entry that is not on disk; 0 if there is none
	last           uint64        // index of the last entry that raft has passed to StoreLogs
	failed         bool          // a write has failed; no further write is attempted
	written        chan struct{} // closed when the current write ends, even if it fails
}

func (e *asyncLog) StoreLog(l *raft.Log) error { return e.StoreLogs([]*raft.Log{l}) }

// StoreLogs stores entries. Raft calls it on its main goroutine, where leadership changes also happen, so the
// replica's role cannot change during the call.
func (e *asyncLog) StoreLogs(ls []*raft.Log) error {
	r := e.raft.Load()
	// Only commands may be written asynchronously: they take effect in Apply, which waits for the disk. Raft's
	// own entries, such as membership changes, take effect without Apply and are written synchronously.
	if r == nil || r.State() != raft.Leader || slices.ContainsFunc(ls, isRaftEntry) {
		e.flush()
		return e.disk.StoreLogs(ls)
	}
	if err := e.disk.accept(ls); err != nil {
		return err
	}

	e.mu.Lock()
	defer e.mu.Unlock()
	e.unwritten = append(e.unwritten, ls...)
	e.last = ls[len(ls)-1].Index
	if e.firstUnwritten == 0 {
		e.firstUnwritten = ls[0].Index
		e.written = make(chan struct{})
		if !e.writer.Try(e.write) {
			go e.write()
		}
	}
	return nil
}

func isRaftEntry(l *raft.Log) bool { return l.Type != raft.LogCommand }

// write writes the unwritten entries to disk until none is left, or a write fails.
func (e *asyncLog) write() {
	for {
		e.mu.Lock()
		ls := e.unwritten
		e.unwritten = nil
		e.mu.Unlock()

		err := e.disk.writeEntries(ls)

		e.mu.Lock()
		close(e.written)
		e.written = make(chan struct{})
		e.failed = err != nil
		if !e.failed {
			e.firstUnwritten = 0
			if len(e.unwritten) > 0 {
				e.firstUnwritten = e.unwritten[0].Index
			}
		}
		done := e.failed || e.firstUnwritten == 0
		e.mu.Unlock()
		if done {
			return
		}
	}
}

// await blocks until all entries up to index are on disk, or a write has failed.
func (e *asyncLog) await(index uint64) {
	e.mu.Lock()
	for e.pending(index) {
		written := e.written
		e.mu.Unlock()
		<-written
		e.mu.Lock()
	}
	e.mu.Unlock()
}

// pending reports whether an entry up to index is still on its way to the disk. e.mu must be held.
func (e *asyncLog) pending(index uint64) bool {
	return e.firstUnwritten != 0 && e.firstUnwritten <= index && !e.failed
}

// awaitCommitted blocks until a committed entry is on the local disk, and records the time spent waiting.
func (e *asyncLog) awaitCommitted(index uint64) {
	e.mu.Lock()
	written := !e.pending(index)
	e.mu.Unlock()
	if written {
		return
	}
	e.waits.Begin()
	e.await(index)
	e.waits.End()
}

// flush blocks until all stored entries are on disk, or a write has failed.
func (e *asyncLog) flush() {
	e.mu.Lock()
	last := e.last
	e.mu.Unlock()
	e.await(last)
}

// commitLimit returns the highest commit index that the leader may report to followers.
func (e *asyncLog) commitLimit() uint64 {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.firstUnwritten == 0 {
		return math.MaxUint64
	}
	return e.firstUnwritten - 1
}

// The remaining log and stable store operations first wait for the entries that they may depend on to reach the
// disk.

func (e *asyncLog) FirstIndex() (uint64, error) {
	e.flush()
	return e.disk.FirstIndex()
}

func (e *asyncLog) LastIndex() (uint64, error) {
	e.flush()
	return e.disk.LastIndex()
}

// GetLog reads an entry from disk, waiting for its write if necessary. That is rare, because [logCache] serves
// the newest entries.
func (e *asyncLog) GetLog(index uint64, l *raft.Log) error {
	e.await(index)
	return e.disk.GetLog(index, l)
}

func (e *asyncLog) DeleteRange(from, to uint64) error {
	e.flush()
	return e.disk.DeleteRange(from, to)
}

// SetUint64 flushes the entries of earlier terms and then stores a number, such as a new term.
func (e *asyncLog) SetUint64(key []byte, n uint64) error {
	if string(key) == keyTerm {
		e.term.Store(n)
	}
	e.flush()
	return e.disk.SetUint64(key, n)
}

func (e *asyncLog) Set(key, value []byte) error {
	e.flush()
	return e.disk.Set(key, value)
}
