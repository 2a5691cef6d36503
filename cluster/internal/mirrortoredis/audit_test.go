package mirrortoredis

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"phonond/fsm/changefeed"
)

func TestMirrorRepairsWhatTargetLoses(t *testing.T) {
	t.Parallel()
	flush := func(db int, command string) func(*mirrored) {
		return func(n *mirrored) {
			n.redis.do(db, command)
			n.redis.addBystanders()
		}
	}
	for name, fault := range map[string]func(*mirrored){
		"all databases flushed":         flush(0, "FLUSHALL"),
		"the cursor's database flushed": flush(0, "FLUSHDB"),
		"another database flushed":      flush(1, "FLUSHDB"),
		"one key deleted":               func(n *mirrored) { n.redis.do(1, "DEL", "k.101") },
		"the cursor deleted":            func(n *mirrored) { n.redis.do(0, "DEL", n.cursorKey("east"), "k.0") },
		"restarted empty": func(n *mirrored) {
			n.redis.restart()
			n.redis.addBystanders()
		},
		"rolled back": func(n *mirrored) {
			n.redis.do(0, "SAVE")
			write(n.replica, "DEL", "k.0")
			write(n.replica, "SET", "k.2", "2")
			n.expectComplete()
			n.redis.restart()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := newMirrored(t)
			fault(n)
			n.expectComplete()
		})
	}
}

// A lookup of keys would take several heartbeats to reach the flushed database.
func TestFlushIsNoticedAtOnceAmongManyKeys(t *testing.T) {
	t.Parallel()
	c := filledCluster(t)
	for i := range 16 {
		args := []string{"MSET"}
		for j := range auditKeys {
			args = append(args, fmt.Sprint("uncopied", i*auditKeys+j), "1")
		}
		c.do(0, args...)
	}
	n := startMirrored(c, "a", newSharedRedis(t), Target{})
	n.expectComplete()
	for _, restart := range []bool{false, true} {
		if restart {
			n.Close()
		}
		n.redis.do(1, "FLUSHDB")
		n.redis.addBystanders()
		if restart {
			n = n.restartWith(Target{})
		}
		n.expectComplete()
	}
}

func TestFlushOfForeignDatabaseStartsNoSweep(t *testing.T) {
	t.Parallel()
	n := startMirrored(filledCluster(t), "a", newSharedRedis(t), Target{Databases: map[int]int{0: 0, 1: 1, 2: 2}})
	n.expectComplete()
	before := n.Status()[0].Resyncs
	n.redis.do(5, "FLUSHDB")
	await(t, "a complete copy that accounts for the flush", func() bool {
		at, err := parseCursor(n.redis.do(0, readCursor(n.cursorKey("east"))...))
		return err == nil && parseServer(at.server).flushDB == 1 && at.writerState() == OK
	})
	if s := n.Status()[0]; s.Resyncs != before {
		t.Errorf("status = %+v, want %d resyncs", s, before)
	}
}

func TestKeysSentAfterFlushDoNotHideIt(t *testing.T) {
	t.Parallel()
	n := newMirrored(t)
	n.Close()
	c := n.all()[0]
	var err error
	if c.conn, err = n.dial(t.Context(), c.cursorKey()); err != nil {
		t.Fatal(err)
	}
	defer c.conn.close()
	// All keys of database 1 are in the target, and newer than version 1.
	for settled, want := range map[uint64]bool{1: false, c.progress.reached.version: true} {
		if got, err := c.survivedFlush(t.Context(), 1, 1, settled); got != want || err != nil {
			t.Errorf("survivedFlush up to version %d = %v, %v; want %v", settled, got, err, want)
		}
	}
}

func TestOnlyFlushDBSparesTheCursorsDatabaseFromASweep(t *testing.T) {
	t.Parallel()
	target := Target{Databases: map[int]int{0: 4, 1: 2, 2: 3}}
	last := server{runID: "a", flushDB: 1}
	for now, want := range map[server][]int{
		last:                                   nil,
		{runID: "a", flushDB: 3}:               {0, 2},
		{runID: "a", flushDB: 0}:               {0, 1, 2},
		{runID: "b", flushDB: 2}:               {0, 1, 2},
		{runID: "a", flushDB: 2, evictions: 1}: {0, 1, 2},
	} {
		c := &copier{
			mirror:   &mirror{cfg: Config{Target: target}},
			changes:  new(changefeed.Feed),
			conn:     &connection{cursorDB: target.cursorDB(), server: now},
			progress: progress{server: last},
		}
		if err := c.followServer(t.Context()); err != nil {
			t.Fatal(err)
		}
		var got []int
		for _, s := range c.progress.sweeps {
			got = append(got, s.db)
		}
		if !slices.Equal(got, want) {
			t.Errorf("from %q to %q: sweeps of the databases %v, want %v", last, now, got, want)
		}
	}
}

func TestLossIsNoticedWithoutPermissionForInfo(t *testing.T) {
	t.Parallel()
	s := newSharedRedis(t)
	s.do(0, "ACL", "SETUSER", "mirror", "on", ">p", "~*", "+@all", "-info")
	n := startMirrored(filledCluster(t), "a", s, Target{Username: "mirror", Password: "p"})
	n.expectComplete()
	s.do(1, "FLUSHDB")
	s.addBystanders()
	n.expectComplete()
}

func TestEvictionsMakeWriterAndStandbyIncompleteUntilRepaired(t *testing.T) {
	t.Parallel()
	n := newMirrored(t)
	standby := startMirrored(n.c, "b", n.redis, Target{})
	for i := range 20 {
		write(n.replica, "SET", fmt.Sprint("large.", i), strings.Repeat("x", 100_000))
		write(n.replica, "EXPIRE", fmt.Sprint("large.", i), "100000")
	}
	n.c.do(0, "HSET", "h.1", "a", "1")
	n.c.do(0, "EXPIRE", "h.1", "100000")
	n.follow(0)
	await(t, "the copy", func() bool { return n.redis.do(0, "EXISTS", "h.1") == int64(1) })

	n.redis.do(0, "CONFIG", "SET", "maxmemory-policy", "volatile-random", "maxmemory", "1")
	await(t, "the eviction", func() bool { return n.redis.do(0, "EXISTS", "h.1") == int64(0) })
	n.redis.do(0, "CONFIG", "SET", "maxmemory", "0")
	await(t, "both nodes to report it", func() bool {
		s := n.Status()[0]
		return s.State == Incomplete && strings.Contains(s.Error, "evicts") && standby.Status()[0].State == Incomplete
	})
	await(t, "the state ok", func() bool { return n.Status()[0].State == OK })
	if !maps.EqualFunc(n.wanted(), n.redis.copies(), content.equal) {
		t.Error("the state is ok, but the copy is incomplete")
	}
}

func TestAuditOfBusyMirrorStartsNoSweep(t *testing.T) {
	t.Parallel()
	n := newMirrored(t)
	before := n.Status()[0].Resyncs
	n.redis.do(0, "CONFIG", "RESETSTAT")
	i := 0
	await(t, "three lookups", func() bool {
		for range 20 {
			i++
			n.c.do(0, "SET", fmt.Sprint("new.", i), "1")
			n.c.do(0, "HSET", fmt.Sprint("brief.", i), "a", "1")
			n.c.do(0, "PEXPIRE", fmt.Sprint("brief.", i), "5")
			n.c.do(0, "DEL", fmt.Sprint("new.", i-10))
		}
		n.follow(0)
		return callsOf(n.redis.do(0, "INFO", "commandstats").(string), "exists") >= 3*2
	})
	if s := n.Status()[0]; s.Resyncs != before || s.State != OK {
		t.Errorf("status = %+v, want the state ok and %d resyncs", s, before)
	}
}

//test:long
func TestMirrorLeavesStateOKWhileTargetHangs(t *testing.T) {
	t.Parallel()
	n := newMirrored(t)
	if err := n.redis.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	write(n.replica, "DEL", "k.0")
	await(t, "the state unreachable", func() bool { return n.Status()[0].State == Unreachable })
	if err := n.redis.Signal(syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	n.expectComplete()
}

// The cluster's data directories were rolled back, so the target holds changes that the cluster never made.
func TestTargetAheadOfClusterIsResynced(t *testing.T) {
	t.Parallel()
	rollBack := func(t *testing.T, newWrites int) *mirrored {
		n := newMirrored(t)
		kept := len(n.c.entries)
		for i := range 10 {
			write(n.replica, "SET", fmt.Sprint("lost.", i), "1")
		}
		n.expectComplete()
		awaitCursor(t, connect(t, n.redis.Addr), n.replica)
		n.Close()
		n.c.entries = n.c.entries[:kept]
		n.c.term++
		n.c.ahead = time.Hour.Milliseconds()
		n.c.began = n.c.began.Add(-time.Millisecond) // the wall time jumps only once the clock advances
		for range newWrites {
			n.c.do(0, "SET", "k.0", "2")
		}
		return n.restartWith(Target{})
	}
	expectRefusalUntilConfirmed := func(n *mirrored) {
		await(n.t, "the state refused", func() bool {
			if n.redis.do(0, "GET", "k.0") != "1" || n.redis.do(0, "EXISTS", "lost.0") != int64(1) {
				n.t.Fatal("the mirror has written without a confirmation")
			}
			s := n.Status()[0]
			return s.State == Refused && strings.Contains(s.Error, "newer values")
		})
		n.Resync(true)
		await(n.t, "the resync", func() bool { return n.Status()[0].Resyncs > 0 })
		n.expectComplete()
	}
	t.Run("on request", func(t *testing.T) {
		t.Parallel()
		expectRefusalUntilConfirmed(rollBack(t, 1))
	})
	t.Run("also if the cluster has passed it before the first look", func(t *testing.T) {
		t.Parallel()
		expectRefusalUntilConfirmed(rollBack(t, 50))
	})
	t.Run("not because the cluster has passed it", func(t *testing.T) {
		t.Parallel()
		n := rollBack(t, 1)
		await(t, "the first look at the cursor", func() bool {
			return n.redis.do(0, "HGET", n.cursorKey("east"), "epoch") != "1" || n.Status()[0].State == Refused
		})
		for i := range 20 {
			write(n.replica, "SET", fmt.Sprint("new.", i), "1")
		}
		n = n.restartWith(Target{})
		n.Resync(false)
		expectRefusalUntilConfirmed(n)
	})
}

// A standby is always a little behind. If the writer's clock is late, that must not look like a rollback.
func TestLateClockOfWriterIsNoRollback(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.ahead = time.Hour.Milliseconds()
	for i := range 10 {
		c.do(0, "SET", fmt.Sprint("k.", i), "1")
	}
	writer := startMirrored(c, "a", newSharedRedis(t), Target{})
	await(t, "the first copy", func() bool { return writer.Status()[0].State == OK })
	writer.Close()

	m, r := c.startAt("b", writer.cfg.Target, 5)
	await(t, "the standby to see that it is behind", func() bool { return !m.all()[0].published.load().unattended.IsZero() })
	r.follow(0)
	await(t, "the takeover", func() bool { s := m.Status()[0]; return s.Role == Writer && s.State == OK })
}

func TestStandbyReportsThatTargetRejectsWriter(t *testing.T) {
	t.Parallel()
	for state, fault := range map[State][]any{
		Full:    {"CONFIG", "SET", "maxmemory", "1"},
		Refused: {"ACL", "SETUSER", "default", "-set"},
	} {
		t.Run(string(state), func(t *testing.T) {
			t.Parallel()
			n := newMirrored(t)
			standby := startMirrored(n.c, "b", n.redis, Target{})
			await(t, "the standby", func() bool { return standby.Status()[0].State == OK })
			n.redis.do(0, fault...)
			write(n.replica, "SET", "k.0", "2")
			await(t, "the writer's state", func() bool { return standby.Status()[0].State == state })
		})
	}
}

func TestMirrorIsNotOKBeforeItsFirstContact(t *testing.T) {
	t.Parallel()
	s := newSharedRedis(t)
	if err := s.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	if status := startMirrored(filledCluster(t), "a", s, Target{}).Status()[0]; status.State == OK {
		t.Errorf("status = %+v, want another state", status)
	}
}
