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

// retentionLog is the log store that raft uses. When raft deletes old entries, this store keeps those
// that followers still need.
//
// After a snapshot raft keeps a fixed number of entries. If more entries than that are written
// while a follower installs the snapshot, the follower lacks entries that are deleted already. It
// would need the next snapshot, and so on for ever. So the leader keeps all entries that reachable
// followers still need. There are two exceptions: followers that are too far behind, and times when
// the disk is low.
type retentionLog struct {
	*stubLog
	space       func() storage.Space
	maxRetained atomic.Uint64 // how many entries may be kept for a follower, besides those that raft keeps

	mu          sync.Mutex
	end         uint64        // the index of the entry that was added last
	grown       chan struct{} // closed when entries are added, nil if nobody waits for that
	followers   map[raft.ServerID]followerState
	lastContact map[raft.ServerID]time.Time // when the other replicas have last answered
}

func newRetentionLog(logs raft.LogStore, space func() storage.Space) *retentionLog {
	return &retentionLog{
		stubLog: newStubLog(&logCache{LogStore: logs}), space: space,
		followers: map[raft.ServerID]followerState{}, lastContact: map[raft.ServerID]time.Time{},
	}
}

// followerState says which part of the log a follower needs.
type followerState struct {
	last  uint64    // the index of the last entry that the follower has: the next message refers to that entry
	until time.Time // the end of the time for which the log is kept; zero (no end) while the follower gets a snapshot
	// installing is true while the follower needs a snapshot that ends with last. Until it has installed that, it has only the
	// entries up to confirmed.
	installing bool
	match      uint64
}

// The method has is called after entries or a snapshot were sent to a follower. The parameter last
// is the index of the last entry that the follower has. That entry and all later ones are kept for
// the follower until RetentionTime has passed.
func (r *retentionLog) noteMatch(follower raft.ServerID, last uint64) {
	r.note(follower, followerState{last: last, until: time.Now().Add(RetentionTime), match: last})
}

// The method installs is called before a snapshot is sent to a follower. The parameter last is the
// index of the last entry in the snapshot. That entry and all later ones are kept for the follower
// until [retentionLog.noteMatch] or [retentionLog.noteSnapshotFailure] is called.
func (r *retentionLog) noteSnapshotStart(follower raft.ServerID, last uint64) {
	r.note(follower, followerState{last: last, installing: true, match: r.progress(follower).Match})
}

// The method lacks is called when a follower has not installed a snapshot, which raft sends again.
func (r *retentionLog) noteSnapshotFailure(follower raft.ServerID, last uint64) {
	r.note(follower, followerState{last: last, until: time.Now().Add(RetentionTime), installing: true, match: r.progress(follower).Match})
}

func (r *retentionLog) note(follower raft.ServerID, n followerState) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.followers[follower] = n
}

// noteContact is called when another replica has answered, whatever the message was.
func (r *retentionLog) noteContact(replica raft.ServerID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lastContact[replica] = time.Now()
}

// DeleteRange deletes entries at the end of the log, or at its beginning. At the beginning it keeps
// the entries that followers still need.
func (r *retentionLog) DeleteRange(from, to uint64) error {
	last, err := r.LastIndex()
	if err != nil {
		return err
	}
	if to < last {
		if to = r.compactionLimit(to); to < from {
			return nil
		}
	}
	return r.stubLog.DeleteRange(from, to)
}

// StoreLogs adds entries to the log.
func (r *retentionLog) StoreLogs(logs []*raft.Log) error {
	err := r.stubLog.StoreLogs(logs)
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.end = logs[len(logs)-1].Index; r.grown != nil {
		close(r.grown)
		r.grown = nil
	}
	return err
}

// appendedAfter returns a channel that is closed when the log has an entry after this one.
func (r *retentionLog) appendedAfter(last uint64) <-chan struct{} {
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

// compactionLimit returns the index of the last entry that may be deleted. Its parameter is the index of
// the last entry that raft asks to delete. That entry always stays. It may be the last entry in the
// snapshot. In that case the first message to a follower that has installed the snapshot refers to
// that entry.
func (r *retentionLog) compactionLimit(to uint64) uint64 {
	free := to - 1
	if r.space().Level != storage.SpaceOK {
		return free
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, n := range r.followers {
		reachable := n.until.IsZero() || time.Now().Before(n.until)
		if reachable && n.last <= free && to-n.last <= r.maxRetained.Load() {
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

func (r *retentionLog) progress(id raft.ServerID) Progress {
	r.mu.Lock()
	defer r.mu.Unlock()
	followerState := r.followers[id]
	p := Progress{Match: followerState.match, Installing: followerState.installing, Contact: -1}
	if at, ok := r.lastContact[id]; ok {
		p.Contact = time.Since(at)
	}
	return p
}
