package group

import (
	"testing"
	"time"
)

// No new leader is elected before the lease grants to the old one expire, even if the voters restart. The
// grants are longer than in production, so that they outlast the election timeout.
func TestNoLeaderIsElectedBeforeOldLeadersLeaseExpires(t *testing.T) {
	const lease = 10 * time.Second
	for name, restart := range map[string]bool{"running voters": false, "restarted voters": true} {
		t.Run(name, func(t *testing.T) {
			runGroup(t, func(r *harness) {
				r.heartbeats = true
				r.config = func(c *Config) { c.Timing.LeaseGrant = lease }
				r.openAll()
				lead := r.leader()
				time.Sleep(lease) // the leader renews its lease several times
				died := time.Now()
				r.crash(lead.name)
				if restart {
					r.config = func(c *Config) { c.Timing.LeaseGrant, c.Timing.PriorLeaseGrant = lease, lease }
					for name := range r.running {
						r.crash(name)
						r.open(name)
					}
				}
				r.leader(lead.name)
				if took := time.Since(died); took < lease*2/3 {
					t.Errorf("new leader was elected after %v, despite lease grants of %v", took, lease)
				}
			}, "a", "b", "c")
		})
	}
}

// The lease expires with its grants during a partition, and is reacquired afterwards.
func TestLeaderLeaseExpiresDuringPartition(t *testing.T) {
	runGroup(t, func(r *harness) {
		r.heartbeats = true
		r.config = func(c *Config) { c.Timing.LeaseGrant = 500 * time.Millisecond }
		r.openAll()
		lead := r.leader()
		leased := func() bool { l := lead.lead.Current(); return l != nil && lead.lease.Valid(l) }
		r.wait("the leader to get a lease", leased)
		for _, name := range []string{"a", "b", "c"} {
			if name != lead.name {
				r.net.Cut(lead.name, name)
			}
		}
		time.Sleep(500 * time.Millisecond)
		if leased() {
			t.Error("lease is still valid after its grants expired")
		}
		r.net.HealAll()
		r.wait("a new lease", func() bool {
			now := r.leader()
			l := now.lead.Current()
			return l != nil && now.lease.Valid(l)
		})
	}, "a", "b", "c")
}
