package group

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/status"
	"phonond/redisproto/resp"
)

// spaceHarness is a harness in which the test sets each replica's disk space level.
type spaceHarness struct {
	*harness
	mu     sync.Mutex
	levels map[string]status.SpaceLevel
}

func withSpace(r *harness) *spaceHarness {
	s := &spaceHarness{harness: r, levels: map[string]status.SpaceLevel{}}
	r.heartbeats = true
	r.config = func(c *Config) {
		c.Space = func() status.Space {
			s.mu.Lock()
			defer s.mu.Unlock()
			switch level := s.levels[c.Node]; level {
			case status.SpaceFull:
				return status.Space{Level: level}
			default:
				return status.Space{Level: level, Free: 100 << 20, Room: 90 << 20}
			}
		}
	}
	return s
}

func (s *spaceHarness) set(level status.SpaceLevel, names ...string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, name := range names {
		s.levels[name] = level
	}
}

// all sets the space level of every disk, and waits until the leader has polled them.
func (s *spaceHarness) all(level status.SpaceLevel) {
	for _, server := range s.servers {
		s.set(level, string(server.ID))
	}
	time.Sleep(2 * pollInterval)
}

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
	runGroup(t, func(r *harness) {
		s := withSpace(r)
		r.openAll()
		n := r.leader()
		n.must("SET", "k", "v")
		n.must("SET", "short", "v", "PX", "5000")
		n.must("SET", "lock", "me", "PX", "60000")
		s.all(status.SpaceLow)
		for _, growing := range [][]string{
			{"SET", "k", "w"}, {"INCR", "n"}, {"RPUSH", "l", "x"}, {"HSET", "h", "f", "v"}, {"SADD", "s", "m"}, {"ZADD", "z", "1", "m"},
		} {
			_, err := n.do(growing...)
			wantNoSpace(t, err, status.SpaceLow)
			if why := err.Error(); !strings.Contains(why, n.name) || !strings.Contains(why, "100 MiB free") {
				t.Errorf("%v: error %q does not name the leader and its free space", growing, why)
			}
		}
		n.must("PEXPIRE", "lock", "120000")
		if v := n.must("DEL", "k"); v.Int != 1 {
			t.Errorf("DEL k = %+v, want 1", v)
		}
		time.Sleep(10 * time.Second)
		if v, err := n.get("short"); err != nil || v.Kind != resp.Null.Kind {
			t.Errorf("GET of an expired key = %+v, %v; want nil", v, err)
		}
		if v, err := n.get("lock"); err != nil || v.Str != "me" {
			t.Errorf("GET lock = %+v, %v; want me", v, err)
		}
		s.all(status.SpaceOK)
		n.must("SET", "k", "w")
		r.awaitConvergence()
	}, "n1", "n2", "n3")
}

// On full disks, reads work but nothing is written, so expired keys stay until space is freed.
func TestFullDiskRejectsWritesButServesReads(t *testing.T) {
	runGroup(t, func(r *harness) {
		s := withSpace(r)
		r.openAll()
		n := r.leader()
		n.must("SET", "k", "v")
		n.must("SET", "short", "v", "PX", "5000")
		r.awaitConvergence()
		s.all(status.SpaceFull)
		had, _ := r.disks[n.name].LastIndex()
		for _, write := range [][]string{{"SET", "k", "w"}, {"DEL", "k"}, {"PEXPIRE", "k", "1"}} {
			_, err := n.do(write...)
			wantNoSpace(t, err, status.SpaceFull)
		}
		time.Sleep(time.Minute)
		for _, key := range []string{"k", "short"} {
			if v, err := n.get(key); err != nil || v.Str != "v" {
				t.Errorf("GET %s = %+v, %v; want v", key, v, err)
			}
		}
		clock := make(chan error, 1)
		n.reader.ReadIndex(true, func(err error) { clock <- err })
		wantNoSpace(t, <-clock, status.SpaceFull)
		if has, _ := r.disks[n.name].LastIndex(); has != had || n.Status().State != "leader" {
			t.Errorf("on full disks the last index went from %d to %d and the leader's state is %s; want no change", had, has, n.Status().State)
		}
		s.all(status.SpaceOK)
		n.must("SET", "k", "w")
		if v, err := n.get("short"); err != nil || v.Kind != resp.Null.Kind {
			t.Errorf("GET of an expired key after space was freed = %+v, %v; want nil", v, err)
		}
		r.awaitConvergence()
	}, "n1", "n2", "n3")
}

// The leader crashes while all disks are full. The group elects exactly one new leader, which serves reads.
func TestGroupElectsLeaderOnFullDisks(t *testing.T) {
	runGroup(t, func(r *harness) {
		s := withSpace(r)
		r.openAll()
		old := r.leader()
		old.must("SET", "k", "v")
		r.awaitConvergence()
		s.all(status.SpaceFull)
		term := old.Status().Term
		r.crash(old.name)
		n := r.leader()
		time.Sleep(2 * time.Minute)
		if now := n.Status(); now.Term > term+3 || !now.Serving {
			t.Errorf("term went from %d to %d, serving = %v; want one election and a serving leader", term, now.Term, now.Serving)
		}
		if v, err := n.get("k"); err != nil || v.Str != "v" {
			t.Errorf("GET k = %+v, %v; want v", v, err)
		}
		r.open(old.name)
		s.all(status.SpaceOK)
		r.leader().must("SET", "k", "w")
		r.awaitConvergence()
	}, "n1", "n2", "n3")
}

// The group continues without a follower whose disk is full. The follower does not fail, and catches up once
// space is freed.
func TestFollowerCatchesUpAfterItsDiskWasFull(t *testing.T) {
	runGroup(t, func(r *harness) {
		s := withSpace(r)
		r.openAll()
		n := r.leader()
		n.must("SET", "k", "v")
		full := r.follower()
		s.set(status.SpaceFull, full.name)
		time.Sleep(2 * pollInterval)
		had, _ := r.disks[full.name].LastIndex()
		for i := range 50 {
			n.must("SET", "k", fmt.Sprint(i))
		}
		if has, _ := r.disks[full.name].LastIndex(); has != had {
			t.Errorf("follower stored %d entries on a full disk, want 0", has-had)
		}
		time.Sleep(5 * time.Minute)
		if n.Status().State != "leader" {
			t.Errorf("leader's state = %s, want leader", n.Status().State)
		}
		s.set(status.SpaceOK, full.name)
		freed := time.Now()
		r.awaitConvergence()
		if took := time.Since(freed); took > 15*time.Second {
			t.Errorf("follower took %v to catch up, want at most 15s", took)
		}
		if bad := full.failures(); len(bad) > 0 {
			t.Errorf("unexpected call of Fatal: %v", bad)
		}
	}, "n1", "n2", "n3")
}

// A replica was leader while the disks were low on space, and is re-elected after space was freed. It must not
// act on the disk space reports from its earlier term.
func TestReelectedLeaderRefreshesDiskSpaceReports(t *testing.T) {
	runGroup(t, func(r *harness) {
		s := withSpace(r)
		r.openAll()
		n, other := r.leader(), r.follower()
		n.must("SET", "k", "1")
		s.all(status.SpaceLow)
		_, err := n.do("SET", "k", "2")
		wantNoSpace(t, err, status.SpaceLow)
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		must(t, n.TransferLeadership(ctx, other.name))
		r.wait("the transfer target to lead", other.IsLeader)
		for _, server := range r.servers {
			s.set(status.SpaceOK, string(server.ID))
			r.net.Latency(n.name, string(server.ID), 20*time.Millisecond)
		}
		must(t, other.TransferLeadership(ctx, n.name))
		for !n.IsLeader() {
			time.Sleep(time.Millisecond)
		}
		n.must("SET", "k", "3")
	}, "n1", "n2", "n3")
}

// One of three voters being low on disk space does not matter. With two, the group rejects writes even if the
// leader's own disk has space.
func TestWritesNeedDiskSpaceOnQuorum(t *testing.T) {
	runGroup(t, func(r *harness) {
		s := withSpace(r)
		r.openAll()
		n := r.leader()
		var others []string
		for _, server := range r.servers {
			if string(server.ID) != n.name {
				others = append(others, string(server.ID))
			}
		}
		s.set(status.SpaceFull, others[0])
		time.Sleep(2 * pollInterval)
		n.must("SET", "k", "1")
		s.set(status.SpaceLow, others[1])
		time.Sleep(2 * pollInterval)
		_, err := n.do("SET", "k", "2")
		wantNoSpace(t, err, status.SpaceLow)
		n.must("DEL", "k")
		// A voter that is down does not report its disk space.
		r.crash(others[1])
		time.Sleep(2 * spaceMaxAge)
		_, err = n.do("DEL", "k")
		wantNoSpace(t, err, status.SpaceFull)
		r.open(others[1])
		s.set(status.SpaceOK, others[0])
		time.Sleep(2 * pollInterval)
		n.must("SET", "k", "3")
		r.awaitConvergence()
	}, "n1", "n2", "n3")
}

func TestCommandsAreClassifiedByWhetherTheyAddData(t *testing.T) {
	runGroup(t, func(r *harness) {
		s := withSpace(r)
		r.open("v")
		n := r.leader()
		n.must("SET", "held", "me", "PX", "600000")
		s.set(status.SpaceLow, "v")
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
			req := n.request(call(strings.Fields(tc.args)...))
			if got := n.admission.Admit(req.Append(nil)) != nil; got != tc.grows {
				t.Errorf("grows(%s) = %v, want the opposite", tc.args, got)
			}
		}
	}, "v")
}

// A request that exceeds the free space is rejected, but smaller ones are accepted.
func TestLeaderRejectsRequestLargerThanFreeSpace(t *testing.T) {
	runGroup(t, func(r *harness) {
		r.config = func(c *Config) { c.Space = func() status.Space { return status.Space{Free: 2 << 20, Room: 1 << 20} } }
		r.open("v")
		n := r.leader()
		n.must("SET", "k", "v")
		_, err := n.do("SET", "k", strings.Repeat("x", 1<<20))
		wantNoSpace(t, err, status.SpaceLow)
		n.must("SET", "k", "w")
	}, "v")
}

// fullSnapshots is a snapshot store on a full disk.
type fullSnapshots struct{ raft.SnapshotStore }

func (fullSnapshots) Create(raft.SnapshotVersion, uint64, uint64, raft.Configuration, uint64, raft.Transport) (raft.SnapshotSink, error) {
	return nil, &os.PathError{Op: "write", Path: "state.bin", Err: syscall.ENOSPC}
}

// Unlike a log write, a snapshot that fails with ENOSPC does not stop the node.
func TestSnapshotFailingWithENOSPCIsNotFatal(t *testing.T) {
	runGroup(t, func(r *harness) {
		r.config = func(c *Config) { c.Storage.Snapshots = fullSnapshots{c.Storage.Snapshots} }
		r.open("v")
		n := r.leader()
		n.must("SET", "k", "v")
		if err := n.Snapshot(); err == nil || !strings.Contains(err.Error(), "no space left on device") {
			t.Errorf("Snapshot = %v, want ENOSPC", err)
		}
		n.must("SET", "k", "w")
		if bad := n.failures(); len(bad) > 0 {
			t.Errorf("unexpected call of Fatal: %v", bad)
		}
	}, "v")
}

// A replica that is low on disk space deletes old log entries to make space for new ones.
func TestLogIsCompactedWhenDiskSpaceIsLow(t *testing.T) {
	runGroup(t, func(r *harness) {
		s := withSpace(r)
		r.open("v")
		n := r.leader()
		kept := 2 * int(DefaultLimits().TrailingEntries)
		for range kept {
			n.must("SET", "k", "v")
		}
		s.set(status.SpaceLow, "v")
		r.wait("log compaction", func() bool {
			first, _ := r.disks["v"].FirstIndex()
			last, _ := r.disks["v"].LastIndex()
			return last-first <= DefaultLimits().TrailingEntries
		})
		taken := n.Status().Snapshots
		time.Sleep(time.Minute)
		if now := n.Status().Snapshots; taken != 1 || now != taken {
			t.Errorf("took %d snapshots and then %d more, want 1 and 0", taken, now-taken)
		}
	}, "v")
}
