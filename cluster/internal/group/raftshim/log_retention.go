package raftshim

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/status"
)

// RetentionTime is how long the log is retained for an unresponsive follower.
const RetentionTime = 2 * time.Minute

// retentionLog is the log store that raft uses. It holds back compaction of entries that followers still need.
//
// Raft keeps a fixed number of entries after a snapshot. If more are written while a follower installs the
// snapshot, the follower needs another one, and so on forever. The leader therefore retains everything that a
// reachable follower needs, unless the follower is too far behind or the disk is low on space.
type retentionLog struct {
	*stubLog
	space       func() status.Space
	maxRetained atomic.Uint64 // limit on the entries retained for a follower, in addition to raft's trailing entries

	mu          sync.Mutex
	end         uint64        // index of the last appended entry
	lastCommand raft.Log      // the last appended command
	appended    chan struct{} // closed on the next append; nil if no goroutine is waiting for one
	followers   map[raft.ServerID]followerState
	lastContact map[raft.ServerID]time.Time // time of each replica's last response
}

func newRetentionLog(logs raft.LogStore, space func() status.Space) *retentionLog {
	return &retentionLog{
		stubLog:     newStubLog(&logCache{LogStore: logs}),
		space:       space,
		followers:   map[raft.ServerID]followerState{},
		lastContact: map[raft.ServerID]time.Time{},
	}
}

// followerState records which part of the log a follower needs.
type followerState struct {
	last  uint64    // index of the follower's last entry, which the next AppendEntries refers to
	until time.Time // when retention ends; zero (never) while a snapshot is being sent
	// installing is true while the follower needs a snapshot that ends at index last. Until it has installed
	// that snapshot, its log ends at index match.
	installing bool
	match      uint64
	matchTerm  uint64 // the term of the leader whose log the follower matched; 0 while it needs a snapshot
}

// noteMatch records that a follower has the log of the given term's leader up to last. That entry and all later ones
// are retained for [RetentionTime].
func (r *retentionLog) noteMatch(follower raft.ServerID, term, last uint64) {
	r.note(follower, followerState{last: last, until: time.Now().Add(RetentionTime), match: last, matchTerm: term})
}

// noteSnapshotStart records that a snapshot ending at last is about to be sent. That entry and all later ones
// are retained until noteMatch or noteSnapshotFailure is called.
func (r *retentionLog) noteSnapshotStart(follower raft.ServerID, last uint64) {
	r.note(follower, followerState{last: last, installing: true, match: r.progress(follower).Match})
}

// noteSnapshotFailure records that a follower did not install a snapshot. Raft will send it again.
func (r *retentionLog) noteSnapshotFailure(follower raft.ServerID, last uint64) {
	r.note(follower, followerState{
		last:       last,
		until:      time.Now().Add(RetentionTime),
		installing: true,
		match:      r.progress(follower).Match,
	})
}

func (r *retentionLog) note(follower raft.ServerID, n followerState) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.followers[follower] = n
}

// noteContact records a response of any kind from another replica.
func (r *retentionLog) noteContact(replica raft.ServerID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lastContact[replica] = time.Now()
}

// DeleteRange removes a prefix or a suffix of the log. In a prefix, it spares the entries that followers still
// need.
func (r *retentionLog) DeleteRange(from, to uint64) error {
	last, err := r.LastIndex()
	if err != nil {
		return err
	}
	if to < last { // a prefix, so this is a compaction
		to = r.compactionLimit(to)
		if to < from {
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
	for _, l := range logs {
		if err == nil && l.Type == raft.LogCommand {
			r.lastCommand = *l
		}
	}
	r.end = logs[len(logs)-1].Index
	if r.appended != nil {
		close(r.appended)
		r.appended = nil
	}
	return err
}

// appendedAfter returns a channel that is closed once the log extends beyond last.
func (r *retentionLog) appendedAfter(last uint64) <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.appended == nil {
		r.appended = make(chan struct{})
	}
	more := r.appended
	if r.end > last {
		close(r.appended)
		r.appended = nil
	}
	return more
}

// indexOf implements [Raft.IndexOf]. Raft stores the proposed slice without copying it, so the address of the first
// byte identifies a command, even among others with the same content.
func (r *retentionLog) indexOf(command []byte) (index uint64, appended <-chan struct{}) {
	r.mu.Lock()
	last, end := r.lastCommand, r.end
	r.mu.Unlock()
	if len(last.Data) > 0 && &last.Data[0] == &command[0] {
		return last.Index, nil
	}
	return 0, r.appendedAfter(end)
}

// compactionLimit returns the last index that may be deleted when raft asks to compact up to the given index.
// The entry at that index is always kept: it may be the snapshot's last entry, which the first AppendEntries
// after an installation refers to.
func (r *retentionLog) compactionLimit(to uint64) uint64 {
	free := to - 1
	if r.space().Level != status.SpaceOK {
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
	MatchTerm  uint64        // the term in which it did so; a later leader may have overwritten that entry
	Installing bool          // the replica is being sent a snapshot
	Contact    time.Duration // time since its last response; -1 if there was none
}

func (r *retentionLog) progress(id raft.ServerID) Progress {
	r.mu.Lock()
	defer r.mu.Unlock()
	state := r.followers[id]
	p := Progress{Match: state.match, MatchTerm: state.matchTerm, Installing: state.installing, Contact: -1}
	if at, ok := r.lastContact[id]; ok {
		p.Contact = time.Since(at)
	}
	return p
}
