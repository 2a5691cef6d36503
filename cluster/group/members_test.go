package group

import (
	"testing"

	"github.com/hashicorp/raft"

	"phonond/cluster/placement"
)

// TestMembersAreSettled: a leader shows new members at once, but must not pass them off as final before a majority has
// stored them. If it fails before that, the next leader may need the replica that was to be removed.
func TestMembersAreSettled(t *testing.T) {
	bubble(t, func(r *rig) {
		r.openAll()
		leader := r.leader()
		r.wait("the first members are final", func() bool { return leader.Status().Settled })
		r.net.Isolate(leader.name)
		changed := make(chan error, 1)
		go func() { changed <- leader.Change(placement.Step{Do: placement.Remove, Name: r.follower().name}) }()
		r.wait("the leader has new members", func() bool { return len(leader.Status().Replicas) == 2 })
		if s := leader.Status(); s.Settled || !s.Serving {
			t.Errorf("settled: %v, serving: %v", s.Settled, s.Serving)
		}
		if err := <-changed; err == nil {
			t.Error("a leader that is cut off has changed the members")
		}
		r.net.HealAll()
		r.wait("the members are final again", func() bool { return r.leader().Status().Settled })
	}, "a", "b", "c")
}

// TestVoteIsTakenWhenCommitted: a replica must not be the only one that has the entry which takes its vote.
func TestVoteIsTakenWhenCommitted(t *testing.T) {
	stopped := make(chan struct{})
	close(stopped) // so that nothing waits
	trans := transport{stopped: stopped}
	members := func(suffrage raft.ServerSuffrage) []byte {
		return raft.EncodeConfiguration(raft.Configuration{Servers: []raft.Server{{ID: "a", Address: "a"}, {ID: "b", Address: "b", Suffrage: suffrage}}})
	}
	for _, c := range []struct {
		to        raft.ServerID
		suffrage  raft.ServerSuffrage
		committed uint64
		sent      int
	}{
		{"b", raft.Nonvoter, 6, 1}, {"c", raft.Voter, 6, 1}, {"b", raft.Nonvoter, 7, 3}, {"b", raft.Voter, 6, 3}, {"a", raft.Nonvoter, 6, 3},
	} {
		args := &raft.AppendEntriesRequest{LeaderCommitIndex: c.committed, Entries: []*raft.Log{
			{Index: 6, Type: raft.LogCommand}, {Index: 7, Type: raft.LogConfiguration, Data: members(c.suffrage)}, {Index: 8, Type: raft.LogCommand},
		}}
		if trans.withhold(c.to, args); len(args.Entries) != c.sent {
			t.Errorf("%+v: %d entries are sent", c, len(args.Entries))
		}
	}
}
