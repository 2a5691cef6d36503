package raftshim_test

import (
	"slices"
	"testing"
	"time"

	"phonond/cluster/internal/group/grouptest"
)

// spareGroup opens three voters, and returns the leader, its faster follower and its slower one.
func spareGroup(r *grouptest.Harness) (leader *grouptest.Replica, fast, slow string) {
	leader = idleGroup(r)
	followers := slices.DeleteFunc([]string{"a", "b", "c"}, func(name string) bool { return name == leader.Node })
	fast, slow = followers[0], followers[1]
	r.Disks[fast].SetLatency(200 * time.Microsecond)
	r.Disks[slow].SetLatency(300 * time.Microsecond)
	return leader, fast, slow
}

// write makes n writes in turn, and returns the longest.
func write(leader *grouptest.Replica, n int) (longest time.Duration) {
	for range n {
		began := time.Now()
		leader.Must("INCR", "n")
		longest = max(longest, time.Since(began))
		time.Sleep(500 * time.Microsecond)
	}
	return longest
}

func TestSpareFollowerStoresBatches(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		leader, fast, slow := spareGroup(r)
		alone := write(leader, 1)
		before := r.Disks[slow].Writes()
		if longest := write(leader, 3000); longest > alone {
			t.Errorf("a write took %v, want at most %v as without a spare", longest, alone)
		}
		if writes := r.Disks[slow].Writes() - before; writes > 3000/5 {
			t.Errorf("the spare wrote %d times for 3000 entries", writes)
		}

		r.Disks[fast].SetLatency(3 * time.Millisecond)
		write(leader, 500) // longer than a spare's period
		if longest := write(leader, 100); longest >= 3*time.Millisecond {
			t.Errorf("a write took %v, although the former spare is now the faster follower", longest)
		}
		convergesWithin(r, 120*time.Millisecond, "the last write")
	}, "a", "b", "c")
}

func TestSpareFollowerStepsInAtOnce(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		leader, fast, _ := spareGroup(r)
		write(leader, 100)
		r.Disks[fast].Stall()
		if longest := write(leader, 3); longest > 22*time.Millisecond {
			t.Errorf("a write took %v after the other follower stalled, want two batches' delay at most", longest)
		}
		if longest := write(leader, 100); longest > 2*time.Millisecond {
			t.Errorf("a later write took %v", longest)
		}
		r.Disks[fast].Repair()
	}, "a", "b", "c")
}

func TestWaitingForAllFollowersEndsTheBatches(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		leader, _, _ := spareGroup(r)
		write(leader, 100)
		for range 50 {
			leader.Must("INCR", "n")
			began := time.Now()
			for leader.ReplicasWith(leader.Status().LastLog) < 2 {
				time.Sleep(100 * time.Microsecond)
			}
			if took := time.Since(began); took > 2*time.Millisecond {
				t.Fatalf("the second follower had the entry after %v", took)
			}
		}
	}, "a", "b", "c")
}

// Each follower times out within two election timeouts, and the second one starts the election. If that is the spare,
// it loses, and the other must not wait for a further timeout.
func TestSpareFollowerDoesNotDelayAnElection(t *testing.T) {
	for range 12 {
		grouptest.Run(t, func(r *grouptest.Harness) {
			leader, fast, slow := spareGroup(r)
			write(leader, 100)
			for r.Running[slow].Status().LastLog == leader.Status().LastLog {
				write(leader, 1)
			}
			r.Net.Cut(leader.Node, fast)
			r.Net.Cut(leader.Node, slow)
			r.Wait("both followers to time out", func() bool {
				return r.Running[fast].Leader() != leader.Node && r.Running[slow].Leader() != leader.Node
			})
			began := time.Now()
			if next := r.Leader(leader.Node); next.Node != fast || time.Since(began) > 100*time.Millisecond {
				t.Fatalf("%s leads after a further %v, want %s at once", next.Node, time.Since(began), fast)
			}
		}, "a", "b", "c")
	}
}
