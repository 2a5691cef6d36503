package raftshim_test

import (
	"flag"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group/grouptest"
	"phonond/cluster/internal/group/raftshim"
)

var trials = flag.Int("trials", 8, "trials of the tests that depend on goroutine scheduling")

// The old leader has a backlog for the learner when both are partitioned. Its log is overwritten before its link to
// the learner heals, so that its replication goroutine goes on with the entries of the next leader.
func TestDeposedLeaderCannotCorruptLearnerLog(t *testing.T) {
	defer func() { raftshim.SkipTermCheck = false }()
	for _, raftshim.SkipTermCheck = range []bool{false, true} {
		t.Run(fmt.Sprint("unchecked sender ", raftshim.SkipTermCheck), func(t *testing.T) {
			for trial := range *trials {
				grouptest.Run(t, func(r *grouptest.Harness) { deposeLeaderWithBacklog(r, 120+trial%30) }, "a", "b", "c", "l")
			}
		})
	}
}

func deposeLeaderWithBacklog(r *grouptest.Harness, writesBeforePartition int) {
	r.OpenAll()
	old := r.Leader()
	old.Must("SET", "k", "0")
	voters := slices.DeleteFunc([]string{"a", "b", "c"}, func(name string) bool { return name == old.Node })
	for _, name := range voters {
		r.Net.Latency(old.Node, name, 60*time.Millisecond)
	}
	r.Net.Latency(old.Node, "l", 70*time.Millisecond)
	r.Disks["l"].SetLatency(time.Millisecond) // so that pipelined messages queue up, and are merged
	time.Sleep(3 * time.Second)
	for i := range 150 {
		if i == writesBeforePartition {
			r.Net.Isolate(old.Node)
			r.Net.Isolate("l")
		}
		old.Propose(old.Request(grouptest.Call("INCR", "k")))
		time.Sleep(3 * time.Millisecond)
	}
	next := r.Leader(old.Node)
	for range 60 {
		next.Must("SET", "k", "new")
	}
	for _, name := range voters {
		r.Net.Heal(old.Node, name)
	}
	r.Wait("the old leader's log to be overwritten", func() bool { return old.Status().Commit == next.Status().Commit })
	r.Net.Heal(old.Node, "l")
	r.Net.CutOneWay(old.Node, "l") // the directions of a TCP connection resume at different times
	time.Sleep(100 * time.Millisecond)
	r.Net.Heal(old.Node, "l")
	time.Sleep(200 * time.Millisecond)
	r.Net.HealAll()

	learner := r.Running["l"]
	r.Wait("the learner to catch up", func() bool { return learner.Status().Commit >= next.Status().Commit })
	for index := uint64(1); index <= learner.Status().Commit; index++ {
		var got, want raft.Log
		grouptest.Must(r.T, learner.Config.Storage.Logs.GetLog(index, &got))
		grouptest.Must(r.T, next.Config.Storage.Logs.GetLog(index, &want))
		if got.Term != want.Term {
			r.T.Fatalf("entry %d has term %d on the learner, and term %d on the leader", index, got.Term, want.Term)
		}
	}
}
