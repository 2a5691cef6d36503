package group

import (
	"maps"
	"slices"
	"testing"
	"time"
)

// TestCommitTakesAsLongAsOneDisk: the leader and a follower write an entry at the same time.
func TestCommitTakesAsLongAsOneDisk(t *testing.T) {
	bubble(t, func(r *rig) {
		r.openAll()
		n := r.leader()
		n.must("SET", "k", "1")
		r.level()
		const each = 10 * time.Millisecond
		for _, d := range r.disks {
			d.brake(each)
		}
		for range 10 {
			began := time.Now()
			n.must("INCR", "k")
			if took := time.Since(began); took < each || took > each*3/2 {
				t.Errorf("a commit took %v, a write to a disk %v", took, each)
			}
			r.level()
		}
	}, "n1", "n2", "n3")
}

// strand proposes an increment of k while the leader's disk hangs, and returns when the followers
// have the entry.
func (n *replica) strand(followers ...*replica) (before uint64, outcome <-chan result) {
	n.rig.t.Helper()
	before = n.raft.LastIndex()
	n.rig.disks[n.name].stall()
	outcome = n.submit(n.request(call("INCR", "k")))
	n.rig.wait("the followers have the entry", func() bool {
		return !slices.ContainsFunc(followers, func(f *replica) bool { return f.raft.LastIndex() == before })
	})
	return before, outcome
}

// TestFollowersGetEntriesWhileTheLeaderWritesThem: and no replica applies an entry before the
// leader has written it.
func TestFollowersGetEntriesWhileTheLeaderWritesThem(t *testing.T) {
	bubble(t, func(r *rig) {
		r.openAll()
		n := r.leader()
		n.must("SET", "k", "1")
		r.level()
		before, outcome := n.strand(slices.Collect(maps.Values(r.running))...)
		time.Sleep(time.Second)
		for _, m := range r.running {
			if index, _ := m.Digest(); index > before {
				t.Errorf("%s has applied what is not on the leader's disk", m.name)
			}
		}
		select {
		case out := <-outcome:
			t.Errorf("the request was answered before the leader had written it: %+v", out)
		default:
		}
		r.disks[n.name].repair()
		if out := <-outcome; out.err != nil || out.replies[0].Int != 2 {
			t.Errorf("the outcome is %+v", out)
		}
		r.level()
	}, "n1", "n2", "n3")
}

// TestLeaderForgetsWhatItDidNotWrite: a leader crashes with an entry that only one follower has on
// its disk. The other two replicas continue without the entry, so that follower must not have
// applied it.
func TestLeaderForgetsWhatItDidNotWrite(t *testing.T) {
	bubble(t, func(r *rig) {
		r.openAll()
		n := r.leader()
		n.must("SET", "k", "1")
		r.level()
		has, away := r.follower(), (*replica)(nil)
		for _, m := range r.running {
			if m != n && m != has {
				away = m
			}
		}
		r.net.Isolate(away.name)
		_, outcome := n.strand(has)
		time.Sleep(200 * time.Millisecond) // time for the follower to learn that the entry is committed

		r.net.Crash(n.name)
		r.disks[n.name].breakDown()
		r.crash(n.name)
		if out := <-outcome; out.err == nil {
			t.Errorf("the leader answered %+v", out)
		}
		r.disks[n.name].repair()
		r.net.HealAll()
		r.net.Isolate(has.name)
		r.open(n.name)
		r.leader().must("SET", "other", "2")
		r.net.HealAll()
		r.level()
		if v := r.leader().must("GET", "k"); v.Str != "1" {
			t.Errorf("the count is %s, though the majority never had the entry", v.Str)
		}
	}, "n1", "n2", "n3")
}
