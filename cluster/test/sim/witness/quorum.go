package witness

import (
	"fmt"
	"time"

	"phonond/cluster/internal/group/groupapi"
)

// confirmation is what a voter's responses to a leader's heartbeats prove.
type confirmation struct {
	term uint64
	// until is the latest time at which the voter had certainly not voted in a later term: when the last answered
	// heartbeat was sent, or with a lease grant, one grant later. The grant may have begun as soon as it was requested.
	until time.Duration
}

// Observe returns peers that report each response to a heartbeat to the witness.
func (r *Replica) Observe(peers groupapi.Peers) groupapi.Peers {
	return observedPeers{Peers: peers, replica: r}
}

type observedPeers struct {
	groupapi.Peers
	replica *Replica
}

func (p observedPeers) Heartbeat(voter string, lease bool, done func(groupapi.HeartbeatResponse, error)) {
	sent := p.replica.Now()
	p.Peers.Heartbeat(voter, lease, func(response groupapi.HeartbeatResponse, err error) {
		if err == nil {
			p.replica.confirm(voter, confirmation{term: response.Term, until: sent + response.LeaseGrant})
		}
		done(response, err)
	})
}

func (r *Replica) confirm(voter string, c confirmation) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if old := r.heard[voter]; c.term > old.term || c.term == old.term && c.until > old.until {
		r.heard[voter] = c
	}
}

// staleness says why the replica's state may be older than the given time, or returns "".
func (r *Replica) staleness(since time.Duration) string {
	switch s := r.latest; {
	case s != nil && s.until != 0 && s.until < since:
		return fmt.Sprintf("stale read: replica %s answered from %v, which was outdated at %v", r.name, s, s.until)
	case !r.confirmedSince(since): // the replica would have answered alike if it had been deposed
		return fmt.Sprintf("possibly stale read: replica %s answered without a lease or a quorum's confirmation since %v", r.name, since)
	}
	return ""
}

// confirmedSince reports whether a leader has had a quorum at some time since the given one, as far as it can know.
func (r *Replica) confirmedSince(since time.Duration) bool {
	return r.appliedAt >= since || r.latest == nil || r.isQuorum(func(voter string) bool {
		c := r.heard[voter]
		return voter == r.name || c.term > r.latest.Term() || c.term == r.latest.Term() && c.until >= since
	})
}
