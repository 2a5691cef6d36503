package group

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group/applied"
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
				runGroup(t, func(r *harness) {
					r.heartbeats = rounds
					r.openAll()
					r.leader()
					r.changeLeaders(rand.New(rand.NewPCG(seed, 2)))
					r.checkClock()
				}, "n1", "n2", "n3")
			})
		}
	}
}

// changeLeaders writes and reads while the group changes its leader.
func (r *harness) changeLeaders(rnd *rand.Rand) {
	proposerID := int64(0)
	for range 60 {
		for _, s := range r.servers {
			name := string(s.ID)
			if r.running[name] == nil && rnd.IntN(3) == 0 {
				r.open(name)
			}
		}
		a, b := fmt.Sprintf("n%d", rnd.IntN(3)+1), fmt.Sprintf("n%d", rnd.IntN(3)+1)
		switch rnd.IntN(8) {
		case 0:
			if r.running[a] != nil && len(r.running) > 1 {
				r.crash(a)
			}
		case 1:
			r.net.Isolate(a)
		case 2:
			r.net.Cut(a, b)
		case 3, 4:
			r.net.HealAll()
			r.net.Delay(a, b, time.Duration(rnd.IntN(2)*rnd.IntN(800))*time.Millisecond)
		case 5:
			if n := r.running[a]; n != nil && n.IsLeader() {
				ctx, cancel := context.WithTimeout(context.Background(), time.Second)
				n.TransferLeadership(ctx, b)
				cancel()
			}
		}
		for end := time.Now().Add(time.Duration(rnd.IntN(4000)) * time.Millisecond); time.Now().Before(end); {
			time.Sleep(time.Duration(1+rnd.IntN(300_000)) * time.Microsecond)
			for _, n := range r.running {
				if n.IsLeader() {
					proposerID++
					id := uint64(1e6 + proposerID)
					n.submit(oplog.Request{Kind: oplog.RegisterProposer, ProposerID: id, Node: n.name})
					n.submit(oplog.Request{Kind: oplog.Run, ProposerID: id, Seq: 1, Calls: oneCall("SET", "k", "v", "PX", "1000")})
				}
			}
		}
	}
	r.net.HealAll()
	for _, s := range r.servers {
		if r.running[string(s.ID)] == nil {
			r.open(string(s.ID))
		}
	}
	r.leader()
	r.awaitConvergence()
}

// checkClock checks the timestamps in the committed log.
func (r *harness) checkClock() {
	r.t.Helper()
	// tolerance is in ms, because both the cluster clock and real time are rounded down to ms.
	const tolerance = 1
	n := r.leader()
	last, _ := r.disks[n.name].LastIndex()
	first, _ := r.disks[n.name].FirstIndex()
	clock, grants := int64(0), 0
	least := int64(1 << 62) // the lowest value of (cluster clock - real time) at any lock grant so far
	for i := first; i <= min(last, n.raft.CommitIndex()); i++ {
		var l raft.Log
		if err := r.disks[n.name].GetLog(i, &l); err != nil {
			r.t.Fatal(err)
		}
		if l.Type != raft.LogCommand {
			continue
		}
		e, err := applied.DecodeChecked(l.Data)
		if err != nil {
			r.t.Fatal(err)
		}
		if e.Term != l.Term {
			continue
		}
		clock = max(clock, e.Stamp)
		if early := clock - e.Wall - least; early > tolerance {
			r.t.Errorf("entry %d: the clock ran ahead of a grant by %d ms", i, early)
			return
		}
		if len(e.Requests) > 0 {
			least = min(least, clock-e.Wall)
			grants++
		}
	}
	if grants < 50 {
		r.t.Errorf("only %d grants in %d entries", grants, last)
	}
}

// Two of three replicas were down, and one of them becomes leader with a clock far behind the third replica's
// estimate. A lock granted by that clock must not expire early when the third replica reconnects.
func TestLockDoesNotExpireEarlyWhenReplicaWithLaterClockRejoins(t *testing.T) {
	for _, late := range []time.Duration{0, 50 * time.Millisecond, 5 * time.Second} {
		t.Run(late.String(), func(t *testing.T) {
			runGroup(t, func(r *harness) {
				r.heartbeats = true
				r.openAll()
				r.leader().must("SET", "k", "v")
				r.awaitConvergence()
				r.crash("n1")
				r.crash("n2")
				time.Sleep(time.Minute)
				for _, other := range []string{"n1", "n2"} {
					r.net.Delay("n3", other, late)
				}
				r.net.CutOneWay("n3", "n1") // n3 neither becomes leader nor learns that the lock was granted
				r.net.CutOneWay("n3", "n2")
				r.open("n1")
				r.open("n2")
				n := r.leader("n3")
				asked := time.Now()
				n.must("SET", "lock", "me", "PX", "20000")
				r.net.HealAll()
				r.wait("the lock to expire", func() bool {
					v, err := n.get("lock")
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
	runGroup(t, func(r *harness) {
		r.heartbeats = true
		r.openAll()
		r.leader().must("SET", "lock", "me", "PX", "3600000")
		r.awaitConvergence()
		r.crash("n1")
		r.crash("n2")
		time.Sleep(time.Minute)
		r.net.Isolate("n3")
		r.open("n1")
		r.open("n2")
		first := r.leader("n3")
		second := map[string]string{"n1": "n2", "n2": "n1"}[first.name]
		right := func(n *replica) {
			t.Helper()
			r.wait("the cluster wall time to be set", func() bool { _, ok := n.WallTime(); return ok })
			ms, _ := n.WallTime()
			if ahead := time.Until(time.UnixMilli(ms)); ahead.Abs() > time.Second {
				t.Errorf("cluster wall time under leader %s is off by %v, want at most 1s", n.name, ahead)
			}
		}
		time.Sleep(2 * clockLogInterval) // long enough for the leader to record its clock in an otherwise empty entry
		right(first)
		// The next leader polls n3's clock before n3 has caught up.
		r.net.HealAll()
		for _, other := range []string{"n1", "n2"} {
			r.net.Delay("n3", other, 100*time.Millisecond)
		}
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		must(t, first.TransferLeadership(ctx, second))
		n := r.leader(first.name)
		right(n)
		time.Sleep(2 * clockLogInterval)
		right(n)
	}, "n1", "n2", "n3")
}

// A leader that has just restarted continues from the clock of a replica that stayed up.
func TestRestartedLeaderAdoptsClockOfRunningReplica(t *testing.T) {
	runGroup(t, func(r *harness) {
		r.heartbeats = true
		r.openAll()
		r.leader().must("SET", "lock", "me", "PX", "60000")
		asked := time.Now()
		r.awaitConvergence()
		r.crash("n1")
		r.crash("n2")
		time.Sleep(40 * time.Second)
		r.open("n1")
		r.open("n2")
		n := r.leader()
		if n.name == "n3" {
			ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
			defer cancel()
			must(t, n.TransferLeadership(ctx, "n1"))
			n = r.leader("n3")
		}
		r.wait("the lock to expire", func() bool {
			v, err := n.get("lock")
			return err == nil && v.Kind == resp.Nil
		})
		if held := time.Since(asked); held < 60*time.Second || held > 65*time.Second {
			t.Errorf("lock with a TTL of 60s expired after %v", held)
		}
	}, "n1", "n2", "n3")
}

// The leader wakes up for the earliest key expiry, even one that was set while it waited for a later one.
func TestKeysExpireOnTimeWhenEarlierDeadlineIsAdded(t *testing.T) {
	runGroup(t, func(r *harness) {
		n := r.open("v")
		r.leader()
		for _, s := range []int{9, 5, 2, 7} {
			n.must("SET", fmt.Sprint(s), "v", "PX", fmt.Sprint(s*1000))
		}
		began := time.Now()
		for left, s := range []int{2, 5, 7, 9} {
			time.Sleep(time.Until(began.Add(time.Duration(s)*time.Second - 50*time.Millisecond)))
			if v := n.Read(oneCall("DBSIZE"))[0]; v.Int != int64(4-left) {
				t.Errorf("just before the %d s deadline: unexpected DBSIZE %d", s, v.Int)
			}
			time.Sleep(100 * time.Millisecond)
			if v := n.Read(oneCall("DBSIZE"))[0]; v.Int != int64(3-left) {
				t.Errorf("just after the %d s deadline: unexpected DBSIZE %d", s, v.Int)
			}
		}
	}, "v")
}

// With a key that expires in 300 years, the only entries are the periodic ones that record the clock.
func TestKeyWithDistantExpiryCausesOnlyPeriodicLogEntries(t *testing.T) {
	runGroup(t, func(r *harness) {
		n := r.open("v")
		r.leader()
		for _, px := range []string{"9999999999999", "9000000000000000000"} {
			if v := n.must("SET", "k", "v", "PX", px); v.Str != "OK" {
				t.Fatalf("SET k v PX %s = %+v, want OK", px, v)
			}
			before := n.Status().Entries
			time.Sleep(time.Minute)
			if more := n.Status().Entries - before; more > int64(time.Minute/clockLogInterval) {
				t.Errorf("%d entries in an idle minute with a deadline %s ms away", more, px)
			}
		}
	}, "v")
}
