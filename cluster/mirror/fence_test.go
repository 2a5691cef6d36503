package mirror

import (
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"phonond/fsm"
	"phonond/scripts/harness/proctest"
)

// TestATakeoverBeforeTheNextLook: another node takes over after a transaction, before the WATCH
// that was sent with it. The sender has to notice that, or its next transaction would be executed.
func TestATakeoverBeforeTheNextLook(t *testing.T) {
	t.Parallel()
	addr := proctest.RunRedis(t)
	target, gate := connect(t, addr), newGate(t, addr)
	conn, err := (&Target{Addresses: []string{gate.addr()}}).dial(t.Context(), "cursor")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.close()
	for name, move := range map[string]func(next cursor) error{
		"commit":         func(next cursor) error { return conn.commit(t.Context(), nil, next, 0) },
		"deleteByScript": func(next cursor) error { return conn.deleteByScript(t.Context(), 0, nil, next) },
	} {
		next := conn.cursor
		next.cluster, next.writer, next.beat = "c1", "a", next.beat+1
		gate.interrupt("UNWATCH", func() {
			await(t, "the transaction", func() bool { return target.HGet(t.Context(), "cursor", "beat").Val() == fmt.Sprint(next.beat) })
			target.HSet(t.Context(), "cursor", "writer", "b")
		})
		if err := move(next); !errors.Is(err, errMoved) || conn.cursor.writer != "b" {
			t.Errorf("%s: %v, and it sees %+v", name, err, conn.cursor)
		}
	}
}

// busy is a replica that applies one more entry before each call of View, up to upTo.
type busy struct {
	*replica
	upTo atomic.Int64
}

func (b *busy) View(f func(*fsm.Machine)) {
	if next := int(b.index()) + 1; next <= int(b.upTo.Load()) {
		b.follow(next)
	}
	b.replica.View(f)
}

// TestDeadlinesAreSetAnewBesideChanges: the cluster clock changes while a list grows. The sweep
// that corrects the deadlines sends the list whole, and a difference from an older value must not
// be added to that.
func TestDeadlinesAreSetAnewBesideChanges(t *testing.T) {
	t.Parallel()
	addr := proctest.RunRedis(t)
	target := connect(t, addr)
	c := newCluster(t)
	list := []string{"RPUSH", "list.1"}
	for i := range 1000 {
		list = append(list, fmt.Sprint("element ", i))
	}
	c.do(fsm.Databases-1, list...)
	c.do(fsm.Databases-1, "PEXPIRE", "list.1", "100000000")
	m, r := c.prepare("a", Target{Addresses: []string{addr}})
	r.follow(0)
	b := &busy{replica: r}
	m.Add(b, r.changes)
	await(t, "the end", func() bool { return target.HGet(t.Context(), cursorKey+"east", "version").Val() == "2" })

	c.term, c.ahead = 2, 2*maxDrift // a new leader's clock
	for i := range 200 {
		c.do(fsm.Databases-1, "RPUSH", "list.1", fmt.Sprint("later ", i))
	}
	b.upTo.Store(int64(len(c.entries)))
	await(t, "all entries", func() bool { return int(r.index()) == len(c.entries) })
	expectEqual(t, r, addr, "")
}

// TestAClockThatWasBehind: the target has deleted a key too early, because the clock of the leader
// was an hour behind. It gets the key back when the clock is right.
func TestAClockThatWasBehind(t *testing.T) {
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
		t.Fatal("the target has a key that expired an hour ago by its clock: this test shows nothing")
	}
	c.term, c.ahead = 2, 0
	expectEqual(t, r, addr, "")
}
