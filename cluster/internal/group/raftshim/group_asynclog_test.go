package raftshim_test

import (
	"maps"
	"slices"
	"testing"
	"time"

	"phonond/cluster/internal/group/grouptest"
)

// The leader and a follower write an entry concurrently.
func TestCommitWaitsForOneDiskWriteNotTwo(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		r.OpenAll()
		n := r.Leader()
		n.Must("SET", "k", "1")
		r.AwaitConvergence()
		const each = 10 * time.Millisecond
		for _, d := range r.Disks {
			d.SetLatency(each)
		}
		for range 10 {
			began := time.Now()
			n.Must("INCR", "k")
			if took := time.Since(began); took < each || took > each*3/2 {
				t.Errorf("commit took %v, want about one disk write of %v", took, each)
			}
			r.AwaitConvergence()
		}
	}, "n1", "n2", "n3")
}

// stallLeaderWrite proposes INCR k while the leader's disk hangs, and returns once the followers have the
// entry.
func stallLeaderWrite(n *grouptest.Replica, followers ...*grouptest.Replica) (before uint64, outcome <-chan grouptest.Result) {
	n.Harness.T.Helper()
	before = n.Status().LastLog
	n.Harness.Disks[n.Node].Stall()
	outcome = n.Propose(n.Request(grouptest.Call("INCR", "k")))
	n.Harness.Wait("the followers to have the entry", func() bool {
		return !slices.ContainsFunc(followers, func(f *grouptest.Replica) bool { return f.Status().LastLog == before })
	})
	return before, outcome
}

// Followers receive an entry during the leader's write, but no replica applies it before that write completes.
func TestEntryIsReplicatedButNotAppliedDuringLeaderWrite(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		r.OpenAll()
		n := r.Leader()
		n.Must("SET", "k", "1")
		r.AwaitConvergence()
		before, outcome := stallLeaderWrite(n, slices.Collect(maps.Values(r.Running))...)
		time.Sleep(time.Second)
		for _, m := range r.Running {
			if index, _ := m.Digest(); index > before {
				t.Errorf("%s applied an entry that is not on the leader's disk", m.Node)
			}
		}
		select {
		case out := <-outcome:
			t.Errorf("request completed before the leader's write: %+v", out)
		default:
		}
		r.Disks[n.Node].Repair()
		if out := <-outcome; out.Err != nil || out.Replies[0].Int != 2 {
			t.Errorf("INCR k = %+v, want 2", out)
		}
		r.AwaitConvergence()
	}, "n1", "n2", "n3")
}

// The leader crashes with an entry that is on only one follower's disk. The other two replicas continue without
// the entry, so that follower must not have applied it.
func TestEntryNotOnLeaderDiskIsLostSafelyInCrash(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		r.OpenAll()
		n := r.Leader()
		n.Must("SET", "k", "1")
		r.AwaitConvergence()
		has, away := r.Follower(), (*grouptest.Replica)(nil)
		for _, m := range r.Running {
			if m != n && m != has {
				away = m
			}
		}
		r.Net.Isolate(away.Node)
		_, outcome := stallLeaderWrite(n, has)
		time.Sleep(200 * time.Millisecond) // give the follower time to learn a new commit index, if the leader sent one

		r.Net.Crash(n.Node)
		r.Disks[n.Node].FailWrites()
		r.Crash(n.Node)
		if out := <-outcome; out.Err == nil {
			t.Errorf("crashed leader acknowledged the write: %+v", out)
		}
		r.Disks[n.Node].Repair()
		r.Net.HealAll()
		r.Net.Isolate(has.Node)
		r.Open(n.Node)
		r.Leader().Must("SET", "other", "2")
		r.Net.HealAll()
		r.AwaitConvergence()
		if v := r.Leader().Must("GET", "k"); v.Str != "1" {
			t.Errorf("GET k = %s, want 1: the increment never reached a quorum", v.Str)
		}
	}, "n1", "n2", "n3")
}
