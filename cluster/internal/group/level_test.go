package group_test

import (
	"errors"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/applied"
	"phonond/cluster/internal/group/everywhere"
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/grouptest"
	"phonond/cluster/status"
	"phonond/fsm"
	"phonond/fsm/oplog"
	"phonond/redisproto/feature"
	"phonond/redisproto/replybudget"
)

// jobs is a hash in which HSET could set the field of a job up to feature level 6.
const jobs, jobField = "phonon_r.completions", "1.dead"

// withoutLevel configures a replica that logs no level, like the system group's or one of release 0.3.0.
func withoutLevel(cfg *group.Config) { cfg.FeatureLevel = nil }

// writeOldLog leaves stopped replicas whose log is at the given level, and sets the field of a job.
func writeOldLog(r *grouptest.Harness, level int) {
	r.Configure = withoutLevel
	r.OpenAll()
	n := r.Leader()
	if level != 0 {
		n.Must(fsm.SetLevel, strconv.Itoa(level))
	}
	n.Must("HSET", jobs, jobField, "old")
	crashAll(r)
	r.Configure = nil
}

func crashAll(r *grouptest.Harness) {
	for name := range r.Running {
		r.Crash(name)
	}
}

func loggedLevel(n *grouptest.Replica) (level int) {
	n.View(func(m fsm.State) { level = m.Level() })
	return level
}

func loggedEntries(n *grouptest.Replica) (entries []*oplog.Entry) {
	t, logs := n.Harness.T, n.Config.Storage.Logs
	last, err := logs.LastIndex()
	grouptest.Must(t, err)
	for index := uint64(1); index <= last; index++ {
		var l raft.Log
		grouptest.Must(t, logs.GetLog(index, &l))
		if l.Type == raft.LogCommand {
			e, err := applied.DecodeChecked(l.Data)
			grouptest.Must(t, err)
			entries = append(entries, e)
		}
	}
	return entries
}

// loggedRequests returns the number of requests in a replica's log.
func loggedRequests(n *grouptest.Replica) (count int) {
	for _, e := range loggedEntries(n) {
		count += len(e.Requests)
	}
	return count
}

func TestLeaderOfOldLogWaitsForTheClusterAndLogsItsLevelBeforeItServes(t *testing.T) {
	for _, old := range []int{0, fsm.FirstLoggedLevel} {
		grouptest.Run(t, func(r *grouptest.Harness) {
			writeOldLog(r, old)
			var level atomic.Int64
			level.Store(feature.Lowest - 1)
			r.Configure = func(cfg *group.Config) { cfg.FeatureLevel = func() int { return int(level.Load()) } }
			r.OpenAll()
			r.Wait("an election", func() bool { return r.Running["a"].Leader() != "" })
			elected := r.Running[r.Running["a"].Leader()]
			requests := loggedRequests(elected)
			time.Sleep(time.Second)
			last := elected.Status().Commit

			time.Sleep(time.Minute)
			_, readErr := elected.Query("HGET", jobs, jobField)
			_, writeErr := elected.Do("SET", "k", "v")
			if !errors.Is(readErr, groupapi.ErrNotLeader) || !errors.Is(writeErr, groupapi.ErrNotLeader) {
				t.Errorf("below the lowest level, a read got %v and a write %v; want ErrNotLeader", readErr, writeErr)
			}
			if elected.Status().Commit != last || loggedRequests(elected) != requests || loggedLevel(elected) != old {
				t.Errorf("the leader has logged something while it waited; its level is %d", loggedLevel(elected))
			}

			r.Net.Isolate(elected.Node)
			r.Wait("its successor", func() bool { return r.Running["a"].Leader() != elected.Node })
			level.Store(feature.Lowest)
			n := r.Leader(elected.Node)
			if got := loggedLevel(n); got != feature.Lowest {
				t.Errorf("the leader serves at level %d, want %d", got, feature.Lowest)
			}
			if v, err := n.Query("HGET", jobs, jobField); err != nil || v.Str != "old" {
				t.Errorf("the old entry has left %+v, %v; want its field", v, err)
			}
			if v, err := n.Do("HSET", jobs, jobField, "new"); err != nil || !v.IsError() {
				t.Errorf("the first write got %+v, %v; want today's refusal", v, err)
			}
			r.Net.HealAll()
			r.AwaitConvergence()
		}, "a", "b", "c")
	}
}

func TestLeaderLogsNothingMoreOnceTheLogHasTheLowestLevel(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		// The node's copy of the metadata may lag behind the log, or be ahead of it.
		for _, level := range []int{feature.Lowest, feature.Lowest, feature.Lowest - 1, feature.Highest} {
			r.Configure = func(cfg *group.Config) { cfg.FeatureLevel = func() int { return level } }
			r.OpenAll()
			n := r.Leader()
			if requests := loggedRequests(n); requests != 1 || loggedLevel(n) != feature.Lowest {
				t.Fatalf("at level %d, the log has %d requests and level %d; want only the first leader's",
					level, requests, loggedLevel(n))
			}
			crashAll(r)
		}
	}, "a")
}

func TestGroupWithoutLevelServesAtLevelZero(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		r.Configure = withoutLevel
		r.OpenAll()
		n := r.Leader()
		n.Must("SET", "k", "v")
		if got := loggedLevel(n); got != 0 {
			t.Errorf("the logged level is %d, want 0", got)
		}
	}, "a")
}

func TestOldLogIsReadOnFullDisks(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		writeOldLog(r, 0)
		grouptest.WithSpace(r).All(status.SpaceFull)
		r.OpenAll()
		if v, err := r.Leader().Query("HGET", jobs, jobField); err != nil || v.Str != "old" {
			t.Errorf("HGET = %+v, %v; want the old value", v, err)
		}
	}, "a", "b", "c")
}

// Release 0.7.0 can decode neither.
func TestAllowancesAndCapacitiesWaitForTheirLevel(t *testing.T) {
	for _, level := range []int{feature.Allowances - 1, feature.Allowances} {
		grouptest.Run(t, func(r *grouptest.Harness) {
			r.Configure = func(cfg *group.Config) {
				cfg.FeatureLevel = func() int { return level }
				cfg.Capacity = func() groupapi.Capacity { return groupapi.Capacity{Bytes: 1 << 30, Groups: 1} }
			}
			r.OpenAll()
			n := r.Leader()
			n.Must("SET", "k", "v")
			entries := loggedEntries(n)
			allowance := entries[len(entries)-1].Allowance != oplog.Allowance{}
			capacity := n.Heartbeat(false).Capacity != groupapi.Capacity{}
			if want := level == feature.Allowances; allowance != want || capacity != want {
				t.Errorf("level %d: allowance logged: %t, capacity reported: %t", level, allowance, capacity)
			}
		}, "a")
	}
}

// A leader of release 0.7.0 logs the level only with its first request.
func TestReplicaServesLocalReadsOnlyFromTheLowestLevelOn(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		r.Configure = withoutLevel
		r.Heartbeats = true
		r.OpenAll()
		n, f := r.Leader(), r.Follower()
		n.Must("SET", "k", "v")
		n.Must(fsm.GuardEverywhere, "k")
		get := grouptest.OneCall("GET", "k")
		for _, level := range []int{feature.Lowest - 1, feature.Lowest} {
			n.Must(fsm.SetLevel, strconv.Itoa(level))
			r.AwaitConvergence()
			time.Sleep(everywhere.LeaseDuration)
			_, index := f.ReadAt(f.Machine().Epoch(), 0, get, replybudget.Claim{})
			_, _, _, leased := n.ReadEverywhere(0, get, replybudget.Claim{})
			if want := level == feature.Lowest; (index != 0) != want || leased != want {
				t.Errorf("at level %d, a stale read is served: %t, and a leased one: %t", level, index != 0, leased)
			}
		}
	}, "a", "b", "c")
}
