package raftshim

import (
	"strings"
	"time"

	"github.com/hashicorp/raft"
)

// Raft uses a configuration as soon as it has appended it, so a leader that is cut off just then may have a quorum of
// which the other replicas know nothing. Each change of a vote is therefore announced by a mark on the member, in a
// configuration that commits first. The mark stays until a later configuration shows that the change has committed. So
// every quorum that may be in use follows from the last configuration in the most recent log (ADR 66).
//
// The mark is a suffix of the member's address, which nothing else uses. Logs and snapshots thus store it.
const changingMark = " changing"

// changeTimeout is how long a change of the configuration may wait for the previous one.
const changeTimeout = 10 * time.Second

// AddLearner adds a replica without a vote, and waits for that to commit.
func (r *Raft) AddLearner(name string) error { return r.setAddress(name, name).Error() }

// Remove removes a learner, and waits for that to commit.
func (r *Raft) Remove(name string) error {
	return r.RemoveServer(raft.ServerID(name), 0, changeTimeout).Error()
}

// SetVote promotes or demotes a member, and waits for that to commit. It calls announced just before the change.
func (r *Raft) SetVote(name string, votes bool, announced func()) error {
	mark := r.setAddress(name, name+changingMark)
	if err := mark.Error(); err != nil {
		return err
	}
	announced()
	// The index makes the change fail if another leader has cleared the mark meanwhile.
	id := raft.ServerID(name)
	if votes {
		return r.AddVoter(id, raft.ServerAddress(name+changingMark), mark.Index(), changeTimeout).Error()
	}
	return r.DemoteVoter(id, mark.Index(), changeTimeout).Error()
}

// ClearMarks ends all announcements, and waits for that to commit.
func (r *Raft) ClearMarks() error {
	for _, name := range Changing(r.Servers()) {
		if err := r.setAddress(name, name).Error(); err != nil {
			return err
		}
	}
	return nil
}

// Changing returns the members whose vote may be about to change, or may have changed without a commit.
func Changing(servers []raft.Server) (names []string) {
	for _, s := range servers {
		if strings.HasSuffix(string(s.Address), changingMark) {
			names = append(names, string(s.ID))
		}
	}
	return names
}

// setAddress adds a learner, or changes only the address of a member. Despite its name, the library's call leaves a
// voter its vote.
func (r *Raft) setAddress(name, address string) raft.IndexFuture {
	return r.AddNonvoter(raft.ServerID(name), raft.ServerAddress(address), 0, changeTimeout)
}
