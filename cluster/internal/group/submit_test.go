package group_test

import (
	"context"
	"crypto/sha1"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/grouptest"
	"phonond/cluster/status"
	"phonond/fsm"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
)

// inOneBatch makes the scripts that submit sends share a fork, as they do under load.
func inOneBatch(n *grouptest.Replica, submit func()) {
	resume, err := n.Queue().Pause(context.Background())
	grouptest.Must(n.Harness.T, err)
	submit()
	resume()
}

// The first script is rejected, because its proposer is not registered. Another write then gets its version.
func TestSlowScriptDoesNotCommitWhatItReadFromRejectedScript(t *testing.T) {
	grouptest.RunScripted(t, func(r *grouptest.Harness) {
		n := r.Leader()
		n.Must("SET", "k", "0")
		var rejected, slow <-chan grouptest.Result
		inOneBatch(n, func() {
			rejected = n.Send(oplog.Request{Kind: oplog.Run, ProposerID: 77, Seq: 1, Calls: grouptest.OneCall("EVAL", "INCR k", "0")}, false)
			slow = n.Send(oplog.Request{
				Kind:       oplog.Run,
				ProposerID: n.ProposerID,
				Seq:        100,
				Calls:      grouptest.OneCall("EVAL", "GET k\nsleep 10ms\nSET copy $", "0"),
			}, false)
		})
		if out := <-rejected; !errors.Is(out.Err, groupapi.ErrUnknownProposer) {
			t.Fatalf("the first script = %+v, want ErrUnknownProposer", out)
		}
		n.Must("INCRBY", "k", "100")
		grouptest.Must(t, (<-slow).Err)
		if got := n.Must("GET", "copy").Str; got != "100" {
			t.Errorf("the slow script copied %q, want 100", got)
		}
	})
}

func TestRetriedScriptIsAppliedAndPublishedOnce(t *testing.T) {
	for _, script := range []string{"INCR k\nPUBLISH ch m", "sleep 20ms\nINCR k\nPUBLISH ch m", "PUBLISH ch m"} {
		for _, together := range []bool{true, false} {
			grouptest.Run(t, func(r *grouptest.Harness) {
				published := 0
				r.Configure = func(cfg *group.Config) {
					cfg.Scripts.Engine = grouptest.LineScripts{}
					cfg.Machine.Events = func() fsm.EventClass { return fsm.EventPublished }
					cfg.Outbox = grouptest.LeadersEvents(func(events []fsm.Event) { published += len(events) })
				}
				n := r.Open("v")
				r.Leader().Must("SCRIPT", "LOAD", script)
				n.Must("SET", "k", "0")
				req := n.Request(grouptest.Call("EVAL", script, "0"))
				req.Kind, req.Reads = oplog.Exec, []command.KeyVersion{{Key: []byte("k"), Version: n.Machine().Version(0, []byte("k"))}}
				var first, retry <-chan grouptest.Result
				if together {
					inOneBatch(n, func() { first, retry = n.Send(req, false), n.Send(req, true) })
				} else {
					first = n.Send(req, false)
					time.Sleep(time.Second)
					retry = n.Send(req, true)
				}
				a, b := <-first, <-retry
				if a.Err != nil || b.Err != nil || published != 1 ||
					n.Must("GET", "k").Str != map[bool]string{true: "1", false: "0"}[strings.Contains(script, "INCR")] {
					t.Errorf("%q, attempts together: %v: %+v and %+v, with %d messages; want two replies and one message", script, together, a, b, published)
				}
			}, "v")
		}
	}
}

// The leader is partitioned, and has yet to notice. Nothing that depends on its state may be answered.
func TestPartitionedLeaderReportsNoTimeoutAndNoConflict(t *testing.T) {
	grouptest.RunWaitTest(t, func(r *grouptest.Harness, n *grouptest.Replica) {
		n.Take("holder", "60000")
		pop, popped := n.SendWait(1, "BLPOP", "list", "1")
		lock, locked := n.SendWait(2, "LOCK.ACQUIRE", "k", "waiter", "1000", "WAIT", "20")
		synctest.Wait()
		r.Net.Isolate(n.Node)
		n.EndWait(pop)
		n.EndWait(lock)
		watching := n.Request(grouptest.Call("EVAL", "INCR n", "0"))
		watching.Kind, watching.Reads = oplog.Exec, []command.KeyVersion{{Key: []byte("k"), Version: 1 << 20}} // a version of the next leader
		for name, done := range map[string]<-chan grouptest.Result{"BLPOP": popped, "LOCK.ACQUIRE": locked, "EXEC": n.Send(watching, false)} {
			if out := <-done; !errors.Is(out.Err, groupapi.ErrNotLeader) && !errors.Is(out.Err, groupapi.ErrUncertain) {
				t.Errorf("%s = %+v, want an error that makes the node retry", name, out)
			}
		}
	})
}

func TestEverythingThatLeaderQueuesSharesOneBudget(t *testing.T) {
	grouptest.RunWaitTest(t, func(r *grouptest.Harness, n *grouptest.Replica) {
		for range n.Limits().SlowScripts {
			n.Send(n.Request(grouptest.Call("EVAL", "sleep 4s", "0")), false)
			time.Sleep(2 * grouptest.SlowScript)
		}
		large := string(make([]byte, 1<<20))
		accepted := func(submit func(i uint64) <-chan grouptest.Result) (mib int64) {
			for i := range uint64(100) {
				select {
				case out := <-submit(i + 1):
					if !errors.Is(out.Err, groupapi.ErrBusy) {
						t.Fatalf("request %d = %+v, want it to wait or to fail with ErrBusy", i, out)
					}
				default:
					mib++
				}
			}
			return mib
		}
		scripts := accepted(func(uint64) <-chan grouptest.Result {
			return n.Send(n.Request(grouptest.Call("EVAL", "GET k", "0", large)), false)
		})
		waiters := accepted(func(i uint64) <-chan grouptest.Result { _, done := n.SendWait(i, "BLPOP", large, "0"); return done })
		if out := <-n.Send(n.Request(grouptest.Call("SET", "k", "v")), false); out.Err != nil {
			t.Errorf("SET = %v, want scripts and waiters to leave room for it", out.Err)
		}
		var writes int64
		inOneBatch(n, func() {
			writes = accepted(func(uint64) <-chan grouptest.Result {
				return n.Send(n.Request(grouptest.Call("SET", "k", large)), false)
			})
		})
		if scripts != 32 || waiters != 16 || writes != 16 {
			t.Errorf("the leader accepted %d MiB of scripts, %d of waiters and %d of writes; want 32, 16 and 16", scripts, waiters, writes)
		}
	})
}

// The test stalls the disk, so that the queue fills up.
func TestRequestRejectedAsBusyIsNotApplied(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		r.Configure = func(c *group.Config) { c.Limits.QueueBytes = 10_000 }
		n := r.Open("v")
		r.Leader()
		n.Must("SET", "k", "")
		r.Disks["v"].Stall()
		var waiting []<-chan grouptest.Result
		rejected := 0
		for range 100 {
			done := n.Send(n.Request(grouptest.Call("APPEND", "k", strings.Repeat("x", 500))), false)
			select {
			case out := <-done:
				if !errors.Is(out.Err, groupapi.ErrBusy) {
					t.Errorf("request above the limit = %v, want ErrBusy", out.Err)
				}
				rejected++
			default:
				waiting = append(waiting, done)
			}
		}
		if rejected < 80 || rejected > 82 {
			t.Errorf("%d of 100 requests were rejected, want all but the 18 to 20 that fill the budget", rejected)
		}
		r.Disks["v"].Repair()
		for _, done := range waiting {
			if out := <-done; out.Err != nil {
				t.Errorf("accepted request failed: %v", out.Err)
			}
		}
		if v := n.Must("STRLEN", "k"); v.Int != int64(500*len(waiting)) {
			t.Errorf("STRLEN = %d, want 500 for each of the %d accepted requests", v.Int, len(waiting))
		}
	}, "v")
}

func TestFullDiskRejectsNewBlockingCallsButKeepsWaitingOnes(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		var level atomic.Uint32
		r.Configure = func(c *group.Config) {
			c.Space = func() status.Space { return status.Space{Level: status.SpaceLevel(level.Load()), Room: 1 << 30} }
		}
		n := r.Open("v")
		r.Leader()
		n.Must("SET", "first", "request")
		n.RegisterWaitProposer()
		n.Must("RPUSH", "there", "a")
		w, ready := n.WaitFor(1, "BLPOP", "k", "0"), grouptest.NewWait(6, "BLPOP", "there", "0")
		inOneBatch(n, func() { // the disk fills up before the entry for the ready call is proposed
			n.SubmitWait(ready)
			level.Store(uint32(status.SpaceFull))
		})
		n.WaitFor(2, "BLPOP", "there", "0").Want(t, n.Admission().DisksFull().Error())
		n.WaitFor(3, "BLPOP", "k", "0").Want(t, n.Admission().DisksFull().Error())
		ready.Want(t, "")
		index, _ := n.Digest()
		level.Store(uint32(status.SpaceOK))
		ready.Want(t, "a")
		if now, _ := n.Digest(); now != index+1 {
			t.Errorf("wrote %d entries after space was freed, want 1 for the ready key", now-index)
		}
		n.Must("RPUSH", "k", "b")
		w.Want(t, "b")
		n.Must("RPUSH", "k", "c")
		level.Store(uint32(status.SpaceLow))
		n.WaitFor(4, "BLMOVE", "k", "j", "LEFT", "LEFT", "0").Want(t, n.Admission().SpaceError().Error())
		n.WaitFor(5, "BLPOP", "k", "0").Want(t, "c")
	}, "v")
}

// The log rejects the request that has cached the lock script on the fork.
func TestLockScriptOnForkDoesNotDependOnRejectedRequest(t *testing.T) {
	grouptest.RunScripted(t, func(r *grouptest.Harness) {
		n := r.Leader()
		n.Must("SET", "lock", "me")
		text, interpreted := fsm.LockScripts()[1], grouptest.Call("EVAL", "GET other", "0")
		sha := fmt.Sprintf("%x", sha1.Sum([]byte(text)))
		var rejected, released <-chan grouptest.Result
		inOneBatch(n, func() {
			rejected = n.Send(oplog.Request{
				Kind:       oplog.Run,
				ProposerID: 77,
				Seq:        1,
				Calls:      []command.Call{interpreted, grouptest.Call("SCRIPT", "LOAD", text)},
			}, false)
			released = n.Send(n.Request(interpreted, grouptest.Call("EVALSHA", sha, "1", "lock", "me")), false)
		})
		if out := <-rejected; !errors.Is(out.Err, groupapi.ErrUnknownProposer) {
			t.Fatalf("the first request = %+v, want ErrUnknownProposer", out)
		}
		out := <-released
		grouptest.Must(t, out.Err)
		if held := n.Must("EXISTS", "lock").Int; out.Replies[1].Int != 1 || held != 0 {
			t.Errorf("the release = %+v, and then EXISTS = %d; want 1 and 0", out.Replies[1], held)
		}
	})
}
