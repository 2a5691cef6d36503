package raftshim

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/storage"
)

// RetentionTime is how long the log is kept for a follower that does not answer.
const RetentionTime = 2 * time.Minute

// retained is the log store that raft uses. When raft deletes old entries, this store keeps those
// that followers still need.
//
// After a snapshot raft keeps a fixed number of entries. If more entries than that are written
// while a follower installs the snapshot, the follower lacks entries that are deleted already. It
// would need the next snapshot, and so on for ever. So the leader keeps all entries that reachable
// followers still need. There are two exceptions: followers that are too far behind, and times when
// the disk is low.
type retained struct {
	*stubLog
	space func() storage.Space
	most  atomic.Uint64 // how many entries may be kept for a follower, besides those that raft keeps

	mu       sync.Mutex
	end      uint64        // the index of the entry that was added last
	grown    chan struct{} // closed when entries are added, nil if nobody waits for that
	needs    map[raft.ServerID]need
	answered map[raft.ServerID]time.Time // when the other replicas have last answered
}

func newRetained(logs raft.LogStore, space func() storage.Space) *retained {
	return &retained{
		stubLog: newStubLog(&logCache{LogStore: logs}), space: space,
		needs: map[raft.ServerID]need{}, answered: map[raft.ServerID]time.Time{},
	}
}

// need says which part of the log a follower needs.
type need struct {
	last  uint64    // the index of the last entry that the follower has: the next message refers to that entry
	until time.Time // the end of the time for which the log is kept; zero (no end) while the follower gets a snapshot
	// filling is true while the follower needs a snapshot that ends with last. Until it has installed that, it has only the
	// entries up to confirmed.
	filling   bool
	confirmed uint64
}

// The method has is called after entries or a snapshot were sent to a follower. The parameter last
// is the index of the last entry that the follower has. That entry and all later ones are kept for
// the follower until RetentionTime has passed.
func (r *retained) has(follower raft.ServerID, last uint64) {
	r.note(follower, need{last: last, until: time.Now().Add(RetentionTime), confirmed: last})
}

// The method installs is called before a snapshot is sent to a follower. The parameter last is the
// index of the last entry in the snapshot. That entry and all later ones are kept for the follower
// until [retained.has] or [retained.lacks] is called.
func (r *retained) installs(follower raft.ServerID, last uint64) {
	r.note(follower, need{last: last, filling: true, confirmed: r.progress(follower).Match})
}

// The method lacks is called when a follower has not installed a snapshot, which raft sends again.
func (r *retained) lacks(follower raft.ServerID, last uint64) {
	r.note(follower, need{last: last, until: time.Now().Add(RetentionTime), filling: true, confirmed: r.progress(follower).Match})
}

func (r *retained) note(follower raft.ServerID, n need) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.needs[follower] = n
}

// heard is called when another replica has answered, whatever the message was.
func (r *retained) heard(replica raft.ServerID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.answered[replica] = time.Now()
}

// DeleteRange deletes entries at the end of the log, or at its beginning. At the beginning it keeps
// the entries that followers still need.
func (r *retained) DeleteRange(from, to uint64) error {
	last, err := r.LastIndex()
	if err != nil {
		return err
	}
	if to < last {
		if to = r.removable(to); to < from {
			return nil
		}
	}
	return r.stubLog.DeleteRange(from, to)
}

// StoreLogs adds entries to the log.
func (r *retained) StoreLogs(logs []*raft.Log) error {
	err := r.stubLog.StoreLogs(logs)
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.end = logs[len(logs)-1].Index; r.grown != nil {
		close(r.grown)
		r.grown = nil
	}
	return err
}

// awaitMore returns a channel that is closed when the log has an entry after this one.
func (r *retained) awaitMore(last uint64) <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.grown == nil {
		r.grown = make(chan struct{})
	}
	more := r.grown
	if r.end > last {
		close(r.grown)
		r.grown = nil
	}
	return more
}

// removable returns the index of the last entry that may be deleted. Its parameter is the index of
// the last entry that raft asks to delete. That entry always stays. It may be the last entry in the
// snapshot. In that case the first message to a follower that has installed the snapshot refers to
// that entry.
func (r *retained) removable(to uint64) uint64 {
	free := to - 1
	if r.space().Level != storage.SpaceOK {
		return free
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, n := range r.needs {
		inTouch := n.until.IsZero() || time.Now().Before(n.until)
		if inTouch && n.last <= free && to-n.last <= r.most.Load() {
			free = n.last - 1
		}
	}
	return free
}

// Progress is the leader's view of another replica.
type Progress struct {
	Match      uint64        // index of the last entry that the replica acknowledged; 0 if unknown
	Installing bool          // the replica is being sent a snapshot
	Contact    time.Duration // time since its last response; -1 if there was none
}

func (r *retained) progress(id raft.ServerID) Progress {
	r.mu.Lock()
	defer r.mu.Unlock()
	need := r.needs[id]
	p := Progress{Match: need.confirmed, Installing: need.filling, Contact: -1}
	if at, ok := r.answered[id]; ok {
		p.Contact = time.Since(at)
	}
	return p
}
