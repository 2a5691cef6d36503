package group

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/scripts"
	"phonond/fsm"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// inOneBatch makes the scripts that submit sends share a fork, as they do under load.
func (n *replica) inOneBatch(submit func()) {
	resume, err := n.queue.Pause(context.Background())
	must(n.harness.t, err)
	submit()
	resume()
}

// sendWait submits a blocking call, as a node does.
func (n *replica) sendWait(seq uint64, args ...string) (*groupapi.Wait, <-chan result) {
	done := make(chan result, 2)
	w := &groupapi.Wait{ProposerID: waitProposer, Seq: seq, Call: fsm.ParseBlocking(call(args...)), Since: time.Now()}
	n.Submit(groupapi.Request{Wait: w}, func(r groupapi.Result) { done <- result{r.Replies, r.Err} })
	return w, done
}

// The first script is rejected, because its proposer is not registered. Another write then gets its version.
func TestSlowScriptDoesNotCommitWhatItReadFromRejectedScript(t *testing.T) {
	runScripted(t, func(r *harness) {
		n := r.leader()
		n.must("SET", "k", "0")
		var rejected, slow <-chan result
		n.inOneBatch(func() {
			rejected = n.send(oplog.Request{Kind: oplog.Run, ProposerID: 77, Seq: 1, Calls: oneCall("EVAL", "INCR k", "0")}, false)
			slow = n.send(oplog.Request{
				Kind:       oplog.Run,
				ProposerID: n.proposerState.proposerID,
				Seq:        100,
				Calls:      oneCall("EVAL", "GET k\nsleep 10ms\nSET copy $", "0"),
			}, false)
		})
		if out := <-rejected; !errors.Is(out.err, groupapi.ErrUnknownProposer) {
			t.Fatalf("the first script = %+v, want ErrUnknownProposer", out)
		}
		n.must("INCRBY", "k", "100")
		must(t, (<-slow).err)
		if got := n.must("GET", "copy").Str; got != "100" {
			t.Errorf("the slow script copied %q, want 100", got)
		}
	})
}

// A request cannot depend on the state version 0, which stands for no dependency.
func TestSlowScriptThatCountsKeysOfNewGroupSeesConcurrentWrite(t *testing.T) {
	runScripted(t, func(r *harness) {
		n := r.leader()
		slow := n.evaluateAsOtherProposer(call("EVAL", "DBSIZE\nsleep 50ms\nSET mine 1\nDBSIZE", "0"))
		time.Sleep(2 * slowScript)
		n.must("SET", "other", "1")
		before := n.must("DBSIZE").Int
		if out := <-slow; out.err != nil || before != 1 || out.replies[0].Int != 2 {
			t.Errorf("DBSIZE = %d, and then the script = %+v; want 1 and 2", before, out)
		}
	})
}

func TestRetriedScriptIsAppliedAndPublishedOnce(t *testing.T) {
	for _, script := range []string{"INCR k\nPUBLISH ch m", "sleep 20ms\nINCR k\nPUBLISH ch m", "PUBLISH ch m"} {
		for _, together := range []bool{true, false} {
			runGroup(t, func(r *harness) {
				published := 0
				r.config = func(cfg *Config) {
					cfg.Scripts.Engine = lineScripts{}
					cfg.Scripts.Publish = func(m []scripts.Message) { published += len(m) }
				}
				n := r.open("v")
				r.leader().must("SCRIPT", "LOAD", script)
				n.must("SET", "k", "0")
				req := n.request(call("EVAL", script, "0"))
				req.Kind, req.Reads = oplog.Exec, []command.KeyVersion{{Key: []byte("k"), Version: n.machine().Version(0, []byte("k"))}}
				var first, retry <-chan result
				if together {
					n.inOneBatch(func() { first, retry = n.send(req, false), n.send(req, true) })
				} else {
					first = n.send(req, false)
					time.Sleep(time.Second)
					retry = n.send(req, true)
				}
				a, b := <-first, <-retry
				if a.err != nil || b.err != nil || published != 1 || n.must("GET", "k").Str != map[bool]string{true: "1", false: "0"}[strings.Contains(script, "INCR")] {
					t.Errorf("%q, attempts together: %v: %+v and %+v, with %d messages; want two replies and one message", script, together, a, b, published)
				}
			}, "v")
		}
	}
}

// The leader is partitioned, and has yet to notice. Nothing that depends on its state may be answered.
func TestPartitionedLeaderReportsNoTimeoutAndNoConflict(t *testing.T) {
	runWaitTest(t, func(r *harness, n *replica) {
		n.take("holder", "60000")
		pop, popped := n.sendWait(1, "BLPOP", "list", "1")
		lock, locked := n.sendWait(2, "LOCK.ACQUIRE", "k", "waiter", "1000", "WAIT", "20")
		synctest.Wait()
		r.net.Isolate(n.name)
		n.EndWait(pop)
		n.EndWait(lock)
		watching := n.request(call("EVAL", "INCR n", "0"))
		watching.Kind, watching.Reads = oplog.Exec, []command.KeyVersion{{Key: []byte("k"), Version: 1 << 20}} // a version of the next leader
		for name, done := range map[string]<-chan result{"BLPOP": popped, "LOCK.ACQUIRE": locked, "EXEC": n.send(watching, false)} {
			if out := <-done; !errors.Is(out.err, groupapi.ErrNotLeader) && !errors.Is(out.err, groupapi.ErrUncertain) {
				t.Errorf("%s = %+v, want an error that makes the node retry", name, out)
			}
		}
	})
}

func TestWaiterIsToldOfItsSessionsEndAtAnyPosition(t *testing.T) {
	runWaitTest(t, func(r *harness, n *replica) {
		token := n.take("holder", "60000")
		n.must("session.put", "s@eu", "60000", "", "", "", "", "0")
		_, first := n.sendWait(1, "LOCK.ACQUIRE", "k", "first", "60000", "WAIT", "0")
		_, second := n.sendWait(2, "LOCK.ACQUIRE", "k", "second", "60000", "WAIT", "0", "SESSION", "s@eu")
		n.must("session.end", "s@eu", "closed")
		select {
		case out := <-second:
			if out.err != nil || !strings.HasPrefix(out.replies[0].Str, "NOSESSION") || n.Waiters() != 1 {
				t.Errorf("the second waiter got %+v, and %d are queued; want NOSESSION and 1", out, n.Waiters())
			}
		case <-time.After(100 * time.Millisecond):
			t.Error("the second waiter is still queued")
		}
		n.must("LOCK.RELEASE", "k", token)
		if out := <-first; out.err != nil || n.granted() != "first" {
			t.Errorf("the first waiter got %+v, want the lock", out)
		}
	})
}

func TestTransactionWithScriptDoesNotOvertakeLockWaiter(t *testing.T) {
	runWaitTest(t, func(r *harness, n *replica) {
		n.take("reader", "60000", "SHARED")
		n.sendWait(1, "LOCK.ACQUIRE", "k", "writer", "60000", "WAIT", "0")
		req := n.request(call("EVAL", "INCR n", "0"), call("LOCK.ACQUIRE", "k", "late", "60000", "SHARED"))
		req.Kind = oplog.Exec
		if out := <-n.send(req, false); out.err != nil || out.replies[1].Kind != resp.NilArray {
			t.Errorf("EXEC = %+v, want no grant", out)
		}
		if holders := n.must("LOCK.INFO", "k").Field("holders").Elems; len(holders) != 1 {
			t.Errorf("the lock has %d holders, want 1", len(holders))
		}
	})
}

func TestEverythingThatLeaderQueuesSharesOneBudget(t *testing.T) {
	runWaitTest(t, func(r *harness, n *replica) {
		for range n.cfg.Limits.SlowScripts {
			n.send(n.request(call("EVAL", "sleep 4s", "0")), false)
			time.Sleep(2 * slowScript)
		}
		large := string(make([]byte, 1<<20))
		accepted := func(submit func(i uint64) <-chan result) (mib int64) {
			for i := range uint64(100) {
				select {
				case out := <-submit(i + 1):
					if !errors.Is(out.err, groupapi.ErrBusy) {
						t.Fatalf("request %d = %+v, want it to wait or to fail with ErrBusy", i, out)
					}
				default:
					mib++
				}
			}
			return mib
		}
		scripts := accepted(func(uint64) <-chan result { return n.send(n.request(call("EVAL", "GET k", "0", large)), false) })
		waiters := accepted(func(i uint64) <-chan result { _, done := n.sendWait(i, "BLPOP", large, "0"); return done })
		if out := <-n.send(n.request(call("SET", "k", "v")), false); out.err != nil {
			t.Errorf("SET = %v, want scripts and waiters to leave room for it", out.err)
		}
		var writes int64
		n.inOneBatch(func() {
			writes = accepted(func(uint64) <-chan result { return n.send(n.request(call("SET", "k", large)), false) })
		})
		if scripts != 32 || waiters != 16 || writes != 16 {
			t.Errorf("the leader accepted %d MiB of scripts, %d of waiters and %d of writes; want 32, 16 and 16", scripts, waiters, writes)
		}
	})
}

// The script deletes a held lock, so its run is exclusive, and its first EVAL needs an entry to cache it.
func TestKilledScriptDoesNotRunAgain(t *testing.T) {
	runScripted(t, func(r *harness) {
		n := r.leader()
		n.take("holder", "60000")
		done := n.evaluateAsOtherProposer(call("EVAL", "DEL k\nsleep 4s", "0"))
		time.Sleep(100 * time.Millisecond)
		n.scripts.Kill()
		if out := <-done; out.err != nil || !strings.Contains(out.replies[0].Str, "killed") || n.granted() != "holder" {
			t.Errorf("EVAL = %+v, and the lock's holder is %q; want the script killed", out, n.granted())
		}
	})
}

func TestDelayedAttemptOfLockScriptGetsLoggedReply(t *testing.T) {
	runScripted(t, func(r *harness) {
		n := r.leader()
		n.must("SCRIPT", "LOAD", release)
		n.must("SET", "k", "token")
		req := n.request(call("EVAL", release, "1", "k", "token"))
		for _, retry := range []bool{true, false} {
			if out := <-n.send(req, retry); out.err != nil || out.replies[0].Int != 1 {
				t.Errorf("retry %v: EVAL = %+v, want 1", retry, out)
			}
		}
	})
}

// The test stalls the disk, so that the queue fills up.
func TestRequestRejectedAsBusyIsNotApplied(t *testing.T) {
	runGroup(t, func(r *harness) {
		r.config = func(c *Config) { c.Limits.QueueBytes = 10_000 }
		n := r.open("v")
		r.leader()
		n.must("SET", "k", "")
		r.disks["v"].stall()
		var waiting []<-chan result
		rejected := 0
		for range 100 {
			done := n.send(n.request(call("APPEND", "k", strings.Repeat("x", 500))), false)
			select {
			case out := <-done:
				if !errors.Is(out.err, groupapi.ErrBusy) {
					t.Errorf("request above the limit = %v, want ErrBusy", out.err)
				}
				rejected++
			default:
				waiting = append(waiting, done)
			}
		}
		if rejected < 80 || rejected > 82 {
			t.Errorf("%d of 100 requests were rejected, want all but the 18 to 20 that fill the budget", rejected)
		}
		r.disks["v"].repair()
		for _, done := range waiting {
			if out := <-done; out.err != nil {
				t.Errorf("accepted request failed: %v", out.err)
			}
		}
		if v := n.must("STRLEN", "k"); v.Int != int64(500*len(waiting)) {
			t.Errorf("STRLEN = %d, want 500 for each of the %d accepted requests", v.Int, len(waiting))
		}
	}, "v")
}
