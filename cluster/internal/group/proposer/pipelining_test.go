package proposer_test

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/grouptest"
	"phonond/cluster/internal/group/storage"
	"phonond/cluster/internal/placement"
	"phonond/cluster/status"
	"phonond/fsm"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
)

// farTrip is the round-trip time between the replicas of [runDistant].
const farTrip = 60 * time.Millisecond

// runDistant runs a test on the leader of replicas that are farTrip apart, once it has measured that.
func runDistant(t *testing.T, configure func(*group.Config), test func(r *grouptest.Harness, n *grouptest.Replica), names ...string) {
	t.Helper()
	grouptest.Run(t, func(r *grouptest.Harness) {
		r.Configure = func(c *group.Config) {
			c.Scripts.Engine = (grouptest.LineScripts{})
			if configure != nil {
				configure(c)
			}
		}
		r.OpenAll()
		for i, a := range names {
			for _, b := range names[:i] {
				r.Net.Latency(a, b, farTrip)
			}
		}
		n := r.Leader()
		n.Must("SET", "first", "request")
		n.RegisterWaitProposer()
		test(r, n)
	}, names...)
}

// unacked returns a request that does not acknowledge earlier ones, so that they can be in flight together.
func unacked(n *grouptest.Replica, args ...string) oplog.Request {
	req := n.Request(grouptest.Call(args...))
	req.Acked = 1
	return req
}

// writeSteadily increments the key n every millisecond. stop returns the number of acknowledged writes, and their
// highest latency.
func writeSteadily(n *grouptest.Replica) (stop func() (acked int64, worst time.Duration)) {
	var ending atomic.Bool
	var writes sync.WaitGroup
	var mu sync.Mutex
	var acked int64
	var worst time.Duration
	writes.Go(func() {
		for ; !ending.Load(); time.Sleep(time.Millisecond) {
			began, done := time.Now(), n.Propose(unacked(n, "INCR", "n"))
			writes.Go(func() {
				if out := <-done; out.Err == nil {
					mu.Lock()
					defer mu.Unlock()
					acked, worst = acked+1, max(worst, time.Since(began))
				}
			})
		}
	})
	return func() (int64, time.Duration) {
		ending.Store(true)
		writes.Wait()
		return acked, worst
	}
}

// With the library's pipeline, the first burst of failed appends leaves the follower behind forever
// (hashicorp/raft#612).
//
//test:long
func TestPipelinedFollowerCatchesUpAfterEveryFault(t *testing.T) {
	var full atomic.Value // the name of the replica whose disk is full
	fill := func(d time.Duration) func(*grouptest.Harness, string) {
		return func(_ *grouptest.Harness, name string) {
			full.Store(name)
			time.Sleep(d)
			full.Store("")
		}
	}
	for name, fault := range map[string]func(r *grouptest.Harness, follower string){
		"failed appends": fill(30 * time.Millisecond),
		"full disk":      fill(1500 * time.Millisecond),
		"hung disk": func(r *grouptest.Harness, name string) {
			r.Disks[name].Stall()
			time.Sleep(time.Second)
			r.Disks[name].Repair()
		},
		"reset":   func(r *grouptest.Harness, name string) { r.Net.Reset(name, r.Leader().Node) },
		"restart": func(r *grouptest.Harness, name string) { r.Crash(name); r.Open(name) },
	} {
		t.Run(name, func(t *testing.T) {
			runDistant(t, func(c *group.Config) {
				c.Space = func() status.Space {
					if full.Load() == c.Node {
						return status.Space{Level: status.SpaceFull}
					}
					return storage.UnlimitedSpace()
				}
			}, func(r *grouptest.Harness, n *grouptest.Replica) {
				follower, stop := r.Follower().Node, writeSteadily(n)
				for range 3 {
					time.Sleep(3 * farTrip)
					fault(r, follower)
					target := n.Status().LastLog
					r.Wait("the follower to catch up under load", func() bool { return r.Running[follower].Status().LastLog > target })
				}
				acked, worst := stop()
				if got := n.Must("GET", "n").Str; got != fmt.Sprint(acked) || worst > 2*farTrip {
					t.Errorf("n = %s after %d writes, the slowest of which took %v", got, acked, worst)
				}
				r.AwaitConvergence()
			}, "a", "b", "c")
		})
	}
}

// The followers need longer for a disk write than the leader for an entry, so they must store several at once.
func TestSlowFollowerDisksDoNotQueueUpPipelinedEntries(t *testing.T) {
	const write = 4 * grouptest.MinEntrySpacing
	runDistant(t, nil, func(r *grouptest.Harness, n *grouptest.Replica) {
		for name, d := range r.Disks {
			if name != n.Node {
				d.SetLatency(write)
			}
		}
		stop := writeSteadily(n)
		time.Sleep(10 * farTrip)
		if _, worst := stop(); worst > farTrip+4*write {
			t.Errorf("the slowest write took %v, want at most a round trip and four disk writes", worst)
		}
	}, "a", "b", "c")
}

func TestReplicaOutsideTheQuorumGetsEntriesInBatches(t *testing.T) {
	runDistant(t, nil, func(r *grouptest.Harness, n *grouptest.Replica) {
		before, stop := r.Disks["l"].Writes(), writeSteadily(n)
		const trips = 10
		time.Sleep(trips * farTrip)
		stop()
		r.AwaitConvergence()
		if writes := r.Disks["l"].Writes() - before; writes > 3*trips {
			t.Errorf("the learner wrote to its disk %d times in %d round trips", writes, trips)
		}
	}, "a", "l")
}

// SPOP's choice depends on the index of its entry, which a membership change shifts.
func TestScriptSeesExactResultOfEntriesInFlight(t *testing.T) {
	runDistant(t, nil, func(r *grouptest.Harness, n *grouptest.Replica) {
		members := []string{"SADD", "set"}
		for i := range 100 {
			members = append(members, fmt.Sprint("m", i))
		}
		n.Must(members...)
		go n.ChangeMembership(placement.Step{Action: placement.Add, Name: "l"})
		synctest.Wait()
		began := time.Now()
		n.Propose(unacked(n, "SPOP", "set", "99"))
		time.Sleep(2 * grouptest.MinEntrySpacing)
		out := <-n.Evaluate(unacked(n, "EVAL", "SRANDMEMBER KEYS[1]\nSET left $", "1", "set"))
		if took := time.Since(began); out.Err != nil || took > farTrip+3*grouptest.MinEntrySpacing {
			t.Errorf("script = %+v after %v, want success after one round trip", out, took)
		}
		if seen, left := n.Must("GET", "left").Str, n.Must("SMEMBERS", "set").Elems; len(left) != 1 || left[0].Str != seen {
			t.Errorf("the script saw %q, but the set has %v", seen, left)
		}
	}, "a", "b", "c")
}

// The followers' disks hang, so a ReadIndex round succeeds although the write never commits.
func TestScriptDoesNotRevealUncommittedWrite(t *testing.T) {
	for _, watched := range []bool{false, true} { // the write would show in the reply, or as a conflict
		grouptest.RunScripted(t, func(r *grouptest.Harness) {
			for _, pair := range [][2]string{{"a", "b"}, {"a", "c"}, {"b", "c"}} {
				r.Net.Latency(pair[0], pair[1], farTrip) // so that entries are pipelined
			}
			n := r.Leader()
			n.Must("SET", "k", "old")
			n.Eval("GET KEYS[1]", "k") // the first run of a script is logged, to cache it
			req := unacked(n, "EVAL", "GET KEYS[1]", "1", "k")
			if watched {
				n.View(func(m fsm.State) {
					req.Kind, req.Reads = oplog.Exec, []command.KeyVersion{{Key: []byte("k"), Version: m.Version(0, []byte("k"))}}
				})
			}
			for name, d := range r.Disks {
				if name != n.Node {
					d.Stall()
				}
			}
			n.Propose(unacked(n, "SET", "k", "new"))
			time.Sleep(2 * grouptest.MinEntrySpacing)
			script := n.Evaluate(req)
			time.Sleep(time.Second)
			if n.Status().Scripts != 2 || len(script) > 0 {
				t.Fatalf("%d scripts ran and %d replied, want 2 and 0", n.Status().Scripts, len(script))
			}
			r.Net.Isolate(n.Node)
			if out := <-script; !errors.Is(out.Err, groupapi.ErrNotLeader) {
				t.Errorf("script = %+v, want ErrNotLeader", out)
			}
		})
	}
}

// Raft hands the pipeline one batch per new entry, but no entry is proposed until the follower has caught up.
func TestLaggingFollowerGetsItsBacklogAtOnceWhenQuorumNeedsIt(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		r.OpenAll()
		n, slow := r.Leader(), r.Follower()
		n.Must("SET", "n", "0")
		r.AwaitConvergence()
		r.Disks[slow.Node].Stall()
		for range 2500 {
			n.Must("INCR", "n")
		}
		for name := range r.Running {
			if name != n.Node && name != slow.Node {
				r.Crash(name)
			}
		}
		r.Disks[slow.Node].Repair()
		began := time.Now()
		n.Must("INCR", "n")
		if time.Since(began) > 10*time.Millisecond {
			t.Errorf("the write took %v", time.Since(began))
		}
	}, "a", "b", "c")
}

// Each entry carries the blocked calls that it may serve. Without a preview, those include all that earlier entries
// in flight have served.
func TestServedWaitersAreNotRepeatedInEveryEntry(t *testing.T) {
	const consumers = 900
	runDistant(t, nil, func(r *grouptest.Harness, n *grouptest.Replica) {
		var blocked []*grouptest.BlockedCall
		for i := range consumers {
			blocked = append(blocked, n.WaitFor(uint64(i+1), "BLPOP", "k", "0"))
		}
		before := n.Status().Requests
		for range consumers / 30 {
			n.Propose(unacked(n, append([]string{"RPUSH", "k"}, strings.Fields(strings.Repeat("e ", 30))...)...))
			time.Sleep(grouptest.MinEntrySpacing)
		}
		time.Sleep(farTrip + grouptest.MinEntrySpacing)
		for _, w := range blocked {
			if got := w.Poll(); got != "e" {
				t.Fatalf("waiter %d got %q one round trip after its push", w.Seq, got)
			}
		}
		if logged := n.Status().Requests - before; logged > 3*consumers {
			t.Errorf("%d requests were logged to serve %d waiters", logged, consumers)
		}
	}, "a", "b", "c")
}
