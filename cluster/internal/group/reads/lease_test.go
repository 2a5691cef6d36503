package reads_test

import (
	"testing"
	"time"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/grouptest"
)

// No new leader is elected before the lease grants to the old one expire, even if the voters restart. The
// grants are longer than in production, so that they outlast the election timeout.
func TestNoLeaderIsElectedBeforeOldLeadersLeaseExpires(t *testing.T) {
	const lease = 10 * time.Second
	for name, restart := range map[string]bool{"running voters": false, "restarted voters": true} {
		t.Run(name, func(t *testing.T) {
			grouptest.Run(t, func(r *grouptest.Harness) {
				r.Heartbeats = true
				r.Configure = func(c *group.Config) { c.Timing.LeaseGrant = lease }
				r.OpenAll()
				lead := r.Leader()
				time.Sleep(lease) // the leader renews its lease several times
				died := time.Now()
				r.Crash(lead.Node)
				if restart {
					r.Configure = func(c *group.Config) { c.Timing.LeaseGrant, c.Timing.PriorLeaseGrant = lease, lease }
					for name := range r.Running {
						r.Crash(name)
						r.Open(name)
					}
				}
				r.Leader(lead.Node)
				if took := time.Since(died); took < lease*2/3 {
					t.Errorf("new leader was elected after %v, despite lease grants of %v", took, lease)
				}
			}, "a", "b", "c")
		})
	}
}
