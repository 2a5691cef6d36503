package group

import (
	"testing"

	"phonond/cluster/placement"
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
