package raftshim

import (
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"phonond/cluster/storage"

	"github.com/hashicorp/raft"
)

// asyncLog writes a leader's entries to disk while raft sends them to the followers. So a commit
// waits only for the slower disk, not for one disk after the other (section 10.2.1 of Ongaro's
// thesis on Raft).
//
// As soon as StoreLogs returns, raft counts the leader among the replicas that have the entry. So
// raft may regard an entry as committed before the leader has written it to disk. Until the entry
// is on the leader's disk, the leader does not apply it ([asyncLog.await]) and does not report it
// to followers as committed ([asyncLog.commitLimit]).
//
// A committed entry must not be lost when another leader is elected. Therefore replicas that have
// the entry do not vote for a candidate that lacks it. Raft counts the old leader among these
// replicas. So the old leader writes all its entries to disk before it stores a later term or a
// vote.
type asyncLog struct {
	*guardedStore
	raft  atomic.Pointer[raft.Raft] // nil until raft runs
	waits storage.WaitTracker       // of entries that a majority of the voters would have without this replica

	mu             sync.Mutex
	unwritten      []*raft.Log   // entries whose writing has not begun
	firstUnwritten uint64        // the index of the first entry that is not on the disk, 0 if all entries are
	last           uint64        // the index of the last entry that raft has stored
	failed         bool          // a write has failed, and no further write will be tried
	written        chan struct{} // closed when the present write ends, even if it fails
}

func (e *asyncLog) StoreLog(l *raft.Log) error { return e.StoreLogs([]*raft.Log{l}) }

// StoreLogs stores entries. Raft calls it on its main goroutine. This replica wins and loses the
// leadership on the same goroutine, so neither happens during the call.
func (e *asyncLog) StoreLogs(ls []*raft.Log) error {
	r := e.raft.Load()
	// Only commands may be written later: they have no effect before Apply, and Apply waits for the
	// disk. Raft's own entries, such as membership changes, take effect without Apply, so they are
	// written at once.
	if r == nil || r.State() != raft.Leader || slices.ContainsFunc(ls, func(l *raft.Log) bool { return l.Type != raft.LogCommand }) {
		e.flush()
		return e.guardedStore.StoreLogs(ls)
	}
	if err := e.accept(ls); err != nil {
		return err
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.unwritten = append(e.unwritten, ls...)
	e.last = ls[len(ls)-1].Index
	if e.firstUnwritten == 0 {
		e.firstUnwritten, e.written = ls[0].Index, make(chan struct{})
		go e.write()
	}
	return nil
}

// write writes the unwritten entries to disk until none is left, or a write fails.
func (e *asyncLog) write() {
	for {
		e.mu.Lock()
		ls := e.unwritten
		e.unwritten = nil
		e.mu.Unlock()
		err := e.writeEntries(ls)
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

// await returns when all entries up to the given index are on the disk, or a write has failed.
func (e *asyncLog) await(index uint64) {
	e.mu.Lock()
	for e.firstUnwritten != 0 && e.firstUnwritten <= index && !e.failed {
		written := e.written
		e.mu.Unlock()
		<-written
		e.mu.Lock()
	}
	e.mu.Unlock()
}

// awaitCommitted returns when an entry that raft regards as committed is on the disk, or a write has failed.
func (e *asyncLog) awaitCommitted(index uint64) {
	e.mu.Lock()
	written := e.firstUnwritten == 0 || e.firstUnwritten > index || e.failed
	e.mu.Unlock()
	if written {
		return
	}
	e.waits.Begin()
	e.await(index)
	e.waits.End()
}

// flush returns when all entries that raft has stored are on the disk, or a write has failed.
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

// The methods below are raft's other operations on the log, and its writes of terms and votes. Each
// first waits until the entries that it may depend on are on the disk.

func (e *asyncLog) FirstIndex() (uint64, error) {
	e.flush()
	return e.guardedStore.FirstIndex()
}

func (e *asyncLog) LastIndex() (uint64, error) {
	e.flush()
	return e.guardedStore.LastIndex()
}

// GetLog reads an entry from the disk, and waits if the entry is not written yet. It rarely has to
// wait, because raft gets the newest entries from the [logCache].
func (e *asyncLog) GetLog(index uint64, l *raft.Log) error {
	e.await(index)
	return e.guardedStore.GetLog(index, l)
}

func (e *asyncLog) DeleteRange(from, to uint64) error {
	e.flush()
	return e.guardedStore.DeleteRange(from, to)
}

// SetUint64 stores a number, such as the new term when a term begins. It first waits until the
// entries of earlier terms are on the disk.
func (e *asyncLog) SetUint64(key []byte, n uint64) error {
	e.flush()
	return e.guardedStore.SetUint64(key, n)
}

func (e *asyncLog) Set(key, value []byte) error {
	e.flush()
	return e.guardedStore.Set(key, value)
}
