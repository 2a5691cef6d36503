package raftshim

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// Raft sends an idle follower two kinds of empty AppendEntries: a heartbeat five to ten times per election timeout, and
// a commit notice every 50 to 100 ms, even if the commit index is unchanged. This file omits the notices that tell
// nothing, and spaces the heartbeats to non-voters. It never makes up a response, so every contact that raft counts has
// taken place. Followers need no change, whatever their release.

const (
	// maxSilence caps [idleFollowers.silence], so that followers with the default election timeout keep a leader that
	// has a longer one, as while that setting is changed node by node.
	maxSilence = 300 * time.Millisecond
	// noticeRefresh is how often an unchanged commit notice is repeated. That reveals a pipeline whose connection has
	// failed silently, and renews the follower's [RetentionTime].
	noticeRefresh = 2 * time.Second
)

// idleFollowers tracks the exchanges with each follower outside its pipeline, most of which are heartbeats.
type idleFollowers struct {
	// silence is how long a voter may go without a message that it then accepts. If it is not positive, every message
	// is sent.
	silence time.Duration

	mu   sync.Mutex
	byID map[raft.ServerID]exchanges
}

type exchanges struct {
	accepted time.Time // when the last request that the follower accepted was sent
	failed   time.Time // when a request last failed or was rejected
}

// newIdleFollowers derives the silence from the leader's lease, after which a leader without responses steps down. Once
// the silence has passed, raft may take up to twice its CommitTimeout to offer the next commit notice. A fifth of the
// lease is then left for the response. Followers do not time out either, because no election timeout is shorter than
// that lease.
func newIdleFollowers(conf *raft.Config) *idleFollowers {
	return &idleFollowers{
		silence: min(conf.LeaderLeaseTimeout*4/5-2*conf.CommitTimeout, maxSilence),
		byID:    map[raft.ServerID]exchanges{},
	}
}

// note records the outcome of a request.
func (f *idleFollowers) note(id raft.ServerID, sent time.Time, accepted bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	e := f.byID[id]
	if accepted {
		e.accepted = sent
	} else {
		e.failed = time.Now()
	}
	f.byID[id] = e
}

func (f *idleFollowers) last(id raft.ServerID) exchanges {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.byID[id]
}

// spaceHeartbeat delays a heartbeat to a non-voter until the silence has passed since the last one. A non-voter neither
// campaigns nor counts toward the leader's lease, so it only needs a message within its election timeout, to keep
// knowing its leader. Retries after a failure are not delayed.
func (t transport) spaceHeartbeat(id raft.ServerID) {
	last := t.idle.last(id)
	wait := t.idle.silence - time.Since(last.accepted)
	healthy := last.accepted.After(last.failed)
	if wait > 0 && healthy && !isVoter(t.members(), id) {
		t.pause(wait)
	}
}

// notice describes a request that a follower has accepted in a pipeline.
type notice struct {
	last, commit uint64 // the index of the follower's last entry, and the commit index that it was sent
	sent         time.Time
}

// redundant reports whether a commit notice would tell neither side anything. The pipeline must be empty.
//
//   - The follower has accepted the same notice on this connection. It forgets the commit index, or loses its log, only
//     if it restarts, which ends the connection.
//   - No request has failed since. If the follower's machine has restarted without closing the connection, a heartbeat
//     fails. If the follower is in a later term, it rejects one; raft ignores that, and steps down only when a notice is
//     rejected.
//   - The follower has recently accepted a message. Otherwise the heartbeats are late, because of a long round trip or
//     a lost packet, and notices keep the leader's lease and the follower's election timer from running out.
func (p *pipeline) redundant(args *raft.AppendEntriesRequest) bool {
	p.mu.Lock()
	known := p.notice
	p.mu.Unlock()
	last := p.idle.last(p.to)
	silence := p.idle.silence

	unchanged := known.last == args.PrevLogEntry && known.commit == args.LeaderCommitIndex
	failedSince := !known.sent.After(last.failed)
	if !unchanged || failedSince || time.Since(known.sent) >= noticeRefresh {
		return false
	}
	if !isVoter(p.members(), p.to) {
		silence += silence / 3 // its heartbeat is sent only when the silence ends
	}
	return min(time.Since(known.sent), time.Since(last.accepted)) < silence
}
