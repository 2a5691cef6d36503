package mirrortoredis

import (
	"fmt"
	"maps"
	"strings"
	"testing"
)

// startOtherCluster starts a node of a cluster c2, whose one group has the given name.
func startOtherCluster(s *sharedRedis, group string, target Target) *mirrored {
	c := filledCluster(s.t)
	c.name = group
	c.do(0, "SET", "only.c2", "1")
	target.Addresses = []string{s.Addr}
	m, r := c.prepare("a", target)
	m.cfg.Cluster, m.cfg.Layout = "c2", &layout{only: group}
	r.follow(0)
	m.Add(r, r.changes)
	return &mirrored{mirror: m, replica: r, t: s.t, redis: s}
}

// awaitResyncs waits until a node has finished more than the given number of resyncs.
func (n *mirrored) awaitResyncs(before uint64) {
	n.t.Helper()
	await(n.t, "a resync", func() bool { s := n.Status()[0]; return s.Resyncs > before && s.State == OK })
}

func TestMirrorLeavesKeysUnderLongerPrefixAlone(t *testing.T) {
	t.Parallel()
	for _, first := range []string{"outer", "inner"} {
		t.Run(first+" first", func(t *testing.T) {
			t.Parallel()
			s := newSharedRedis(t)
			var outer *mirrored
			if first == "outer" {
				outer = startMirrored(filledCluster(t), "a", s, Target{})
				outer.awaitResyncs(0)
			}
			inner := startOtherCluster(s, "east", Target{Prefix: "c2:"})
			inner.awaitResyncs(0)
			inner.Close() // it must not be able to repair anything
			if first == "inner" {
				inner.downgradeCursor()
				outer = startMirrored(filledCluster(t), "a", s, Target{})
				outer.awaitResyncs(0)
			}

			s.do(1, "SET", "stale.1", "1")
			before := outer.Status()[0].Resyncs
			outer.Resync(true)
			outer.awaitResyncs(before)
			want := outer.wanted()
			maps.Copy(want, inner.wanted())
			if got := s.copies(); !maps.Equal(got, want) {
				t.Errorf("the target has %d copies, want the %d of both clusters", len(got), len(want))
			}
			verified(t, outer.mirror)
		})
	}
}

func TestSecondClusterWithSamePrefixIsRefusedIfScopesOverlap(t *testing.T) {
	t.Parallel()
	for name, target := range map[string]Target{
		"other cursor database": {Databases: map[int]int{1: 5}},
		"other patterns":        {Include: []string{"only.*"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := newMirrored(t)
			rival := startOtherCluster(n.redis, "north", target)
			rival.expectState(Refused, "cluster c1 already mirrors")
			rival.Resync(true)
			rival.expectState(Refused, "cluster c1 already mirrors")
			n.expectComplete()
		})
	}
}

func TestClustersWithSamePrefixShareRedisIfScopesAreDisjoint(t *testing.T) {
	t.Parallel()
	s := newSharedRedis(t)
	startMirrored(filledCluster(t), "a", s, Target{Include: []string{"k.*"}}).expectComplete()
	startOtherCluster(s, "north", Target{Include: []string{"only.*"}}).awaitResyncs(0)
	if s.do(0, "EXISTS", "k.0", "only.c2") != int64(2) {
		t.Error("a key of one cluster is missing")
	}
}

func TestScopesMayOverlap(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		a, exclude, b string
		want          bool
	}{
		{a: "*.*", b: "User.*", want: true},
		{a: "User.*", b: "*.imps", want: true},
		{a: "User.1", b: "User.1", want: true},
		{a: "[ab].*", b: "a.*", want: true},
		{a: "User.*", b: "Session.*"},
		{a: "*.clicks", b: "*.imps"},
		{a: "*.*", exclude: "User.*", b: "User.*"},
	} {
		a := scope{Databases: []int{0, 1}, Include: []string{tt.a}, Exclude: strings.Fields(tt.exclude)}
		b := scope{Databases: []int{1}, Include: []string{tt.b}}
		if a.mayOverlap(b) != tt.want || b.mayOverlap(a) != tt.want {
			t.Errorf("%v and %v: want mayOverlap = %v", a, b, tt.want)
		}
		if b.Databases = []int{2}; a.mayOverlap(b) {
			t.Errorf("%v and %v overlap, although they share no database", a, b)
		}
	}
}

func TestResyncDeletesMoreKeysThanItCollectsAtOnce(t *testing.T) {
	t.Parallel()
	n := newMirrored(t)
	// In batches, because Redis answers BUSY once a script has run for 5 s.
	const keys, batch = 2*maxExtras + 1, 1024
	for first := 1; first <= keys; first += batch {
		last := min(first+batch-1, keys)
		n.redis.do(1, "EVAL", fmt.Sprintf("for i = %d, %d do redis.call('SET', 'stale.' .. i, 1) end", first, last), 0)
	}
	before := n.Status()[0].Resyncs
	n.Resync(true)
	n.awaitResyncs(before)
	n.expectComplete()
}

func TestNeighborExcusesOnlyKeysOfItsScope(t *testing.T) {
	t.Parallel()
	s := newSharedRedis(t)
	s.addForeign(0, "cache:page.1")
	startOtherCluster(s, "east", Target{Prefix: "cache:", Databases: map[int]int{1: 1}}).awaitResyncs(0)
	startMirrored(filledCluster(t), "a", s, Target{}).expectState(Refused, "cache:page.1")
	s.copies()
}

func TestMirrorNeedNotReadItsNeighborsCursor(t *testing.T) {
	t.Parallel()
	s := newSharedRedis(t)
	s.do(0, "ACL", "SETUSER", "mirror", "on", ">p", "~k.*", "~"+cursorKey+"*", "+@all")
	startOtherCluster(s, "east", Target{Prefix: "c2:"}).awaitResyncs(0)
	startMirrored(filledCluster(t), "a", s, Target{Username: "mirror", Password: "p"}).awaitResyncs(0)
}

func TestCursorThatPredecessorLeftInAnotherDatabaseIsNoRival(t *testing.T) {
	t.Parallel()
	n := newMirrored(t)
	n.Close()
	n.redis.do(0, "COPY", n.cursorKey("east"), n.cursorKey("east"), "DB", 1)
	s := startSuccessor(t, n.redis.Addr, "c2", "east")
	s.follow(0)
	s.confirmRestore(fromC1)
	restored := &mirrored{mirror: s.mirror, replica: s.replica, t: t, redis: n.redis}
	restored.expectComplete()
}
