package reads_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"phonond/cluster/internal/group/grouptest"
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
				grouptest.Run(t, func(r *grouptest.Harness) {
					r.Heartbeats = rounds
					r.OpenAll()
					r.Leader()
					checkLinearizable(r, rand.New(rand.NewPCG(seed, 1)))
				}, "n1", "n2", "n3")
			})
		}
	}
}

// checkLinearizable runs one history of [TestReadsAreLinearizable].
func checkLinearizable(r *grouptest.Harness, rnd *rand.Rand) {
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
		for _, n := range r.Running {
			if n.IsLeader() {
				next++
				if _, err := once(n, next, "SET", "k", strconv.FormatInt(next, 10)); err == nil {
					acked.Store(next)
				}
			}
		}
	})
	for _, n := range r.Running {
		for range 2 {
			every(11*time.Millisecond, func() {
				least := acked.Load()
				v, err := n.Get("k")
				if err != nil {
					return
				}
				reads.Add(1)
				if have, _ := strconv.ParseInt(v.Str, 10, 64); have < least {
					r.T.Errorf("stale read: %s returned %d after %d was acknowledged", n.Node, have, least)
				}
			})
		}
	}
	names := []string{"n1", "n2", "n3"}
	for range 12 {
		a, b := names[rnd.IntN(3)], names[rnd.IntN(3)]
		switch rnd.IntN(5) {
		case 0:
			r.Net.Isolate(a)
		case 1:
			r.Net.CutOneWay(a, b)
		case 2: // delay one direction only
			r.Net.Delay(a, b, time.Duration(rnd.IntN(1500))*time.Millisecond)
		case 3:
			if lead := r.Running[a]; lead.IsLeader() {
				wg.Go(func() {
					ctx, cancel := context.WithTimeout(context.Background(), time.Second)
					defer cancel()
					lead.TransferLeadership(ctx, b)
				})
			}
		case 4:
			r.Net.HealAll()
		}
		time.Sleep(time.Duration(rnd.IntN(1500)) * time.Millisecond)
	}
	r.Net.HealAll()
	for _, a := range names {
		for _, b := range names {
			r.Net.Delay(a, b, 0)
		}
	}
	time.Sleep(15 * time.Second)
	close(stop)
	wg.Wait()
	if reads.Load() < 20 || acked.Load() < 20 {
		r.T.Errorf("only %d reads and %d writes succeeded, want at least 20 of each", reads.Load(), acked.Load())
	}
	r.AwaitConvergence()
}

// once executes one command under a new proposer ID.
func once(n *grouptest.Replica, proposerID int64, args ...string) (resp.Value, error) {
	id := uint64(1e6 + proposerID)
	open := n.Propose(oplog.Request{Kind: oplog.RegisterProposer, ProposerID: id, Node: n.Node})
	run := n.Propose(oplog.Request{Kind: oplog.Run, ProposerID: id, Seq: 1, Calls: grouptest.OneCall(args...)})
	<-open
	out := <-run
	if out.Err != nil {
		return resp.Value{}, out.Err
	}
	return out.Replies[0], nil
}
