package admission_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/grouptest"
	"phonond/cluster/internal/group/leadertest"
	"phonond/cluster/status"
	"phonond/fsm"
	"phonond/fsm/oplog"
	"phonond/redisproto/replybudget"
	"phonond/redisproto/resp"
)

// wantNoSpace checks that err is a NoSpaceError of the given level.
func wantNoSpace(t *testing.T, err error, level status.SpaceLevel) {
	t.Helper()
	why, ok := errors.AsType[*groupapi.NoSpaceError](err)
	if !ok || !errors.Is(err, groupapi.ErrNoSpace) || why.Level != level {
		t.Fatalf("got error %v, want a NoSpaceError of level %v", err, level)
	}
}

const (
	pyAcquire = "5688a2541c9edd77746bcd2385e65ff3639a664f"
	pyRelease = "c3f8721cbb97f72bc19e972846bd7aaf91901658"
	pyExtend  = "a4e8783852e6b949f9ef3a97212805108459a890"
)

// Locks can be renewed and released, and keys deleted and expired. Commands that need space are rejected.
func TestLowDiskSpaceRejectsOnlyWritesThatAddData(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		s := grouptest.WithSpace(r)
		r.OpenAll()
		n := r.Leader()
		n.Must("SET", "k", "v")
		n.Must("SET", "short", "v", "PX", "5000")
		n.Must("SET", "lock", "me", "PX", "60000")
		s.All(status.SpaceLow)
		for _, growing := range [][]string{
			{"SET", "k", "w"}, {"INCR", "n"}, {"RPUSH", "l", "x"}, {"HSET", "h", "f", "v"}, {"SADD", "s", "m"}, {"ZADD", "z", "1", "m"},
		} {
			_, err := n.Do(growing...)
			wantNoSpace(t, err, status.SpaceLow)
			if why := err.Error(); !strings.Contains(why, n.Node) || !strings.Contains(why, "100 MiB free") {
				t.Errorf("%v: error %q does not name the leader and its free space", growing, why)
			}
		}
		n.Must("PEXPIRE", "lock", "120000")
		if v := n.Must("DEL", "k"); v.Int != 1 {
			t.Errorf("DEL k = %+v, want 1", v)
		}
		time.Sleep(10 * time.Second)
		if v, err := n.Get("short"); err != nil || v.Kind != resp.Null.Kind {
			t.Errorf("GET of an expired key = %+v, %v; want nil", v, err)
		}
		if v, err := n.Get("lock"); err != nil || v.Str != "me" {
			t.Errorf("GET lock = %+v, %v; want me", v, err)
		}
		s.All(status.SpaceOK)
		n.Must("SET", "k", "w")
		r.AwaitConvergence()
	}, "n1", "n2", "n3")
}

// On full disks, reads work but nothing is written, so expired keys cannot be read until space is freed.
func TestFullDiskRejectsWritesButServesReads(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		s := grouptest.WithSpace(r)
		r.OpenAll()
		n := r.Leader()
		n.Must("SET", "k", "v")
		n.Must("SET", "short", "v", "PX", "5000")
		n.Must("XADD", "stream", "1", "f", "v")
		n.Must("PEXPIRE", "stream", "5000")
		token := n.Must("LOCK.ACQUIRE", "delayed", "me", "5000", "DELAY", "600000").Int
		n.RegisterWaitProposer()
		r.AwaitConvergence()
		s.All(status.SpaceFull)
		had, _ := r.Disks[n.Node].LastIndex()
		for _, write := range [][]string{{"SET", "k", "w"}, {"DEL", "k"}, {"PEXPIRE", "k", "1"}} {
			_, err := n.Do(write...)
			wantNoSpace(t, err, status.SpaceFull)
		}
		time.Sleep(time.Minute)
		if v, err := n.Get("k"); err != nil || v.Str != "v" {
			t.Errorf("GET k = %+v, %v; want v", v, err)
		}
		_, err := n.Get("short")
		wantNoSpace(t, err, status.SpaceFull)
		_, err = n.Do("SET", "short", "w", "NX", "GET")
		wantNoSpace(t, err, status.SpaceFull)
		wantNoSpace(t, n.QueryAll(grouptest.Call("LOCK.CHECK", "delayed", fmt.Sprint(token))).Err, status.SpaceFull)
		wantNoSpace(t, n.QueryAll(grouptest.Call("SORT_RO", "list", "GET", "s*")).Err, status.SpaceFull)
		n.WaitFor(1, "XREAD", "BLOCK", "0", "STREAMS", "stream", "0").Want(t, err.Error())
		for key, want := range map[string]bool{"k": true, "short": false} {
			if _, index := n.ReadAt(n.Machine().Epoch(), 0, grouptest.OneCall("GET", key), replybudget.Claim{}); (index > 0) != want {
				t.Errorf("a stale read of %s is served: %t, want %t", key, !want, want)
			}
		}
		wantNoSpace(t, n.QueryAll(grouptest.Call("TIME")).Err, status.SpaceFull)
		if has, _ := r.Disks[n.Node].LastIndex(); has != had || n.Status().State != "leader" {
			t.Errorf("on full disks the last index went from %d to %d and the leader's state is %s; want no change", had, has, n.Status().State)
		}
		s.All(status.SpaceOK)
		n.Must("SET", "k", "w")
		if v, err := n.Get("short"); err != nil || v.Kind != resp.Null.Kind {
			t.Errorf("GET of an expired key after space was freed = %+v, %v; want nil", v, err)
		}
		r.AwaitConvergence()
	}, "n1", "n2", "n3")
}

// The leader crashes while all disks are full. The group elects exactly one new leader, which serves reads.
func TestGroupElectsLeaderOnFullDisks(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		s := grouptest.WithSpace(r)
		r.OpenAll()
		old := r.Leader()
		old.Must("SET", "k", "v")
		r.AwaitConvergence()
		s.All(status.SpaceFull)
		term := old.Status().Term
		r.Crash(old.Node)
		n := r.Leader()
		time.Sleep(2 * time.Minute)
		if now := n.Status(); now.Term > term+3 || !now.Serving {
			t.Errorf("term went from %d to %d, serving = %v; want one election and a serving leader", term, now.Term, now.Serving)
		}
		if v, err := n.Get("k"); err != nil || v.Str != "v" {
			t.Errorf("GET k = %+v, %v; want v", v, err)
		}
		r.Open(old.Node)
		s.All(status.SpaceOK)
		r.Leader().Must("SET", "k", "w")
		r.AwaitConvergence()
	}, "n1", "n2", "n3")
}

// The group continues without a follower whose disk is full. The follower does not fail, and catches up once
// space is freed.
func TestFollowerCatchesUpAfterItsDiskWasFull(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		s := grouptest.WithSpace(r)
		r.OpenAll()
		n := r.Leader()
		n.Must("SET", "k", "v")
		full := r.Follower()
		s.Set(status.SpaceFull, full.Node)
		time.Sleep(2 * grouptest.PollInterval)
		had, _ := r.Disks[full.Node].LastIndex()
		for i := range 50 {
			n.Must("SET", "k", fmt.Sprint(i))
		}
		if has, _ := r.Disks[full.Node].LastIndex(); has != had {
			t.Errorf("follower stored %d entries on a full disk, want 0", has-had)
		}
		time.Sleep(5 * time.Minute)
		if n.Status().State != "leader" {
			t.Errorf("leader's state = %s, want leader", n.Status().State)
		}
		s.Set(status.SpaceOK, full.Node)
		freed := time.Now()
		r.AwaitConvergence()
		if took := time.Since(freed); took > 15*time.Second {
			t.Errorf("follower took %v to catch up, want at most 15s", took)
		}
		if bad := full.Failures(); len(bad) > 0 {
			t.Errorf("unexpected call of Fatal: %v", bad)
		}
	}, "n1", "n2", "n3")
}

// A replica was leader while the disks were low on space, and is re-elected after space was freed. It must not
// act on the disk space reports from its earlier term.
func TestReelectedLeaderRefreshesDiskSpaceReports(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		s := grouptest.WithSpace(r)
		r.OpenAll()
		n, other := r.Leader(), r.Follower()
		n.Must("SET", "k", "1")
		s.All(status.SpaceLow)
		_, err := n.Do("SET", "k", "2")
		wantNoSpace(t, err, status.SpaceLow)
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		grouptest.Must(t, n.TransferLeadership(ctx, other.Node))
		r.Wait("the transfer target to lead", other.IsLeader)
		for _, server := range r.Servers {
			s.Set(status.SpaceOK, string(server.ID))
			r.Net.Latency(n.Node, string(server.ID), 20*time.Millisecond)
		}
		grouptest.Must(t, other.TransferLeadership(ctx, n.Node))
		for !n.IsLeader() {
			time.Sleep(time.Millisecond)
		}
		n.Must("SET", "k", "3")
	}, "n1", "n2", "n3")
}

// One of three voters being low on disk space does not matter. With two, the group rejects writes even if the
// leader's own disk has space.
func TestWritesNeedDiskSpaceOnQuorum(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		s := grouptest.WithSpace(r)
		r.OpenAll()
		n := r.Leader()
		var others []string
		for _, server := range r.Servers {
			if string(server.ID) != n.Node {
				others = append(others, string(server.ID))
			}
		}
		s.Set(status.SpaceFull, others[0])
		time.Sleep(2 * grouptest.PollInterval)
		n.Must("SET", "k", "1")
		s.Set(status.SpaceLow, others[1])
		time.Sleep(2 * grouptest.PollInterval)
		_, err := n.Do("SET", "k", "2")
		wantNoSpace(t, err, status.SpaceLow)
		n.Must("DEL", "k")
		// A voter that is down does not report its disk space.
		r.Crash(others[1])
		time.Sleep(2 * grouptest.SpaceMaxAge)
		_, err = n.Do("DEL", "k")
		wantNoSpace(t, err, status.SpaceFull)
		r.Open(others[1])
		s.Set(status.SpaceOK, others[0])
		time.Sleep(2 * grouptest.PollInterval)
		n.Must("SET", "k", "3")
		r.AwaitConvergence()
	}, "n1", "n2", "n3")
}

func TestCommandsAreClassifiedByWhetherTheyAddData(t *testing.T) {
	l := leadertest.New(fsm.Config{})
	l.Do("SET held me PX 600000")
	l.Space = status.Space{Level: status.SpaceLow, Free: 100 << 20, Room: 90 << 20}
	const touchOrSet = "b6b55c439e02c6f52ffb8be7ec8c0d0ac816ea79"
	for _, tc := range []struct {
		args  string
		grows bool
	}{
		{"evalsha " + pyAcquire + " 1 free me 100", true},
		{"evalsha " + pyAcquire + " 1 held me 100", false},
		{"evalsha " + pyRelease + " 1 held me", false},
		{"evalsha " + pyExtend + " 1 held me 100 0", false},
		{"evalsha " + touchOrSet + " 1 held me 100", false},
		{"evalsha " + touchOrSet + " 1 free me 100", true},
		{"evalsha " + touchOrSet + " 1 free me x", false},
		{"evalsha 0123456789012345678901234567890123456789 1 free me", false},
		{"evalsha " + pyAcquire + " x free me", false},
		{"set k v", true}, {"setnx held v", true}, {"del k", false}, {"getdel k", false}, {"persist held", false},
		{"expire held 7", false}, {"flushall", false}, {"script flush", false}, {"lpop l", false}, {"nosuch", false},
	} {
		calls := grouptest.OneCall(strings.Fields(tc.args)...)
		req := oplog.Request{Kind: oplog.Run, ProposerID: leadertest.Proposer, Seq: 1, Calls: calls}
		if got := l.Admission.Admit(req.Append(nil)) != nil; got != tc.grows {
			t.Errorf("grows(%s) = %v, want the opposite", tc.args, got)
		}
	}
}

// A request that exceeds the free space is rejected, but smaller ones are accepted.
func TestLeaderRejectsRequestLargerThanFreeSpace(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		r.Configure = func(c *group.Config) {
			c.Space = func() status.Space { return status.Space{Free: 2 << 20, Room: 1 << 20} }
		}
		r.Open("v")
		n := r.Leader()
		n.Must("SET", "k", "v")
		_, err := n.Do("SET", "k", strings.Repeat("x", 1<<20))
		wantNoSpace(t, err, status.SpaceLow)
		n.Must("SET", "k", "w")
	}, "v")
}
