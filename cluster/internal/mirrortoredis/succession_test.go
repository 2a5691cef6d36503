package mirrortoredis

import (
	"strings"
	"testing"
	"time"

	"phonond/scripts/harness/proctest"
)

// successor is a node of another cluster than c1, with one group. Its log holds the keys stays.1 and moves.1.
type successor struct {
	*mirror
	*replica
	layout *layout
}

// startSuccessor returns a successor that has applied only stays.1, and has been refused by the target.
func startSuccessor(t *testing.T, addr, id, group string) successor {
	c := newCluster(t)
	c.name = group
	c.do(0, "SET", "stays.1", id)
	c.do(0, "SET", "moves.1", id)
	m, r := c.prepare("a", Target{Addresses: []string{addr}})
	s := successor{m, r, &layout{only: group, restoredIndex: 2}}
	m.cfg.Cluster, m.cfg.Layout, m.predecessorTimeout = id, s.layout, 2*heartbeatInterval
	r.follow(1)
	m.Add(r, r.changes)
	s.awaitState(Refused, "")
	return s
}

func (s successor) completeRestore(r Restore) {
	r.TimeMs = time.Now().UnixMilli()
	s.layout.restored.Store(&r)
}

// confirmRestore completes a restore, and confirms the takeover once the mirror asks for that.
func (s successor) confirmRestore(r Restore) {
	s.completeRestore(r)
	s.awaitState(Refused, onlyCopy)
	s.Resync(true)
}

const onlyCopy = "may hold the only copy"

// awaitState waits for a new error with the given state and text.
func (s successor) awaitState(state State, text string) {
	s.c.t.Helper()
	began := time.Now()
	await(s.c.t, string(state)+" "+text, func() bool {
		waited, now := time.Since(began).Milliseconds(), s.Status()[0]
		return now.State == state && strings.Contains(now.Error, text) && now.ErrorMs < waited
	})
}

func (r *region) expectUntouched() {
	r.t.Helper()
	if n, v := len(targetContents(r.t, r.addr)), r.target.Get(r.t.Context(), "stays.1").Val(); n != 21 || v != "1" {
		r.t.Fatalf("the target has %d keys and stays.1 = %q, want 21 and 1", n, v)
	}
}

var fromC1 = Restore{Cluster: "c1", Origin: "c1"}

//test:long
func TestRestoredClusterInheritsTargetOnceItsReplicaIsComplete(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	r.mirror.Remove("east")
	r.mirror.Remove("west")
	r.target.HDel(t.Context(), cursorKey+"east", "time", "origin") // as older releases write it
	s := startSuccessor(t, r.addr, "c2", "north")
	r.target.ConfigSet(t.Context(), "maxmemory", "1")
	s.confirmRestore(fromC1)
	s.awaitState(Stale, "has to catch up")
	r.expectUntouched()
	r.target.ConfigSet(t.Context(), "maxmemory", "0")
	expectEqual(t, s.replica, r.addr, "")
	await(t, "the resync", func() bool { return s.Status()[0].State == OK })
	if n := s.Status()[0].Deleted; n != 19 {
		t.Errorf("the mirror has deleted %d keys, want the 19 that the backup lacks", n)
	}

	r.mirror.Add(r.east, r.east.changes)
	await(t, "the old cluster to be refused", func() bool { return r.mirror.Status()[0].State == Refused })
}

//test:long
func TestSecondRestoreOfSameBackupInheritsTarget(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	r.mirror.Close()
	for _, id := range []string{"c2", "c3"} {
		s := startSuccessor(t, r.addr, id, "east")
		s.confirmRestore(fromC1)
		expectEqual(t, s.replica, r.addr, "")
		s.Close()
	}
}

//test:long
func TestPracticeRestoreLeavesTargetToLiveCluster(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	s := startSuccessor(t, r.addr, "c2", "north")
	s.predecessorTimeout = predecessorTimeout
	s.follow(0)
	s.confirmRestore(fromC1)
	s.awaitState(Refused, "still writes to it")

	// The live cluster has an outage, during which the practice cluster restarts.
	r.mirror.Close()
	s.Close()
	restarted := startSuccessor(t, r.addr, "c2", "north")
	restarted.layout.restored.Store(s.layout.restored.Load())
	restarted.awaitState(Refused, onlyCopy)
	r.expectUntouched()

	restarted.Resync(true)
	expectEqual(t, restarted.replica, r.addr, "")
}

func TestRestoreLeavesTargetAloneUntilConfirmed(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	r.mirror.Close()
	s := startSuccessor(t, r.addr, "c2", "east")
	s.Resync(true) // a confirmation from before the restore does not count
	s.follow(0)
	s.completeRestore(fromC1)
	s.awaitState(Refused, r.addr+" mirrors cluster c1, and "+onlyCopy)
	s.Resync(false)
	for range 2 { // the first attempt may have begun before the request
		s.awaitState(Refused, onlyCopy)
	}
	r.expectUntouched()
	s.Resync(true)
	expectEqual(t, s.replica, r.addr, "")

	// The refusal is forgotten, and does not keep the mirror from a server that has restarted empty.
	r.target.FlushAll(t.Context())
	r.target.ClientKillByFilter(t.Context(), "TYPE", "normal")
	expectEqual(t, s.replica, r.addr, "")
}

func TestRestoredClusterDoesNotInheritUnrelatedTarget(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	r.mirror.Close()
	const refusal = "cluster c1 already mirrors"
	for _, group := range []string{"east", "north"} {
		s := startSuccessor(t, r.addr, "c2", group)
		s.completeRestore(Restore{Cluster: "other", Origin: "other"})
		s.awaitState(Refused, refusal)
		s.awaitState(Refused, refusal) // the first attempt may have begun before the restore
		r.expectUntouched()
	}
}

func TestClusterWithOtherRegionsIsRefusedByTargetWithoutKeys(t *testing.T) {
	t.Parallel()
	addr := proctest.RunRedis(t)
	m, _ := newCluster(t).start("a", Target{Addresses: []string{addr}})
	await(t, "the first copy", func() bool { return m.Status()[0].Resyncs > 0 })
	startSuccessor(t, addr, "c2", "north").awaitState(Refused, "cluster c1 already mirrors")
}

func TestResyncBeforeRestoreLeavesTargetAlone(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	r.mirror.Close()
	s := startSuccessor(t, r.addr, "c2", "north")
	s.Resync(true)
	for range 2 { // the first attempt may have begun before the request
		s.awaitState(Refused, "")
	}
	r.expectUntouched()

	r.target.Del(t.Context(), cursorKey+"east", cursorKey+"west")
	expectEqual(t, s.replica, r.addr, "")
}
