package group

import (
	"testing"
	"time"

	"phonond/cluster/internal/placement"
)

// A leader shows a new configuration immediately, but must not report it as settled before it is committed. If
// the leader fails first, its successor may need the replica that was being removed.
func TestStatusShowsMembershipChangeAsPendingUntilCommitted(t *testing.T) {
	runGroup(t, func(r *harness) {
		r.openAll()
		leader := r.leader()
		r.wait("the initial configuration to commit", func() bool { return leader.Status().Settled })
		r.net.Isolate(leader.name)
		changed := make(chan error, 1)
		go func() {
			changed <- leader.ChangeMembership(placement.Step{Action: placement.Remove, Name: r.follower().name})
		}()
		r.wait("the leader to adopt the new configuration", func() bool { return len(leader.Status().Replicas) == 2 })
		if s := leader.Status(); s.Settled || !s.Serving {
			t.Errorf("Settled = %v, Serving = %v; want false, true", s.Settled, s.Serving)
		}
		if err := <-changed; err == nil {
			t.Error("membership change succeeded on a partitioned leader")
		}
		r.net.HealAll()
		r.wait("the configuration to commit", func() bool { return r.leader().Status().Settled })
	}, "a", "b", "c")
}

// After a restart the commit index is 0, so the leader cannot tell from it that an old configuration is committed.
func TestVoterThatMissedItsPromotionCompletesQuorum(t *testing.T) {
	runGroup(t, func(r *harness) {
		r.openAll()
		a := r.leader()
		a.must("SET", "k", "1")
		r.awaitConvergence()
		r.net.Cut("a", "ly")
		must(t, a.ChangeMembership(placement.Step{Action: placement.Promote, Name: "lx"}))
		must(t, a.ChangeMembership(placement.Step{Action: placement.Promote, Name: "ly"}))
		for _, name := range []string{"a", "lx", "ly"} {
			r.crash(name)
		}
		r.net.HealAll()
		r.open("lx")
		r.open("ly")
		time.Sleep(time.Minute)
		if !r.running["lx"].IsLeader() {
			t.Error("two of three voters have been up for a minute, and none serves")
			r.open("a") // lets the first entry of the term complete, for which Close waits
		}
		if v := r.leader().must("GET", "k"); v.Str != "1" {
			t.Errorf("GET = %+v, want 1", v)
		}
	}, "a", "lx", "ly")
}
