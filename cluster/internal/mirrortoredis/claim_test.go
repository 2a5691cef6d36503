package mirrortoredis

import (
	"net"
	"strings"
	"testing"

	"phonond/scripts/harness/proctest"
)

func TestFailoverToUnrelatedMasterNeedsConfirmation(t *testing.T) {
	t.Parallel()
	first, other := newSharedRedis(t), newSharedRedis(t)
	other.addForeign(0, "cart.1")
	n := startMirrored(filledCluster(t), "a", first, Target{Addresses: []string{first.Addr, other.Addr}})
	n.expectComplete()
	n.Resync(true) // a confirmation for the first server must not apply to the other
	_ = first.Kill()
	n.redis = other
	n.expectRefusalOf(0, "cart.1")
}

func TestConfirmationDoesNotOutliveServerAtSameAddress(t *testing.T) {
	t.Parallel()
	// Without INFO, the two servers look the same.
	flags := strings.Fields("--user mirror on >p ~* +@all -info")
	s := &sharedRedis{Redis: proctest.RedisFor(t, flags...), t: t}
	s.addBystanders()
	s.addForeign(0, "cart.1")
	s.do(0, "SAVE")
	s.do(0, "DEL", "cart.1")
	delete(s.foreign, dbKey{key: "cart.1"})
	n := startMirrored(filledCluster(t), "a", s, Target{Username: "mirror", Password: "p"})
	n.expectComplete()

	_ = s.Kill()
	n.expectState(Unreachable, "")
	n.Resync(true)
	if err := s.Start(t.Context(), flags...); err != nil {
		t.Fatal(err)
	}
	s.foreign[dbKey{key: "cart.1"}] = true
	n.expectRefusalOf(0, "cart.1")
}

// The node that is refused has stood by for a writer that is gone.
func TestStandbyStaysRefusedByUnrelatedMaster(t *testing.T) {
	t.Parallel()
	first, other := newSharedRedis(t), newSharedRedis(t)
	other.addForeign(1, "cart.1")
	writer := startMirrored(filledCluster(t), "a", first, Target{})
	writer.expectComplete()
	n := startMirrored(writer.c, "b", other, Target{Addresses: []string{first.Addr, other.Addr}})
	await(t, "the node to stand by", func() bool { return n.Status()[0].Writer == "a" })

	_ = first.Kill()
	n.expectState(Refused, "cart.1")
	attempts, last := 0, int64(0)
	await(t, "two more attempts", func() bool {
		s := n.Status()[0]
		if s.State != Refused {
			t.Fatalf("status = %+v, want the state refused", s)
		}
		if s.ErrorMs < last {
			attempts++
		}
		last = s.ErrorMs
		return attempts == 2
	})
	n.expectRefusalOf(1, "cart.1")
}

func TestMirrorFollowsPromotedReplica(t *testing.T) {
	t.Parallel()
	first, second := newSharedRedis(t), newSharedRedis(t)
	first.do(0, "CONFIG", "SET", "repl-diskless-sync-delay", "0")
	host, port, _ := net.SplitHostPort(first.Addr)
	second.do(0, "REPLICAOF", host, port)
	n := startMirrored(filledCluster(t), "a", first, Target{Addresses: []string{first.Addr, second.Addr}})
	n.expectComplete()
	await(t, "the replica", func() bool {
		return strings.Contains(second.do(0, "INFO", "replication").(string), "master_link_status:up")
	})

	second.do(0, "REPLICAOF", "NO", "ONE")
	write(n.replica, "DEL", "k.0")
	_ = first.Kill()
	n.redis = second
	await(t, "the new master", func() bool { return n.Status()[0].Target == second.Addr })
	n.expectComplete()
}

func TestWiderScopeNeedsConfirmationOnlyIfItHasKeys(t *testing.T) {
	t.Parallel()
	wide := Target{}
	for name, narrow := range map[string]Target{
		"databases": {Databases: map[int]int{0: 0}},
		"include":   {Include: []string{"k.*0"}},
		"exclude":   {Exclude: []string{"*1"}},
	} {
		t.Run(name+" with a foreign key", func(t *testing.T) {
			t.Parallel()
			s := newSharedRedis(t)
			s.addForeign(1, "cart.1")
			n := startMirrored(filledCluster(t), "a", s, narrow)
			n.expectComplete()
			n.restartWith(wide).expectRefusalOf(1, "cart.1")
		})
		t.Run(name+" without one", func(t *testing.T) {
			t.Parallel()
			n := startMirrored(filledCluster(t), "a", newSharedRedis(t), narrow)
			n.expectComplete()
			n.restartWith(wide).expectComplete()
		})
	}
}

func TestCopyingAllKeysInPlaceOfSomeNeedsConfirmation(t *testing.T) {
	t.Parallel()
	redis := &sharedRedis{Redis: proctest.RedisFor(t), t: t}
	n := startMirrored(filledCluster(t), "a", redis, Target{})
	write(n.replica, "SET", "user:1", "ann")
	n.expectComplete()

	n = n.restartWith(Target{Include: []string{"*"}})
	n.expectState(Refused, `["*.*"]`)
	if redis.do(0, "EXISTS", "user:1") != int64(0) {
		t.Error("a key was copied without a confirmation")
	}
	redis.do(0, "SET", "cart:1", "foreign")
	n.expectState(Refused, `"cart:1"`)
	n.expectState(Refused, `["*.*"]`)
	redis.do(0, "DEL", "cart:1")
	n = n.restartWith(Target{})
	n.expectComplete()

	n = n.restartWith(Target{Include: []string{"*"}})
	n.expectState(Refused, "phononctl mirror resync")
	n.Resync(true)
	await(t, "the copy", func() bool { return redis.do(0, "EXISTS", "user:1") == int64(1) })
}

func TestNarrowerScopeLeavesNoCopiesBehind(t *testing.T) {
	t.Parallel()
	for name, narrow := range map[string]Target{
		"databases": {Databases: map[int]int{0: 0}},
		"include":   {Include: []string{"k.*0"}},
		"exclude":   {Exclude: []string{"*1"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := newMirrored(t)
			before := len(n.redis.copies())
			n = n.restartWith(narrow)
			n.expectState(Refused, "no longer cover")
			if now := len(n.redis.copies()); now != before {
				t.Errorf("%d of %d copies are left before the confirmation", now, before)
			}
			n.Resync(true)
			n.expectComplete()
			n.restartWith(Target{}).expectComplete()
		})
	}
}

func TestNarrowerScopeKeepsKeysOnceCursorIsDeleted(t *testing.T) {
	t.Parallel()
	n := newMirrored(t)
	n.redis.addForeign(1, "cart.1")
	n = n.restartWith(Target{Exclude: []string{"cart.*"}})
	n.expectState(Refused, `no longer cover, such as "cart.1"`)
	n.redis.do(0, "DEL", n.cursorKey("east"))
	n.expectState(Refused, "to be its own")
	n.Resync(true)
	n.expectComplete()
}

func TestKeysThatSettingsHaveGivenUpAreNotOwned(t *testing.T) {
	t.Parallel()
	n := newMirrored(t)
	n.Close()
	n.redis.do(1, "FLUSHDB")
	n = n.restartWith(Target{Databases: map[int]int{0: 0}})
	await(t, "the resync", func() bool { return n.Status()[0].Resyncs > 0 })
	n.redis.addBystanders()
	n.redis.addForeign(1, "cart.1")
	n.restartWith(Target{}).expectRefusalOf(1, "cart.1")
}

func TestRestoredClusterInheritsOnlyItsPredecessorsScope(t *testing.T) {
	t.Parallel()
	redis := newSharedRedis(t)
	redis.addForeign(1, "cart.1")
	n := startMirrored(filledCluster(t), "a", redis, Target{Databases: map[int]int{0: 0}})
	n.expectComplete()
	n.Close()

	s := startSuccessor(t, redis.Addr, "c2", "east")
	s.follow(0)
	s.confirmRestore(fromC1)
	(&mirrored{mirror: s.mirror, replica: s.replica, t: t, redis: redis}).expectRefusalOf(1, "cart.1")
}

func TestRestoredClusterWithNarrowerScopeLeavesNoCopiesBehind(t *testing.T) {
	t.Parallel()
	redis := newSharedRedis(t)
	n := startMirrored(filledCluster(t), "a", redis, Target{Include: []string{"*.*", "user:*"}})
	write(n.replica, "SET", "user:1", "ann")
	await(t, "the copy", func() bool { return redis.do(0, "EXISTS", "user:1") == int64(1) })
	n.Close()

	s := startSuccessor(t, redis.Addr, "c2", "east")
	s.follow(0)
	s.confirmRestore(fromC1)
	n = &mirrored{mirror: s.mirror, replica: s.replica, t: t, redis: redis}
	n.expectState(Refused, `no longer cover, such as "user:1"`)
	n.Resync(true)
	n.expectComplete()
}

func TestTargetOfRelease050IsOursAndLosesNoCopy(t *testing.T) {
	t.Parallel()
	n := newMirrored(t)
	n.Close()
	n.downgradeCursor()
	n.redis.do(1, "DEL", "k.1") // that release notices no loss
	n = n.restartWith(Target{})
	n.expectComplete()
	if s := n.Status()[0]; s.Copied != 1 || s.Deleted != 0 || s.Error != "" {
		t.Errorf("status = %+v, want one copied key, no deleted one, and no error", s)
	}
}

func TestTargetOfRelease050NeedsConfirmationForOtherSettings(t *testing.T) {
	t.Parallel()
	s := newSharedRedis(t)
	s.addForeign(1, "cart.1")
	n := startMirrored(filledCluster(t), "a", s, Target{Databases: map[int]int{0: 0}})
	n.expectComplete()
	n.Close()
	n.downgradeCursor()
	n = n.restartWith(Target{})
	n.expectState(Refused, "to be its own")
	s.copies()
}

func TestFlushedServerThatAnotherProgramFillsNeedsConfirmation(t *testing.T) {
	t.Parallel()
	for flush, db := range map[string]int{"FLUSHALL": 1, "FLUSHDB": 0} {
		t.Run(flush, func(t *testing.T) {
			t.Parallel()
			n := newMirrored(t)
			n.redis.do(0, "EVAL", "redis.call(ARGV[1]); redis.call('SELECT', ARGV[2]); redis.call('SET', 'cart.1', 'foreign')",
				0, flush, db)
			n.redis.addBystanders()
			n.redis.foreign[dbKey{db: db, key: "cart.1"}] = true
			n.expectRefusalOf(db, "cart.1")
		})
	}
}

func TestDatabaseSwappedIntoScopeNeedsConfirmation(t *testing.T) {
	t.Parallel()
	s := newSharedRedis(t)
	target := Target{Databases: map[int]int{0: 0, 1: 1}}
	n := startMirrored(filledCluster(t), "a", s, target)
	n.expectComplete()
	s.do(5, "MSET", "queue", "foreign", "cart.1", "foreign")
	s.do(0, "EVAL", "redis.call('SWAPDB', 1, 5); redis.call('SELECT', 5); redis.call('FLUSHDB')", 0)
	s.foreign[dbKey{db: 1, key: "cart.1"}] = true
	n.expectState(Refused, "to be its own")
	s.do(0, "SAVE")
	s.restart()
	n = n.restartWith(target)
	n.expectState(Refused, "to be its own")
	s.copies()

	n.Resync(true)
	delete(s.foreign, dbKey{db: 1, key: "cart.1"})
	n.expectComplete()
}

func TestSwapOfOtherDatabasesNeedsNoConfirmation(t *testing.T) {
	t.Parallel()
	n := startMirrored(filledCluster(t), "a", newSharedRedis(t), Target{Databases: map[int]int{0: 0, 1: 1}})
	n.expectComplete()
	before := n.Status()[0].Resyncs
	n.redis.do(0, "SWAPDB", 8, 9)
	n.awaitResyncs(before)
	n.expectComplete()
}

func TestServerThatHasReplicatedAnotherNeedsConfirmation(t *testing.T) {
	t.Parallel()
	n, other := newMirrored(t), newSharedRedis(t)
	other.addForeign(1, "cart.1")
	other.do(0, "CONFIG", "SET", "repl-diskless-sync-delay", "0")
	host, port, _ := net.SplitHostPort(other.Addr)
	n.redis.do(0, "REPLICAOF", host, port)
	await(t, "the replication", func() bool {
		return strings.Contains(n.redis.do(0, "INFO", "replication").(string), "master_link_status:up")
	})
	n.redis.do(0, "REPLICAOF", "NO", "ONE")
	n.redis.foreign = other.foreign
	n.expectRefusalOf(1, "cart.1")
}
