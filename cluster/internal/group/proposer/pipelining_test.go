package group

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"phonond/cluster/internal/group/groupapi"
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
func runDistant(t *testing.T, configure func(*Config), test func(r *harness, n *replica), names ...string) {
	t.Helper()
	runGroup(t, func(r *harness) {
		r.config = func(c *Config) {
			c.Scripts.Engine = (lineScripts{})
			if configure != nil {
				configure(c)
			}
		}
		r.openAll()
		for i, a := range names {
			for _, b := range names[:i] {
				r.net.Latency(a, b, farTrip)
			}
		}
		n := r.leader()
		n.must("SET", "first", "request")
		n.registerWaitProposer()
		test(r, n)
	}, names...)
}

// unacked returns a request that does not acknowledge earlier ones, so that they can be in flight together.
func (n *replica) unacked(args ...string) oplog.Request {
	req := n.request(call(args...))
	req.Acked = 1
	return req
}

// writeSteadily increments the key n every millisecond. stop returns the number of acknowledged writes, and their
// highest latency.
func (n *replica) writeSteadily() (stop func() (acked int64, worst time.Duration)) {
	var ending atomic.Bool
	var writes sync.WaitGroup
	var mu sync.Mutex
	var acked int64
	var worst time.Duration
	writes.Go(func() {
		for ; !ending.Load(); time.Sleep(time.Millisecond) {
			began, done := time.Now(), n.submit(n.unacked("INCR", "n"))
			writes.Go(func() {
				if out := <-done; out.err == nil {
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
	fill := func(d time.Duration) func(*harness, string) {
		return func(_ *harness, name string) {
			full.Store(name)
			time.Sleep(d)
			full.Store("")
		}
	}
	for name, fault := range map[string]func(r *harness, follower string){
		"failed appends": fill(30 * time.Millisecond),
		"full disk":      fill(1500 * time.Millisecond),
		"hung disk": func(r *harness, name string) {
			r.disks[name].stall()
			time.Sleep(time.Second)
			r.disks[name].repair()
		},
		"reset":   func(r *harness, name string) { r.net.Reset(name, r.leader().name) },
		"restart": func(r *harness, name string) { r.crash(name); r.open(name) },
	} {
		t.Run(name, func(t *testing.T) {
			runDistant(t, func(c *Config) {
				c.Space = func() status.Space {
					if full.Load() == c.Node {
						return status.Space{Level: status.SpaceFull}
					}
					return storage.UnlimitedSpace()
				}
			}, func(r *harness, n *replica) {
				follower, stop := r.follower().name, n.writeSteadily()
				for range 3 {
					time.Sleep(3 * farTrip)
					fault(r, follower)
					target := n.raft.LastIndex()
					r.wait("the follower to catch up under load", func() bool { return r.running[follower].raft.LastIndex() > target })
				}
				acked, worst := stop()
				if got := n.must("GET", "n").Str; got != fmt.Sprint(acked) || worst > 2*farTrip {
					t.Errorf("n = %s after %d writes, the slowest of which took %v", got, acked, worst)
				}
				r.awaitConvergence()
			}, "a", "b", "c")
		})
	}
}

// The followers need longer for a disk write than the leader for an entry, so they must store several at once.
func TestSlowFollowerDisksDoNotQueueUpPipelinedEntries(t *testing.T) {
	const write = 4 * minEntrySpacing
	runDistant(t, nil, func(r *harness, n *replica) {
		for name, d := range r.disks {
			if name != n.name {
				d.setLatency(write)
			}
		}
		stop := n.writeSteadily()
		time.Sleep(10 * farTrip)
		if _, worst := stop(); worst > farTrip+4*write {
			t.Errorf("the slowest write took %v, want at most a round trip and four disk writes", worst)
		}
	}, "a", "b", "c")
}

func TestReplicaOutsideTheQuorumGetsEntriesInBatches(t *testing.T) {
	runDistant(t, nil, func(r *harness, n *replica) {
		before, stop := r.disks["l"].writes(), n.writeSteadily()
		const trips = 10
		time.Sleep(trips * farTrip)
		stop()
		r.awaitConvergence()
		if writes := r.disks["l"].writes() - before; writes > 3*trips {
			t.Errorf("the learner wrote to its disk %d times in %d round trips", writes, trips)
		}
	}, "a", "l")
}

// SPOP's choice depends on the index of its entry, which a membership change shifts.
func TestScriptSeesExactResultOfEntriesInFlight(t *testing.T) {
	runDistant(t, nil, func(r *harness, n *replica) {
		members := []string{"SADD", "set"}
		for i := range 100 {
			members = append(members, fmt.Sprint("m", i))
		}
		n.must(members...)
		go n.ChangeMembership(placement.Step{Action: placement.Add, Name: "l"})
		synctest.Wait()
		began := time.Now()
		n.submit(n.unacked("SPOP", "set", "99"))
		time.Sleep(2 * minEntrySpacing)
		out := <-n.evaluate(n.unacked("EVAL", "SRANDMEMBER KEYS[1]\nSET left $", "1", "set"))
		if took := time.Since(began); out.err != nil || took > farTrip+3*minEntrySpacing {
			t.Errorf("script = %+v after %v, want success after one round trip", out, took)
		}
		if seen, left := n.must("GET", "left").Str, n.must("SMEMBERS", "set").Elems; len(left) != 1 || left[0].Str != seen {
			t.Errorf("the script saw %q, but the set has %v", seen, left)
		}
	}, "a", "b", "c")
}

// The followers' disks hang, so a ReadIndex round succeeds although the write never commits.
func TestScriptDoesNotRevealUncommittedWrite(t *testing.T) {
	for _, watched := range []bool{false, true} { // the write would show in the reply, or as a conflict
		runScripted(t, func(r *harness) {
			for _, pair := range [][2]string{{"a", "b"}, {"a", "c"}, {"b", "c"}} {
				r.net.Latency(pair[0], pair[1], farTrip) // so that entries are pipelined
			}
			n := r.leader()
			n.must("SET", "k", "old")
			n.eval("GET KEYS[1]", "k") // the first run of a script is logged, to cache it
			req := n.unacked("EVAL", "GET KEYS[1]", "1", "k")
			if watched {
				n.View(func(m fsm.State) {
					req.Kind, req.Reads = oplog.Exec, []command.KeyVersion{{Key: []byte("k"), Version: m.Version(0, []byte("k"))}}
				})
			}
			for name, d := range r.disks {
				if name != n.name {
					d.stall()
				}
			}
			n.submit(n.unacked("SET", "k", "new"))
			time.Sleep(2 * minEntrySpacing)
			script := n.evaluate(req)
			time.Sleep(time.Second)
			if n.Status().Scripts != 2 || len(script) > 0 {
				t.Fatalf("%d scripts ran and %d replied, want 2 and 0", n.Status().Scripts, len(script))
			}
			r.net.Isolate(n.name)
			if out := <-script; !errors.Is(out.err, groupapi.ErrNotLeader) {
				t.Errorf("script = %+v, want ErrNotLeader", out)
			}
		})
	}
}

// Raft hands the pipeline one batch per new entry, but no entry is proposed until the follower has caught up.
func TestLaggingFollowerGetsItsBacklogAtOnceWhenQuorumNeedsIt(t *testing.T) {
	runGroup(t, func(r *harness) {
		r.openAll()
		n, slow := r.leader(), r.follower()
		n.must("SET", "n", "0")
		r.awaitConvergence()
		r.disks[slow.name].stall()
		for range 2500 {
			n.must("INCR", "n")
		}
		for name := range r.running {
			if name != n.name && name != slow.name {
				r.crash(name)
			}
		}
		r.disks[slow.name].repair()
		began := time.Now()
		n.must("INCR", "n")
		if time.Since(began) > 10*time.Millisecond {
			t.Errorf("the write took %v", time.Since(began))
		}
	}, "a", "b", "c")
}

// Each entry carries the blocked calls that it may serve. Without a preview, those include all that earlier entries
// in flight have served.
func TestServedWaitersAreNotRepeatedInEveryEntry(t *testing.T) {
	const consumers = 900
	runDistant(t, nil, func(r *harness, n *replica) {
		var blocked []*blockedCall
		for i := range consumers {
			blocked = append(blocked, n.waitFor(uint64(i+1), "BLPOP", "k", "0"))
		}
		before := n.Status().Requests
		for range consumers / 30 {
			n.submit(n.unacked(append([]string{"RPUSH", "k"}, strings.Fields(strings.Repeat("e ", 30))...)...))
			time.Sleep(minEntrySpacing)
		}
		time.Sleep(farTrip + minEntrySpacing)
		for _, w := range blocked {
			if got := w.poll(); got != "e" {
				t.Fatalf("waiter %d got %q one round trip after its push", w.Seq, got)
			}
		}
		if logged := n.Status().Requests - before; logged > 3*consumers {
			t.Errorf("%d requests were logged to serve %d waiters", logged, consumers)
		}
	}, "a", "b", "c")
}
