package group

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group/answer"
	"phonond/cluster/internal/group/applied"
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/proposer"
	"phonond/cluster/internal/placement"
	"phonond/fsm/oplog"
	"phonond/redisproto/resp"
)

// The test writes increasing numbers under delays and partitions, including one-way partitions, and reads from
// every replica that believes it is the leader. No read may return less than the last value acknowledged before
// it began.
//
//test:long
func TestReadsAreLinearizable(t *testing.T) {
	if testing.Short() {
		t.Skip("takes several seconds")
	}
	for _, rounds := range []bool{false, true} {
		for seed := range uint64(4) {
			t.Run(fmt.Sprintf("rounds=%v/seed=%d", rounds, seed), func(t *testing.T) {
				runGroup(t, func(r *harness) {
					r.heartbeats = rounds
					r.openAll()
					r.leader()
					r.checkLinearizable(rand.New(rand.NewPCG(seed, 1)))
				}, "n1", "n2", "n3")
			})
		}
	}
}

// checkLinearizable runs one history of [TestReadsAreLinearizable].
func (r *harness) checkLinearizable(rnd *rand.Rand) {
	var acked, reads atomic.Int64
	stop := make(chan struct{})
	var wg sync.WaitGroup
	every := func(d time.Duration, f func()) {
		wg.Go(func() {
			for {
				select {
				case <-stop:
					return
				case <-time.After(d):
					f()
				}
			}
		})
	}
	// Writes are sequential, each with a new proposer ID. So the last acknowledged value is the highest, and a
	// write with an unknown outcome is never retried.
	next := int64(0)
	every(17*time.Millisecond, func() {
		for _, n := range r.running {
			if n.IsLeader() {
				next++
				if _, err := n.once(next, "SET", "k", strconv.FormatInt(next, 10)); err == nil {
					acked.Store(next)
				}
			}
		}
	})
	for _, n := range r.running {
		for range 2 {
			every(11*time.Millisecond, func() {
				least := acked.Load()
				v, err := n.get("k")
				if err != nil {
					return
				}
				reads.Add(1)
				if have, _ := strconv.ParseInt(v.Str, 10, 64); have < least {
					r.t.Errorf("stale read: %s returned %d after %d was acknowledged", n.name, have, least)
				}
			})
		}
	}
	names := []string{"n1", "n2", "n3"}
	for range 12 {
		a, b := names[rnd.IntN(3)], names[rnd.IntN(3)]
		switch rnd.IntN(5) {
		case 0:
			r.net.Isolate(a)
		case 1:
			r.net.CutOneWay(a, b)
		case 2: // delay one direction only
			r.net.Delay(a, b, time.Duration(rnd.IntN(1500))*time.Millisecond)
		case 3:
			if lead := r.running[a]; lead.IsLeader() {
				wg.Go(func() {
					ctx, cancel := context.WithTimeout(context.Background(), time.Second)
					defer cancel()
					lead.TransferLeadership(ctx, b)
				})
			}
		case 4:
			r.net.HealAll()
		}
		time.Sleep(time.Duration(rnd.IntN(1500)) * time.Millisecond)
	}
	r.net.HealAll()
	for _, a := range names {
		for _, b := range names {
			r.net.Delay(a, b, 0)
		}
	}
	time.Sleep(15 * time.Second)
	close(stop)
	wg.Wait()
	if reads.Load() < 20 || acked.Load() < 20 {
		r.t.Errorf("only %d reads and %d writes succeeded, want at least 20 of each", reads.Load(), acked.Load())
	}
	r.awaitConvergence()
}

// once executes one command under a new proposer ID.
func (n *replica) once(proposerID int64, args ...string) (resp.Value, error) {
	id := uint64(1e6 + proposerID)
	open := n.submit(oplog.Request{Kind: oplog.RegisterProposer, ProposerID: id, Node: n.name})
	run := n.submit(oplog.Request{Kind: oplog.Run, ProposerID: id, Seq: 1, Calls: oneCall(args...)})
	<-open
	out := <-run
	if out.err != nil {
		return resp.Value{}, out.err
	}
	return out.replies[0], nil
}

// A leader encodes an entry, but loses and regains the leadership before the entry reaches the log. Its
// timestamp and reads belong to the old term, so it must not be applied.
func TestEntryEncodedInOlderTermIsNotApplied(t *testing.T) {
	runGroup(t, func(r *harness) {
		r.openAll()
		n := r.leader()
		n.must("SET", "k", "1")
		clock := n.Clock()
		lead := n.lead.Current()
		e := oplog.Entry{Term: lead.Term - 1, Stamp: lead.Now() + 1e9, Requests: []oplog.Request{n.request(call("INCR", "k"))}}
		f := n.raft.ApplyLog(raft.Log{Data: applied.AppendChecksum(e.Append(nil))}, 0)
		must(t, f.Error())
		if !f.Response().(applied.Result).Void {
			t.Error("the entry is not void")
		}
		if v := n.must("GET", "k"); v.Str != "1" {
			t.Errorf("entry of an older term was applied: GET k = %+v", v)
		}
		if n.Clock()-clock > 1000 {
			t.Errorf("entry of an older term advanced the clock by %d ms", n.Clock()-clock)
		}
		r.awaitConvergence()
	}, "n1", "n2", "n3")
}

func TestLeadershipTransfersOnlyToVoters(t *testing.T) {
	runGroup(t, func(r *harness) {
		r.openAll()
		n := r.leader()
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
		target := r.follower()
		if err := n.TransferLeadership(ctx, target.name); err != nil {
			t.Error(err)
		}
		if r.leader(n.name) != target {
			t.Errorf("transfer target %s is not the leader", target.name)
		}
		target.must("SET", "k", "v")
		if _, err := n.do("SET", "k", "v"); !errors.Is(err, groupapi.ErrNotLeader) {
			t.Errorf("SET on the former leader = %v, want ErrNotLeader", err)
		}
	}, "n1", "n2", "n3", "l1")
}

// Requests that arrive during a leadership transfer are not rejected; they run after the transfer fails.
func TestRequestsDuringFailedLeadershipTransferSucceedAfterwards(t *testing.T) {
	runGroup(t, func(r *harness) {
		r.openAll()
		n, target := r.leader(), r.follower()
		n.must("SET", "k", "1")
		r.net.Isolate(target.name)
		n.must("SET", "k", "2") // the transfer target does not receive this entry
		began := time.Now()
		transferred := make(chan error, 1)
		go func() { transferred <- n.TransferLeadership(context.Background(), target.name) }()
		r.wait("the transfer to start", n.members.transferring.Load)
		if err := n.TransferLeadership(context.Background(), target.name); !errors.Is(err, ErrTransferring) {
			t.Errorf("concurrent transfer = %v, want ErrTransferring", err)
		}
		if err := n.ChangeMembership(placement.Step{Action: placement.Add, Name: "n4"}); !errors.Is(err, ErrTransferring) {
			t.Errorf("membership change during a transfer = %v, want ErrTransferring", err)
		}
		n.must("SET", "k", "3")
		if err := <-transferred; err == nil || !n.IsLeader() {
			t.Errorf("transfer to a partitioned node = %v, want an error and no change of leader", err)
		}
		if took := time.Since(began); took > 2*n.cfg.Timing.Election+time.Second {
			t.Errorf("write waited %v, longer than the transfer timeout", took)
		}
		r.net.HealAll()
		r.wait("the transfer to succeed", func() bool { return n.TransferLeadership(context.Background(), target.name) == nil })
		if v, err := r.leader(n.name).get("k"); err != nil || v.Str != "3" {
			t.Errorf("GET k = %+v, %v; want 3", v, err)
		}
	}, "n1", "n2", "n3")
}

// The group accepts requests again after a transfer to a dead node.
func TestLeaderAcceptsWritesAfterFailedLeadershipTransfer(t *testing.T) {
	runGroup(t, func(r *harness) {
		r.openAll()
		n, target := r.leader(), r.follower()
		r.crash(target.name)
		n.must("SET", "k", "v")
		if err := n.TransferLeadership(context.Background(), target.name); err == nil {
			t.Error("transfer to a crashed node succeeded")
		}
		n.must("SET", "k", "v")
	}, "n1", "n2", "n3")
}

// The target receives all entries before it campaigns. Otherwise it would lose, and leave the group without a
// leader in the meantime.
func TestTransferTargetCatchesUpBeforeCampaigning(t *testing.T) {
	runGroup(t, func(r *harness) {
		r.openAll()
		n, target := r.leader(), r.follower()
		n.must("SET", "k", "0")
		r.net.Delay(n.name, target.name, 100*time.Millisecond)
		term := n.raft.CurrentTerm()
		for range 20 {
			n.must("SET", "k", "1")
		}
		if have := target.raft.LastIndex(); have >= n.raft.LastIndex() {
			t.Fatalf("target already has all %d entries, but the test needs it to lag", have)
		}
		must(t, n.TransferLeadership(context.Background(), target.name))
		r.wait("the transfer target to lead", target.IsLeader)
		if now := target.raft.CurrentTerm(); now != term+1 {
			t.Errorf("term went from %d to %d, want a single election", term, now)
		}
	}, "n1", "n2", "n3")
}

// Transfers fail because the target is unresponsive, and the leadership is then lost and regained. With the
// library's own transfer, the leader would reject all entries afterwards (hashicorp/raft#696).
func TestReelectedLeaderAcceptsWritesAfterFailedLeadershipTransfers(t *testing.T) {
	runGroup(t, func(r *harness) {
		r.openAll()
		n, target := r.leader(), r.follower()
		n.must("SET", "k", "1")
		r.net.Delay(target.name, n.name, 8*time.Second) // delays the target's responses
		n.must("SET", "k", "2")
		for range 3 {
			if err := n.TransferLeadership(context.Background(), target.name); err == nil {
				t.Error("transfer to an unresponsive node succeeded")
			}
		}
		r.net.Isolate(n.name)
		r.net.Delay(target.name, n.name, 0)
		r.leader(n.name).must("SET", "k", "3")
		r.net.HealAll()
		r.wait("the first leader to be re-elected", func() bool {
			if n.IsLeader() {
				return true
			}
			next := r.leader()
			return next.TransferLeadership(context.Background(), n.name) == nil && r.leader() == n
		})
		n.must("SET", "k", "4")
	}, "n1", "n2", "n3")
}

// The test closes a loaded leader at various moments, with and without a quorum. Every Done must be called
// once, and no goroutine may leak.
func TestCloseCompletesAllRequestsInFlight(t *testing.T) {
	for i := range 12 {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			runGroup(t, func(r *harness) {
				r.heartbeats = i%2 == 0
				r.openAll()
				n := r.leader()
				n.must("SET", "k", "0")
				if i%3 == 0 {
					r.net.Isolate(n.name)
				} else {
					for _, other := range []string{"n1", "n2", "n3"} {
						r.net.Latency(n.name, other, time.Duration(i)*time.Millisecond)
					}
				}
				var asked, answered atomic.Int64
				stop := make(chan struct{})
				var wg sync.WaitGroup
				for j := range 8 {
					wg.Go(func() {
						for {
							asked.Add(2)
							n.queue.Submit(&proposer.Proposal{Request: incr, Done: func(answer.Answer) { answered.Add(1) }})
							n.reader.ReadIndex(j%2 == 0, func(error) { answered.Add(1) })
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
				delete(r.running, n.name)
				close(stop)
				wg.Wait()
				r.net.Crash(n.name)
				time.Sleep(time.Minute)
				if asked.Load() != answered.Load() {
					t.Errorf("%d requests got %d callbacks, want one each", asked.Load(), answered.Load())
				}
			}, "n1", "n2", "n3")
		})
	}
}

// incr is a request from an unregistered proposer. Its entry is applied, but the request is rejected.
var incr = (&oplog.Request{Kind: oplog.Run, ProposerID: 99, Seq: 1, Calls: oneCall("INCR", "k")}).Append(nil)
