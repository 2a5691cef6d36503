package group

import (
	"maps"
	"slices"
	"testing"
	"time"
)

// The leader and a follower write an entry concurrently.
func TestCommitWaitsForOneDiskWriteNotTwo(t *testing.T) {
	runGroup(t, func(r *harness) {
		r.openAll()
		n := r.leader()
		n.must("SET", "k", "1")
		r.awaitConvergence()
		const each = 10 * time.Millisecond
		for _, d := range r.disks {
			d.setLatency(each)
		}
		for range 10 {
			began := time.Now()
			n.must("INCR", "k")
			if took := time.Since(began); took < each || took > each*3/2 {
				t.Errorf("commit took %v, want about one disk write of %v", took, each)
			}
			r.awaitConvergence()
		}
	}, "n1", "n2", "n3")
}

// stallLeaderWrite proposes INCR k while the leader's disk hangs, and returns once the followers have the
// entry.
func (n *replica) stallLeaderWrite(followers ...*replica) (before uint64, outcome <-chan result) {
	n.harness.t.Helper()
	before = n.raft.LastIndex()
	n.harness.disks[n.name].stall()
	outcome = n.submit(n.request(call("INCR", "k")))
	n.harness.wait("the followers to have the entry", func() bool {
		return !slices.ContainsFunc(followers, func(f *replica) bool { return f.raft.LastIndex() == before })
	})
	return before, outcome
}

// Followers receive an entry during the leader's write, but no replica applies it before that write completes.
func TestEntryIsReplicatedButNotAppliedDuringLeaderWrite(t *testing.T) {
	runGroup(t, func(r *harness) {
		r.openAll()
		n := r.leader()
		n.must("SET", "k", "1")
		r.awaitConvergence()
		before, outcome := n.stallLeaderWrite(slices.Collect(maps.Values(r.running))...)
		time.Sleep(time.Second)
		for _, m := range r.running {
			if index, _ := m.Digest(); index > before {
				t.Errorf("%s applied an entry that is not on the leader's disk", m.name)
			}
		}
		select {
		case out := <-outcome:
			t.Errorf("request completed before the leader's write: %+v", out)
		default:
		}
		r.disks[n.name].repair()
		if out := <-outcome; out.err != nil || out.replies[0].Int != 2 {
			t.Errorf("INCR k = %+v, want 2", out)
		}
		r.awaitConvergence()
	}, "n1", "n2", "n3")
}

// The leader crashes with an entry that is on only one follower's disk. The other two replicas continue without
// the entry, so that follower must not have applied it.
func TestEntryNotOnLeaderDiskIsLostSafelyInCrash(t *testing.T) {
	runGroup(t, func(r *harness) {
		r.openAll()
		n := r.leader()
		n.must("SET", "k", "1")
		r.awaitConvergence()
		has, away := r.follower(), (*replica)(nil)
		for _, m := range r.running {
			if m != n && m != has {
				away = m
			}
		}
		r.net.Isolate(away.name)
		_, outcome := n.stallLeaderWrite(has)
		time.Sleep(200 * time.Millisecond) // give the follower time to learn a new commit index, if the leader sent one

		r.net.Crash(n.name)
		r.disks[n.name].failWrites()
		r.crash(n.name)
		if out := <-outcome; out.err == nil {
			t.Errorf("crashed leader acknowledged the write: %+v", out)
		}
		r.disks[n.name].repair()
		r.net.HealAll()
		r.net.Isolate(has.name)
		r.open(n.name)
		r.leader().must("SET", "other", "2")
		r.net.HealAll()
		r.awaitConvergence()
		if v := r.leader().must("GET", "k"); v.Str != "1" {
			t.Errorf("GET k = %s, want 1: the increment never reached a quorum", v.Str)
		}
	}, "n1", "n2", "n3")
}
