package group

import (
	"flag"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group/raftshim"
)

var trials = flag.Int("trials", 8, "trials of the tests that depend on goroutine scheduling")

// The old leader has a backlog for the learner when both are partitioned. Its log is overwritten before its link to
// the learner heals, so that its replication goroutine goes on with the entries of the next leader.
func TestDeposedLeaderCannotCorruptLearnerLog(t *testing.T) {
	defer func() { raftshim.SkipTermCheck = false }()
	for _, raftshim.SkipTermCheck = range []bool{false, true} {
		t.Run(fmt.Sprint("old sender ", raftshim.SkipTermCheck), func(t *testing.T) {
			for trial := range *trials {
				runGroup(t, func(r *harness) { deposeLeaderWithBacklog(r, 120+trial%30) }, "a", "b", "c", "l")
			}
		})
	}
}

func deposeLeaderWithBacklog(r *harness, writesBeforePartition int) {
	r.openAll()
	old := r.leader()
	old.must("SET", "k", "0")
	voters := slices.DeleteFunc([]string{"a", "b", "c"}, func(name string) bool { return name == old.name })
	for _, name := range voters {
		r.net.Latency(old.name, name, 60*time.Millisecond)
	}
	r.net.Latency(old.name, "l", 70*time.Millisecond)
	r.disks["l"].setLatency(time.Millisecond) // so that pipelined messages queue up, and are merged
	time.Sleep(3 * time.Second)
	for i := range 150 {
		if i == writesBeforePartition {
			r.net.Isolate(old.name)
			r.net.Isolate("l")
		}
		old.submit(old.request(call("INCR", "k")))
		time.Sleep(3 * time.Millisecond)
	}
	next := r.leader(old.name)
	for range 60 {
		next.must("SET", "k", "new")
	}
	for _, name := range voters {
		r.net.Heal(old.name, name)
	}
	r.wait("the old leader's log to be overwritten", func() bool { return old.raft.CommitIndex() == next.raft.CommitIndex() })
	r.net.Heal(old.name, "l")
	r.net.CutOneWay(old.name, "l") // the directions of a TCP connection resume at different times
	time.Sleep(100 * time.Millisecond)
	r.net.Heal(old.name, "l")
	time.Sleep(200 * time.Millisecond)
	r.net.HealAll()

	learner := r.running["l"]
	r.wait("the learner to catch up", func() bool { return learner.raft.CommitIndex() >= next.raft.CommitIndex() })
	for index := uint64(1); index <= learner.raft.CommitIndex(); index++ {
		var got, want raft.Log
		must(r.t, learner.raft.GetLog(index, &got))
		must(r.t, next.raft.GetLog(index, &want))
		if got.Term != want.Term {
			r.t.Fatalf("entry %d has term %d on the learner, and term %d on the leader", index, got.Term, want.Term)
		}
	}
}
