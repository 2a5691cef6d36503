package mirrortoredis

import (
	"net"
	"testing"
	"time"

	"phonond/scripts/harness/proctest"
)

// After a failover, the old master comes back as a master and is first in the address list. dial picks the new
// one, and does not wait for an unresponsive address.
func TestMirrorConnectsToRedisMasterWithNewestData(t *testing.T) {
	t.Parallel()
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	before, now, other := proctest.RunRedis(t), proctest.RunRedis(t), proctest.RunRedis(t)
	for addr, at := range map[string]cursor{
		before: {cluster: "c1", epoch: 1, seen: 7, heartbeat: 9},
		now:    {cluster: "c1", epoch: 1, seen: 8, heartbeat: 5},
	} {
		if err := connect(t, addr).Do(t.Context(), at.write(cursorKey+"west")...).Err(); err != nil {
			t.Fatal(err)
		}
	}
	for _, tt := range []struct {
		addresses []string
		want      string
	}{
		{[]string{before, now, other}, now},
		{[]string{now, before}, now},
		{[]string{silent.Addr().String(), before}, before},
	} {
		m, _ := newCluster(t).prepare("a", Target{Addresses: tt.addresses})
		pace, began := proctest.NewSlowdown(), time.Now()
		conn, err := m.dial(t.Context(), cursorKey+"east")
		if err != nil {
			t.Fatal(err)
		}
		conn.close()
		if conn.addr != tt.want || time.Since(began) >= min(pace.Stretch(replyTimeout/2), replyTimeout) {
			t.Errorf("dial(%q) chose %s after %v, want %s promptly", tt.addresses, conn.addr, time.Since(began), tt.want)
		}
	}
}

// startAfterFailover starts a standby node that connects first to the old master and then to the new one, where
// another node is the writer.
func startAfterFailover(t *testing.T, before, now string) (c *cluster, writer *mirror, standby *replica) {
	old := cursor{cluster: "c1", epoch: 1, version: 1, index: 1, seen: 1, writer: "gone"}
	if err := connect(t, before).Do(t.Context(), old.write(cursorKey+"east")...).Err(); err != nil {
		t.Fatal(err)
	}
	c = newCluster(t)
	c.do(0, "SET", "k.1", "1")
	c.do(0, "SET", "k.2", "1")
	b, standby := c.start("b", Target{Addresses: []string{before, now}})
	await(t, "the old master", func() bool { return b.Status()[0].Target == before })
	writer, _ = c.start("a", Target{Addresses: []string{now}})
	await(t, "the new master", func() bool { s := b.Status()[0]; return s.Target == now && s.Writer == "a" && s.Role == Standby })
	return c, writer, standby
}

func TestStandbyDoesNotWriteToOldMasterAfterFailover(t *testing.T) {
	t.Parallel()
	before := proctest.RunRedis(t)
	startAfterFailover(t, before, proctest.RunRedis(t))
	if writer := connect(t, before).HGet(t.Context(), cursorKey+"east", "writer").Val(); writer != "gone" {
		t.Errorf("%s has written to the old master", writer)
	}
}

// When the writer on the new master stops, the standby node takes over.
func TestStandbyTakesOverOnNewMasterAfterFailover(t *testing.T) {
	t.Parallel()
	now := proctest.RunRedis(t)
	c, writer, standby := startAfterFailover(t, proctest.RunRedis(t), now)
	writer.Close()
	c.do(0, "SET", "k.3", "new")
	standby.follow(0)
	await(t, "b to copy", func() bool { return connect(t, now).Get(t.Context(), "k.3").Val() == "new" })
}

// Each group's writer starts on a master of its own, as after a partition.
func TestGroupsOnDifferentMastersMoveToOne(t *testing.T) {
	t.Parallel()
	first, second := newSharedRedis(t), newSharedRedis(t)
	gateToFirst, gateToSecond := newGate(t, first.Addr), newGate(t, second.Addr)
	gateToFirst.set(true)
	gateToSecond.set(true)
	east := startMirrored(filledCluster(t), "a", second, Target{Addresses: []string{gateToFirst.addr(), second.Addr}})
	westCluster := newCluster(t)
	westCluster.name = "west"
	westCluster.do(0, "SET", "moves.1", "1")
	east.cfg.Layout.(*layout).moved.Store(true)
	west := startMirrored(westCluster, "b", first, Target{Addresses: []string{first.Addr, gateToSecond.addr()}})
	east.awaitResyncs(0)
	west.awaitResyncs(0)
	if east.Status()[0].Server == west.Status()[0].Server {
		t.Fatal("the groups have started on the same master")
	}

	gateToFirst.set(false)
	gateToSecond.set(false)
	await(t, "west to follow east", func() bool {
		e, w := east.Status()[0], west.Status()[0]
		return w.State == OK && w.Server == e.Server && len(w.OtherMasters) == 1
	})
	if second.do(0, "EXISTS", "k.0", "moves.1") != int64(2) {
		t.Error("the second master lacks a key")
	}
}
