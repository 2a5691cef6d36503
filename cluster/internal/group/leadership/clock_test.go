package leadership_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group/applied"
	"phonond/cluster/internal/group/grouptest"
	"phonond/cluster/internal/group/leadership"
	"phonond/fsm/oplog"
	"phonond/redisproto/resp"
)

// The test runs random histories with crashes, restarts, partitions and leadership transfers. All replicas
// share one wall clock, which every entry records. If a lock is granted at real time g with timestamp c(g), and
// a later entry has timestamp c(x) at real time x, then c(x)-c(g) <= x-g must hold, or the lock would expire
// early.
//
//test:long
func TestClusterClockNeverOutrunsRealTime(t *testing.T) {
	if testing.Short() {
		t.Skip("takes several seconds")
	}
	for _, rounds := range []bool{false, true} {
		for seed := range uint64(8) {
			t.Run(fmt.Sprintf("rounds=%v/seed=%d", rounds, seed), func(t *testing.T) {
				grouptest.Run(t, func(r *grouptest.Harness) {
					r.Heartbeats = rounds
					r.OpenAll()
					r.Leader()
					changeLeaders(r, rand.New(rand.NewPCG(seed, 2)))
					checkClock(r)
				}, "n1", "n2", "n3")
			})
		}
	}
}

// changeLeaders writes and reads while the group changes its leader.
func changeLeaders(r *grouptest.Harness, rnd *rand.Rand) {
	proposerID := int64(0)
	for range 60 {
		for _, s := range r.Servers {
			name := string(s.ID)
			if r.Running[name] == nil && rnd.IntN(3) == 0 {
				r.Open(name)
			}
		}
		a, b := fmt.Sprintf("n%d", rnd.IntN(3)+1), fmt.Sprintf("n%d", rnd.IntN(3)+1)
		switch rnd.IntN(8) {
		case 0:
			if r.Running[a] != nil && len(r.Running) > 1 {
				r.Crash(a)
			}
		case 1:
			r.Net.Isolate(a)
		case 2:
			r.Net.Cut(a, b)
		case 3, 4:
			r.Net.HealAll()
			r.Net.Delay(a, b, time.Duration(rnd.IntN(2)*rnd.IntN(800))*time.Millisecond)
		case 5:
			if n := r.Running[a]; n != nil && n.IsLeader() {
				ctx, cancel := context.WithTimeout(context.Background(), time.Second)
				n.TransferLeadership(ctx, b)
				cancel()
			}
		}
		for end := time.Now().Add(time.Duration(rnd.IntN(4000)) * time.Millisecond); time.Now().Before(end); {
			time.Sleep(time.Duration(1+rnd.IntN(300_000)) * time.Microsecond)
			for _, n := range r.Running {
				if n.IsLeader() {
					proposerID++
					id := uint64(1e6 + proposerID)
					n.Propose(oplog.Request{Kind: oplog.RegisterProposer, ProposerID: id, Node: n.Node})
					n.Propose(oplog.Request{Kind: oplog.Run, ProposerID: id, Seq: 1, Calls: grouptest.OneCall("SET", "k", "v", "PX", "1000")})
				}
			}
		}
	}
	r.Net.HealAll()
	for _, s := range r.Servers {
		if r.Running[string(s.ID)] == nil {
			r.Open(string(s.ID))
		}
	}
	r.Leader()
	r.AwaitConvergence()
}

// checkClock checks the timestamps in the committed log.
func checkClock(r *grouptest.Harness) {
	r.T.Helper()
	// tolerance is in ms, because both the cluster clock and real time are rounded down to ms.
	const tolerance = 1
	n := r.Leader()
	last, _ := r.Disks[n.Node].LastIndex()
	first, _ := r.Disks[n.Node].FirstIndex()
	clock, grants := int64(0), 0
	least := int64(1 << 62) // the lowest value of (cluster clock - real time) at any lock grant so far
	for i := first; i <= min(last, n.Status().Commit); i++ {
		var l raft.Log
		if err := r.Disks[n.Node].GetLog(i, &l); err != nil {
			r.T.Fatal(err)
		}
		if l.Type != raft.LogCommand {
			continue
		}
		e, err := applied.DecodeChecked(l.Data)
		if err != nil {
			r.T.Fatal(err)
		}
		if e.Term != l.Term {
			continue
		}
		clock = max(clock, e.Stamp)
		if early := clock - e.Wall - least; early > tolerance {
			r.T.Errorf("entry %d: the clock ran ahead of a grant by %d ms", i, early)
			return
		}
		if len(e.Requests) > 0 && !leadership.OpensTerm(l.Data) {
			least = min(least, clock-e.Wall)
			grants++
		}
	}
	if grants < 50 {
		r.T.Errorf("only %d grants in %d entries", grants, last)
	}
}

// Two of three replicas were down, and one of them becomes leader with a clock far behind the third replica's
// estimate. A lock granted by that clock must not expire early when the third replica reconnects.
func TestLockDoesNotExpireEarlyWhenReplicaWithLaterClockRejoins(t *testing.T) {
	for _, late := range []time.Duration{0, 50 * time.Millisecond, 5 * time.Second} {
		t.Run(late.String(), func(t *testing.T) {
			grouptest.Run(t, func(r *grouptest.Harness) {
				r.Heartbeats = true
				r.OpenAll()
				r.Leader().Must("SET", "k", "v")
				r.AwaitConvergence()
				r.Crash("n1")
				r.Crash("n2")
				time.Sleep(time.Minute)
				for _, other := range []string{"n1", "n2"} {
					r.Net.Delay("n3", other, late)
				}
				r.Net.CutOneWay("n3", "n1") // n3 neither becomes leader nor learns that the lock was granted
				r.Net.CutOneWay("n3", "n2")
				r.Open("n1")
				r.Open("n2")
				n := r.Leader("n3")
				asked := time.Now()
				n.Must("SET", "lock", "me", "PX", "20000")
				r.Net.HealAll()
				r.Wait("the lock to expire", func() bool {
					v, err := n.Get("lock")
					return err == nil && v.Kind == resp.Nil
				})
				if held := time.Since(asked); held < 20*time.Second {
					t.Errorf("lock with a TTL of 20s expired after %v", held)
				}
			}, "n1", "n2", "n3")
		})
	}
}

// Two replicas have a cluster clock a minute behind that of the third, which never heard from their leader. The
// next leader must not adopt the third replica's clock, or the cluster wall time would jump a minute ahead.
func TestNewLeaderIgnoresClockOfStaleReplica(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		r.Heartbeats = true
		r.OpenAll()
		r.Leader().Must("SET", "lock", "me", "PX", "3600000")
		r.AwaitConvergence()
		r.Crash("n1")
		r.Crash("n2")
		time.Sleep(time.Minute)
		r.Net.Isolate("n3")
		r.Open("n1")
		r.Open("n2")
		first := r.Leader("n3")
		second := map[string]string{"n1": "n2", "n2": "n1"}[first.Node]
		right := func(n *grouptest.Replica) {
			t.Helper()
			r.Wait("the cluster wall time to be set", func() bool { _, ok := n.WallTime(); return ok })
			ms, _ := n.WallTime()
			if ahead := time.Until(time.UnixMilli(ms)); ahead.Abs() > time.Second {
				t.Errorf("cluster wall time under leader %s is off by %v, want at most 1s", n.Node, ahead)
			}
		}
		time.Sleep(2 * grouptest.ClockLogInterval) // long enough for the leader to record its clock in an otherwise empty entry
		right(first)
		// The next leader polls n3's clock before n3 has caught up.
		r.Net.HealAll()
		for _, other := range []string{"n1", "n2"} {
			r.Net.Delay("n3", other, 100*time.Millisecond)
		}
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		grouptest.Must(t, first.TransferLeadership(ctx, second))
		n := r.Leader(first.Node)
		right(n)
		time.Sleep(2 * grouptest.ClockLogInterval)
		right(n)
	}, "n1", "n2", "n3")
}

// A leader that has just restarted continues from the clock of a replica that stayed up.
func TestRestartedLeaderAdoptsClockOfRunningReplica(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		r.Heartbeats = true
		r.OpenAll()
		r.Leader().Must("SET", "lock", "me", "PX", "60000")
		asked := time.Now()
		r.AwaitConvergence()
		r.Crash("n1")
		r.Crash("n2")
		time.Sleep(40 * time.Second)
		r.Open("n1")
		r.Open("n2")
		n := r.Leader()
		if n.Node == "n3" {
			ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
			defer cancel()
			grouptest.Must(t, n.TransferLeadership(ctx, "n1"))
			n = r.Leader("n3")
		}
		r.Wait("the lock to expire", func() bool {
			v, err := n.Get("lock")
			return err == nil && v.Kind == resp.Nil
		})
		if held := time.Since(asked); held < 60*time.Second || held > 65*time.Second {
			t.Errorf("lock with a TTL of 60s expired after %v", held)
		}
	}, "n1", "n2", "n3")
}

// The leader wakes up for the earliest key expiry, even one that was set while it waited for a later one.
func TestKeysExpireOnTimeWhenEarlierDeadlineIsAdded(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		n := r.Open("v")
		r.Leader()
		for _, s := range []int{9, 5, 2, 7} {
			n.Must("SET", fmt.Sprint(s), "v", "PX", fmt.Sprint(s*1000))
		}
		began := time.Now()
		for left, s := range []int{2, 5, 7, 9} {
			time.Sleep(time.Until(began.Add(time.Duration(s)*time.Second - 50*time.Millisecond)))
			if v := n.Read(grouptest.OneCall("DBSIZE"))[0]; v.Int != int64(4-left) {
				t.Errorf("just before the %d s deadline: unexpected DBSIZE %d", s, v.Int)
			}
			time.Sleep(100 * time.Millisecond)
			if v := n.Read(grouptest.OneCall("DBSIZE"))[0]; v.Int != int64(3-left) {
				t.Errorf("just after the %d s deadline: unexpected DBSIZE %d", s, v.Int)
			}
		}
	}, "v")
}

// With a key that expires in 300 years, the only entries are the periodic ones that record the clock.
func TestKeyWithDistantExpiryCausesOnlyPeriodicLogEntries(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		n := r.Open("v")
		r.Leader()
		for _, px := range []string{"9999999999999", "9000000000000000000"} {
			if v := n.Must("SET", "k", "v", "PX", px); v.Str != "OK" {
				t.Fatalf("SET k v PX %s = %+v, want OK", px, v)
			}
			before := n.Status().Entries
			time.Sleep(time.Minute)
			if more := n.Status().Entries - before; more > int64(time.Minute/grouptest.ClockLogInterval) {
				t.Errorf("%d entries in an idle minute with a deadline %s ms away", more, px)
			}
		}
	}, "v")
}
