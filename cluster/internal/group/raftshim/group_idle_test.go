package raftshim_test

import (
	"testing"
	"time"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/grouptest"
)

// idleGroup opens the replicas, commits a write, and leaves the group idle. It returns the leader.
func idleGroup(r *grouptest.Harness) *grouptest.Replica {
	r.OpenAll()
	leader := r.Leader()
	leader.Must("SET", "k", "v")
	r.AwaitConvergence()
	time.Sleep(5 * time.Second)
	return leader
}

// convergesWithin fails the test unless all replicas have applied the same entries within the limit.
func convergesWithin(r *grouptest.Harness, limit time.Duration, after string) {
	r.T.Helper()
	began := time.Now()
	r.AwaitConvergence()
	if time.Since(began) > limit {
		r.T.Errorf("the replicas converged %v after %s, want at most %v", time.Since(began), after, limit)
	}
}

// keepsLeader fails the test if, within half a minute, a replica stops following the leader, or the time since the last
// contact exceeds the limit on either side.
func keepsLeader(r *grouptest.Harness, leader *grouptest.Replica, limit time.Duration) {
	r.T.Helper()
	for range 3000 {
		time.Sleep(10 * time.Millisecond)
		for name, n := range r.Running {
			if n.Leader() != leader.Node || n.LastContact() > limit {
				r.T.Fatalf("%s follows %q, last heard %v ago; want %s, within %v", name, n.Leader(), n.LastContact(), leader.Node, limit)
			}
		}
		for _, p := range leader.Peers() {
			if p.Contact > limit || p.Last != leader.Status().LastLog {
				r.T.Fatalf("the leader sees %+v, want entry %d and contact within %v", p, leader.Status().LastLog, limit)
			}
		}
	}
}

func TestIdleFollowersLearnTheCommitIndex(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		leader := idleGroup(r)
		leader.Must("SET", "k", "w")
		convergesWithin(r, 110*time.Millisecond, "a write")
		for _, name := range []string{r.Follower().Node, "l"} {
			time.Sleep(time.Second)
			leader.Must("INCR", "n")
			r.Net.Reset(leader.Node, name)
			convergesWithin(r, 500*time.Millisecond, "a lost notice")

			r.Crash(name)
			r.Open(name)
			convergesWithin(r, 500*time.Millisecond, "a restart")

			time.Sleep(time.Second)
			r.Crash(name)
			r.Disks[name] = grouptest.NewDisk()
			r.Open(name)
			convergesWithin(r, 500*time.Millisecond, "the loss of a disk")
		}
	}, "a", "b", "c", "l")
}

// With the longest round trip, heartbeats alone would be answered less often than the lease requires.
func TestIdleLeaderKeepsItsLease(t *testing.T) {
	for _, rtt := range []time.Duration{0, 70 * time.Millisecond, 140 * time.Millisecond, 380 * time.Millisecond} {
		grouptest.Run(t, func(r *grouptest.Harness) {
			r.Configure = func(c *group.Config) { c.Timing = c.Timing.ForVoter(time.Second, c.Node != "l") }
			leader := idleGroup(r)
			for step := range 20 { // a sudden delay would look like a pause of the followers
				for name := range r.Running {
					r.Net.Latency(leader.Node, name, rtt*time.Duration(step+1)/20)
				}
				time.Sleep(time.Second)
			}
			keepsLeader(r, leader, 500*time.Millisecond)
		}, "a", "b", "c", "l")
	}
}

// That leader's heartbeats are up to two seconds apart.
func TestIdleFollowersKeepALeaderWithALongerElectionTimeout(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		r.Configure = func(c *group.Config) { c.Timing = c.Timing.ForVoter(10*time.Second, true) }
		leader := idleGroup(r)
		r.Configure = func(c *group.Config) { c.Timing = c.Timing.ForVoter(time.Second, false) }
		for _, name := range []string{r.Follower().Node, "l"} {
			r.Crash(name)
			r.Open(name)
		}
		r.AwaitConvergence()
		keepsLeader(r, leader, 500*time.Millisecond)
	}, "a", "b", "c", "l")
}
