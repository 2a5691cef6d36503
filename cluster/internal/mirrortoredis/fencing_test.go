package mirrortoredis

import (
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/scripts/harness/proctest"
)

// Another node becomes the writer between a transaction and the WATCH pipelined after it. The old writer must
// notice, or its next transaction would succeed.
func TestMirrorWriterNoticesBeingReplacedBetweenExecAndWatch(t *testing.T) {
	t.Parallel()
	addr := proctest.RunRedis(t)
	target, gate := connect(t, addr), newGate(t, addr)
	conn, err := dialTo(t.Context(), &Target{}, gate.addr(), "cursor")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.close()
	for name, migrate := range map[string]func(next cursor) error{
		"commit":         func(next cursor) error { return conn.commit(t.Context(), nil, next, 0) },
		"deleteByScript": func(next cursor) error { return conn.deleteByScript(t.Context(), 0, nil, next) },
	} {
		next := conn.cursor
		next.cluster, next.writer, next.heartbeat = "c1", "a", next.heartbeat+1
		gate.interrupt("UNWATCH", func() {
			await(t, "the transaction", func() bool {
				return target.HGet(t.Context(), "cursor", "beat").Val() == fmt.Sprint(next.heartbeat)
			})
			target.HSet(t.Context(), "cursor", "writer", "b")
		})
		if err := migrate(next); !errors.Is(err, errCursorChanged) || conn.cursor.writer != "b" {
			t.Errorf("%s = %v with cursor %+v, want errMoved and writer b", name, err, conn.cursor)
		}
	}
}

// advancingReplica is a replica that applies one more entry before each call of View, up to upTo.
type advancingReplica struct {
	*replica
	upTo atomic.Int64
}

func (b *advancingReplica) View(f func(fsm.State)) {
	if next := int(b.index()) + 1; next <= int(b.upTo.Load()) {
		b.follow(next)
	}
	b.replica.View(f)
}

// The cluster clock shifts while a list grows. The mirror resends the whole list to correct its expiry time, so
// it must not also send the appended elements.
func TestResendingListAfterClockShiftDoesNotDuplicateAppends(t *testing.T) {
	t.Parallel()
	addr := proctest.RunRedis(t)
	target := connect(t, addr)
	c := newCluster(t)
	list := []string{"RPUSH", "list.1"}
	for i := range 1000 {
		list = append(list, fmt.Sprint("element ", i))
	}
	c.do(command.Databases-1, list...)
	c.do(command.Databases-1, "PEXPIRE", "list.1", "100000000")
	m, r := c.prepare("a", Target{Addresses: []string{addr}})
	r.follow(0)
	b := &advancingReplica{replica: r}
	m.Add(b, r.changes)
	await(t, "the copy to catch up", func() bool { return target.HGet(t.Context(), cursorKey+"east", "version").Val() == "2" })

	c.term, c.ahead = 2, 2*maxDrift // simulate a new leader whose clock is ahead
	for i := range 200 {
		c.do(command.Databases-1, "RPUSH", "list.1", fmt.Sprint("later ", i))
	}
	b.upTo.Store(int64(len(c.entries)))
	await(t, "all entries", func() bool { return int(r.index()) == len(c.entries) })
	expectEqual(t, r, addr, "")
}

// The target expired a key early because the leader's clock was an hour behind. The key is restored once the
// clock is correct.
func TestKeyExpiredEarlyByClockSkewIsCopiedAgain(t *testing.T) {
	t.Parallel()
	addr := proctest.RunRedis(t)
	target := connect(t, addr)
	c := newCluster(t)
	c.ahead = -time.Hour.Milliseconds()
	c.do(0, "SET", "k.1", "1", "PX", "100000")
	c.do(0, "SET", "k.2", "1")
	_, r := c.start("a", Target{Addresses: []string{addr}})
	await(t, "the first copy", func() bool { return target.Exists(t.Context(), "k.2").Val() == 1 })
	if target.Exists(t.Context(), "k.1").Val() != 0 {
		t.Fatal("invalid setup: k.1 should have expired in the target")
	}
	c.term, c.ahead = 2, 0
	expectEqual(t, r, addr, "")
}
