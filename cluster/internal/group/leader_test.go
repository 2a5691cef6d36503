package group_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/answer"
	"phonond/cluster/internal/group/applied"
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/grouptest"
	"phonond/cluster/internal/group/proposer"
	"phonond/cluster/internal/placement"
	"phonond/fsm/oplog"
)

// A leader encodes an entry, but loses and regains the leadership before the entry reaches the log. Its
// timestamp and reads belong to the old term, so it must not be applied.
func TestEntryEncodedInOlderTermIsNotApplied(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		r.OpenAll()
		n := r.Leader()
		n.Must("SET", "k", "1")
		clock := n.Clock()
		lead := n.Period()
		e := oplog.Entry{Term: lead.Term - 1, Stamp: lead.Now() + 1e9, Requests: []oplog.Request{n.Request(grouptest.Call("INCR", "k"))}}
		f := n.Raft().ApplyLog(raft.Log{Data: applied.AppendChecksum(e.Append(nil))}, 0)
		grouptest.Must(t, f.Error())
		if !f.Response().(applied.Result).Void {
			t.Error("the entry is not void")
		}
		if v := n.Must("GET", "k"); v.Str != "1" {
			t.Errorf("entry of an older term was applied: GET k = %+v", v)
		}
		if n.Clock()-clock > 1000 {
			t.Errorf("entry of an older term advanced the clock by %d ms", n.Clock()-clock)
		}
		r.AwaitConvergence()
	}, "n1", "n2", "n3")
}

func TestLeadershipTransfersOnlyToVoters(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		r.OpenAll()
		n := r.Leader()
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		for to, want := range map[string]string{"l1": "is not a voter", "nobody": "has no replica"} {
			if err := n.TransferLeadership(ctx, to); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("TransferLeadership(%s) = %v, want a rejection", to, err)
			}
		}
		if !n.IsLeader() {
			t.Error("leader stepped down after a rejected transfer")
		}
		target := r.Follower()
		if err := n.TransferLeadership(ctx, target.Node); err != nil {
			t.Error(err)
		}
		if r.Leader(n.Node) != target {
			t.Errorf("transfer target %s is not the leader", target.Node)
		}
		target.Must("SET", "k", "v")
		if _, err := n.Do("SET", "k", "v"); !errors.Is(err, groupapi.ErrNotLeader) {
			t.Errorf("SET on the former leader = %v, want ErrNotLeader", err)
		}
	}, "n1", "n2", "n3", "l1")
}

// Requests that arrive during a leadership transfer are not rejected; they run after the transfer fails.
func TestRequestsDuringFailedLeadershipTransferSucceedAfterwards(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		r.OpenAll()
		n, target := r.Leader(), r.Follower()
		n.Must("SET", "k", "1")
		r.Net.Isolate(target.Node)
		n.Must("SET", "k", "2") // the transfer target does not receive this entry
		began := time.Now()
		transferred := make(chan error, 1)
		go func() { transferred <- n.TransferLeadership(context.Background(), target.Node) }()
		r.Wait("the transfer to start", n.Transferring)
		if err := n.TransferLeadership(context.Background(), target.Node); !errors.Is(err, group.ErrTransferring) {
			t.Errorf("concurrent transfer = %v, want ErrTransferring", err)
		}
		if err := n.ChangeMembership(placement.Step{Action: placement.Add, Name: "n4"}); !errors.Is(err, group.ErrTransferring) {
			t.Errorf("membership change during a transfer = %v, want ErrTransferring", err)
		}
		n.Must("SET", "k", "3")
		if err := <-transferred; err == nil || !n.IsLeader() {
			t.Errorf("transfer to a partitioned node = %v, want an error and no change of leader", err)
		}
		if took := time.Since(began); took > 2*n.Config.Timing.Election+time.Second {
			t.Errorf("write waited %v, longer than the transfer timeout", took)
		}
		r.Net.HealAll()
		r.Wait("the transfer to succeed", func() bool { return n.TransferLeadership(context.Background(), target.Node) == nil })
		if v, err := r.Leader(n.Node).Get("k"); err != nil || v.Str != "3" {
			t.Errorf("GET k = %+v, %v; want 3", v, err)
		}
	}, "n1", "n2", "n3")
}

// The group accepts requests again after a transfer to a dead node.
func TestLeaderAcceptsWritesAfterFailedLeadershipTransfer(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		r.OpenAll()
		n, target := r.Leader(), r.Follower()
		r.Crash(target.Node)
		n.Must("SET", "k", "v")
		if err := n.TransferLeadership(context.Background(), target.Node); err == nil {
			t.Error("transfer to a crashed node succeeded")
		}
		n.Must("SET", "k", "v")
	}, "n1", "n2", "n3")
}

// The target receives all entries before it campaigns. Otherwise it would lose, and leave the group without a
// leader in the meantime.
func TestTransferTargetCatchesUpBeforeCampaigning(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		r.OpenAll()
		n, target := r.Leader(), r.Follower()
		n.Must("SET", "k", "0")
		r.Net.Delay(n.Node, target.Node, 100*time.Millisecond)
		term := n.Status().Term
		for range 20 {
			n.Must("SET", "k", "1")
		}
		if have := target.Status().LastLog; have >= n.Status().LastLog {
			t.Fatalf("target already has all %d entries, but the test needs it to lag", have)
		}
		grouptest.Must(t, n.TransferLeadership(context.Background(), target.Node))
		r.Wait("the transfer target to lead", target.IsLeader)
		if now := target.Status().Term; now != term+1 {
			t.Errorf("term went from %d to %d, want a single election", term, now)
		}
	}, "n1", "n2", "n3")
}

// Transfers fail because the target is unresponsive, and the leadership is then lost and regained. With the
// library's own transfer, the leader would reject all entries afterwards (hashicorp/raft#696).
func TestReelectedLeaderAcceptsWritesAfterFailedLeadershipTransfers(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		r.OpenAll()
		n, target := r.Leader(), r.Follower()
		n.Must("SET", "k", "1")
		r.Net.Delay(target.Node, n.Node, 8*time.Second) // delays the target's responses
		n.Must("SET", "k", "2")
		for range 3 {
			if err := n.TransferLeadership(context.Background(), target.Node); err == nil {
				t.Error("transfer to an unresponsive node succeeded")
			}
		}
		r.Net.Isolate(n.Node)
		r.Net.Delay(target.Node, n.Node, 0)
		r.Leader(n.Node).Must("SET", "k", "3")
		r.Net.HealAll()
		r.Wait("the first leader to be re-elected", func() bool {
			if n.IsLeader() {
				return true
			}
			next := r.Leader()
			return next.TransferLeadership(context.Background(), n.Node) == nil && r.Leader() == n
		})
		n.Must("SET", "k", "4")
	}, "n1", "n2", "n3")
}

// The test closes a loaded leader at various moments, with and without a quorum. Every Done must be called
// once, and no goroutine may leak.
func TestCloseCompletesAllRequestsInFlight(t *testing.T) {
	for i := range 12 {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			grouptest.Run(t, func(r *grouptest.Harness) {
				r.Heartbeats = i%2 == 0
				r.OpenAll()
				n := r.Leader()
				n.Must("SET", "k", "0")
				if i%3 == 0 {
					r.Net.Isolate(n.Node)
				} else {
					for _, other := range []string{"n1", "n2", "n3"} {
						r.Net.Latency(n.Node, other, time.Duration(i)*time.Millisecond)
					}
				}
				var asked, answered atomic.Int64
				stop := make(chan struct{})
				var wg sync.WaitGroup
				for j := range 8 {
					wg.Go(func() {
						for {
							asked.Add(2)
							n.Queue().Submit(&proposer.Proposal{Request: incr, Done: func(answer.Answer) { answered.Add(1) }})
							n.Reader().ReadIndex(j%2 == 0, func(error) { answered.Add(1) })
							select {
							case <-stop:
								return
							case <-time.After(time.Duration(j+1) * 700 * time.Microsecond):
							}
						}
					})
				}
				time.Sleep(time.Duration(i*17) * time.Millisecond)
				if err := n.Close(); err != nil {
					t.Error(err)
				}
				delete(r.Running, n.Node)
				close(stop)
				wg.Wait()
				r.Net.Crash(n.Node)
				time.Sleep(time.Minute)
				if asked.Load() != answered.Load() {
					t.Errorf("%d requests got %d callbacks, want one each", asked.Load(), answered.Load())
				}
			}, "n1", "n2", "n3")
		})
	}
}

// incr is a request from an unregistered proposer. Its entry is applied, but the request is rejected.
var incr = (&oplog.Request{Kind: oplog.Run, ProposerID: 99, Seq: 1, Calls: grouptest.OneCall("INCR", "k")}).Append(nil)

// The no-op waits for the corrupt entry, and its callback reads the state.
func TestReplicaThatFailsInApplyAnswersPendingReads(t *testing.T) {
	grouptest.RunScripted(t, func(r *grouptest.Harness) {
		n := r.Leader()
		n.Must("SET", "k", "v")
		r.Disks[n.Node].Stall()
		n.Raft().ApplyLog(raft.Log{Data: []byte("corrupt")}, 0)
		r.Wait("the followers to commit the entry", func() bool { return n.Status().Commit > n.Status().Applied })
		noOp := n.Send(n.Request(grouptest.Call("SET", "k", "x", "NX")), false)
		time.Sleep(50 * time.Millisecond) // for its ReadIndex round
		r.Disks[n.Node].Repair()
		if out := <-noOp; !errors.Is(out.Err, groupapi.ErrStopped) {
			t.Errorf("SET NX = %+v, want ErrStopped", out)
		}
		r.Wait("the call of Fatal", func() bool { return len(n.Failures()) == 1 })
	})
}

// The lease expires with its grants during a partition, and is reacquired afterwards.
func TestLeaderLeaseExpiresDuringPartition(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		r.Heartbeats = true
		r.Configure = func(c *group.Config) { c.Timing.LeaseGrant = 500 * time.Millisecond }
		r.OpenAll()
		lead := r.Leader()
		leased := func() bool { l := lead.Period(); return l != nil && lead.Lease().Valid(l) }
		r.Wait("the leader to get a lease", leased)
		for _, name := range []string{"a", "b", "c"} {
			if name != lead.Node {
				r.Net.Cut(lead.Node, name)
			}
		}
		time.Sleep(500 * time.Millisecond)
		if leased() {
			t.Error("lease is still valid after its grants expired")
		}
		r.Net.HealAll()
		r.Wait("a new lease", func() bool {
			now := r.Leader()
			l := now.Period()
			return l != nil && now.Lease().Valid(l)
		})
	}, "a", "b", "c")
}
