package group

import (
	"testing"
	"time"
)

// idleGroup opens the replicas, commits a write, and leaves the group idle. It returns the leader.
func (r *harness) idleGroup() *replica {
	r.openAll()
	leader := r.leader()
	leader.must("SET", "k", "v")
	r.awaitConvergence()
	time.Sleep(5 * time.Second)
	return leader
}

// convergesWithin fails the test unless all replicas have applied the same entries within the limit.
func (r *harness) convergesWithin(limit time.Duration, after string) {
	r.t.Helper()
	began := time.Now()
	r.awaitConvergence()
	if time.Since(began) > limit {
		r.t.Errorf("the replicas converged %v after %s, want at most %v", time.Since(began), after, limit)
	}
}

// keepsLeader fails the test if, within half a minute, a replica stops following the leader, or the time since the last
// contact exceeds the limit on either side.
func (r *harness) keepsLeader(leader *replica, limit time.Duration) {
	r.t.Helper()
	for range 3000 {
		time.Sleep(10 * time.Millisecond)
		for name, n := range r.running {
			if n.Leader() != leader.name || n.LastContact() > limit {
				r.t.Fatalf("%s follows %q, last heard %v ago; want %s, within %v", name, n.Leader(), n.LastContact(), leader.name, limit)
			}
		}
		for _, p := range leader.Peers() {
			if p.Contact > limit || p.Last != leader.raft.LastIndex() {
				r.t.Fatalf("the leader sees %+v, want entry %d and contact within %v", p, leader.raft.LastIndex(), limit)
			}
		}
	}
}

func TestIdleFollowersLearnTheCommitIndex(t *testing.T) {
	runGroup(t, func(r *harness) {
		leader := r.idleGroup()
		leader.must("SET", "k", "w")
		r.convergesWithin(110*time.Millisecond, "a write")
		for _, name := range []string{r.follower().name, "l"} {
			time.Sleep(time.Second)
			leader.must("INCR", "n")
			r.net.Reset(leader.name, name)
			r.convergesWithin(500*time.Millisecond, "a lost notice")

			r.crash(name)
			r.open(name)
			r.convergesWithin(500*time.Millisecond, "a restart")

			time.Sleep(time.Second)
			r.crash(name)
			r.disks[name] = newDisk()
			r.open(name)
			r.convergesWithin(500*time.Millisecond, "the loss of a disk")
		}
	}, "a", "b", "c", "l")
}

// With the longest round trip, heartbeats alone would be answered less often than the lease requires.
func TestIdleLeaderKeepsItsLease(t *testing.T) {
	for _, rtt := range []time.Duration{0, 70 * time.Millisecond, 140 * time.Millisecond, 380 * time.Millisecond} {
		runGroup(t, func(r *harness) {
			r.config = func(c *Config) { c.Timing = c.Timing.ForVoter(time.Second, c.Node != "l") }
			leader := r.idleGroup()
			for step := range 20 { // a sudden delay would look like a pause of the followers
				for name := range r.running {
					r.net.Latency(leader.name, name, rtt*time.Duration(step+1)/20)
				}
				time.Sleep(time.Second)
			}
			r.keepsLeader(leader, 500*time.Millisecond)
		}, "a", "b", "c", "l")
	}
}

// That leader's heartbeats are up to two seconds apart.
func TestIdleFollowersKeepALeaderWithALongerElectionTimeout(t *testing.T) {
	runGroup(t, func(r *harness) {
		r.config = func(c *Config) { c.Timing = c.Timing.ForVoter(10*time.Second, true) }
		leader := r.idleGroup()
		r.config = func(c *Config) { c.Timing = c.Timing.ForVoter(time.Second, false) }
		for _, name := range []string{r.follower().name, "l"} {
			r.crash(name)
			r.open(name)
		}
		r.awaitConvergence()
		r.keepsLeader(leader, 500*time.Millisecond)
	}, "a", "b", "c", "l")
}
