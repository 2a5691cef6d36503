package mirrortoredis

import (
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/scripts/harness/proctest"
)

// sharedRedis is a Redis that also holds the keys of another program.
type sharedRedis struct {
	*proctest.Redis
	t       *testing.T
	foreign map[dbKey]bool
}

func newSharedRedis(t *testing.T) *sharedRedis {
	s := &sharedRedis{Redis: proctest.RedisFor(t), t: t}
	s.addBystanders()
	return s
}

// addBystanders stores foreign keys that [dotted] does not match, and forgets all others.
func (s *sharedRedis) addBystanders() {
	s.foreign = map[dbKey]bool{}
	s.addForeign(0, "session:1")
	s.addForeign(1, "queue")
}

func (s *sharedRedis) addForeign(db int, key string) {
	s.do(db, "SET", key, "foreign")
	s.foreign[dbKey{db: db, key: key}] = true
}

func (s *sharedRedis) do(db int, args ...any) any {
	s.t.Helper()
	c := redis.NewClient(&redis.Options{Addr: s.Addr, DB: db, Protocol: 2})
	defer c.Close()
	reply, err := c.Do(s.t.Context(), args...).Result()
	if err != nil && err != redis.Nil {
		s.t.Fatalf("%v: %v", args, err)
	}
	return reply
}

// restart kills the server, and starts it with the data of its last SAVE, if any.
func (s *sharedRedis) restart() {
	s.t.Helper()
	if err := s.Kill(); err != nil {
		s.t.Fatal(err)
	}
	if err := s.Start(s.t.Context()); err != nil {
		s.t.Fatal(err)
	}
}

// copies returns the keys that are not the other program's, and fails the test if one of those is gone.
func (s *sharedRedis) copies() map[string]content {
	s.t.Helper()
	all := targetContents(s.t, s.Addr)
	for k := range s.foreign {
		name := fmt.Sprint(k.db, " ", k.key)
		if !strings.Contains(all[name].text, "foreign") {
			s.t.Fatalf("the other program's key %q in database %d is %v", k.key, k.db, all[name])
		}
		delete(all, name)
	}
	return all
}

// mirrored is a node that copies one group to a shared Redis.
type mirrored struct {
	*mirror
	*replica
	t     *testing.T
	redis *sharedRedis
}

// filledCluster returns a cluster with keys in the databases 0 and 1.
func filledCluster(t *testing.T) *cluster {
	c := newCluster(t)
	for i := range 2*pageSize + 2 {
		c.do(i%2, "SET", fmt.Sprint("k.", i), "1")
	}
	return c
}

// startMirrored starts a node, with s as its address unless target has some.
func startMirrored(c *cluster, node string, s *sharedRedis, target Target) *mirrored {
	if target.Addresses == nil {
		target.Addresses = []string{s.Addr}
	}
	m, r := c.start(node, target)
	return &mirrored{mirror: m, replica: r, t: c.t, redis: s}
}

// newMirrored returns a node with the default settings whose first copy is complete.
func newMirrored(t *testing.T) *mirrored {
	n := startMirrored(filledCluster(t), "a", newSharedRedis(t), Target{})
	n.expectComplete()
	return n
}

// wanted returns what the target should hold, by the node's settings.
func (n *mirrored) wanted() map[string]content {
	prefix := n.cfg.Target.Prefix
	want := contents(n.replica, prefix)
	maps.DeleteFunc(want, func(name string, _ content) bool {
		var db int
		var key string
		_, _ = fmt.Sscan(name, &db, &key)
		return !n.Wanted(db, strings.TrimPrefix(key, prefix))
	})
	return want
}

// awaitCheck waits until the writer has checked the target since the call, or has left the state ok. It checks before
// every second heartbeat at the latest.
func (n *mirrored) awaitCheck() {
	n.t.Helper()
	began := time.Now()
	await(n.t, "the writer's next check", func() bool {
		written := fmt.Sprint(n.redis.do(n.cfg.Target.cursorDB(), "HGET", n.cursorKey("east"), "time"))
		checked := cursor{time: written}.writtenAt() > began.Add(2*heartbeatInterval).UnixMilli()
		return checked || n.Status()[0].State != OK || maps.Equal(n.wanted(), n.redis.copies())
	})
}

// expectComplete waits for the state ok, and fails the test unless the copy is then complete.
func (n *mirrored) expectComplete() {
	n.t.Helper()
	n.awaitCheck()
	await(n.t, "the state ok", func() bool {
		s := n.Status()[0]
		return s.Role == Writer && s.State == OK && s.Waiting == 0
	})
	if want, got := n.wanted(), n.redis.copies(); !maps.Equal(want, got) {
		n.t.Fatalf("the state is ok, but the target's %d copies differ from the cluster's %d keys", len(got), len(want))
	}
}

// expectState waits until the node has reported a state with the given error twice, so that it has tried again.
func (n *mirrored) expectState(state State, text string) {
	n.t.Helper()
	for range 2 {
		began := time.Now()
		await(n.t, fmt.Sprintf("the state %s with %q", state, text), func() bool {
			waited, s := time.Since(began).Milliseconds(), n.Status()[0]
			return s.State == state && strings.Contains(s.Error, text) && s.ErrorMs < waited
		})
	}
}

// expectRefusalOf checks that the node is refused because of a foreign key, until a resync deletes that key.
func (n *mirrored) expectRefusalOf(db int, key string) {
	n.t.Helper()
	n.expectState(Refused, key)
	n.redis.copies()
	n.Resync(true)
	delete(n.redis.foreign, dbKey{db: db, key: key})
	n.expectComplete()
}

// restartWith replaces the node by one with other settings.
func (n *mirrored) restartWith(target Target) *mirrored {
	n.Close()
	return startMirrored(n.c, n.cfg.Node, n.redis, target)
}

// downgradeCursor removes the fields that release 0.5.0 does not write.
func (n *mirrored) downgradeCursor() {
	n.redis.do(0, "HDEL", n.cursorKey("east"), "scope", "server", "state")
}
