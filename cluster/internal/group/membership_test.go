package group_test

import (
	"testing"
	"time"

	"phonond/cluster/internal/group/grouptest"
	"phonond/cluster/internal/placement"
)

// A leader shows a new configuration immediately, but must not report it as settled before it is committed. If
// the leader fails first, its successor may need the replica that was being removed. And no vote changes before its
// announcement has committed.
func TestStatusShowsMembershipChangeAsPendingUntilCommitted(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		r.OpenAll()
		leader := r.Leader()
		r.Wait("the initial configuration to commit", func() bool { return leader.Status().Settled })
		r.Net.Isolate(leader.Node)
		changed := make(chan error, 1)
		go func() {
			changed <- leader.ChangeMembership(placement.Step{Action: placement.Remove, Name: r.Follower().Node})
		}()
		r.Wait("the leader to adopt the new configuration", func() bool {
			_, changing := leader.Electorate()
			return len(changing) == 1
		})
		if s := leader.Status(); s.Settled || !s.Serving {
			t.Errorf("Settled = %v, Serving = %v; want false, true", s.Settled, s.Serving)
		}
		if err := <-changed; err == nil || len(leader.Status().Voters) != 3 {
			t.Error("a partitioned leader has changed the voters")
		}
		r.Net.HealAll()
		r.Wait("the configuration to commit", func() bool { return r.Leader().Status().Settled })
	}, "a", "b", "c")
}

// After a restart the commit index is 0, so the leader cannot tell from it that an old configuration is committed.
func TestVoterThatMissedItsPromotionCompletesQuorum(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		r.OpenAll()
		a := r.Leader()
		a.Must("SET", "k", "1")
		r.AwaitConvergence()
		r.Net.Cut("a", "ly")
		grouptest.Must(t, a.ChangeMembership(placement.Step{Action: placement.Promote, Name: "lx"}))
		grouptest.Must(t, a.ChangeMembership(placement.Step{Action: placement.Promote, Name: "ly"}))
		for _, name := range []string{"a", "lx", "ly"} {
			r.Crash(name)
		}
		r.Net.HealAll()
		r.Open("lx")
		r.Open("ly")
		time.Sleep(time.Minute)
		if !r.Running["lx"].IsLeader() {
			t.Error("two of three voters have been up for a minute, and none serves")
			r.Open("a") // lets the first entry of the term complete, for which Close waits
		}
		if v := r.Leader().Must("GET", "k"); v.Str != "1" {
			t.Errorf("GET = %+v, want 1", v)
		}
	}, "a", "lx", "ly")
}
