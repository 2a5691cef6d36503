package mirrortoredis

import (
	"strings"
	"testing"

	"phonond/scripts/harness/proctest"
)

// If the target is missing a database, only that database's keys are skipped. They are copied once it exists.
func TestMirrorSkipsDatabaseMissingFromTarget(t *testing.T) {
	t.Parallel()
	kept := []string{"--appendonly", "yes", "--appendfsync", "always"}
	target := proctest.RedisFor(t, append(kept, "--databases", "2")...)
	c := newCluster(t)
	c.do(0, "SET", "n.1", "1")
	c.do(5, "SET", "old.1", "1")
	m, r := c.start("a", Target{Addresses: []string{target.Addr}})
	for _, command := range []string{"SET new.1 1", "SET gone.1 1", "DEL gone.1"} {
		c.do(5, strings.Fields(command)...)
		r.follow(0)
	}
	c.do(1, "SET", "n.1", "2")
	r.follow(0)
	await(t, "the other databases to be copied", func() bool { s := m.Status()[0]; return s.State == Incomplete && s.LagEntries == 0 })
	if s := m.Status()[0]; !strings.Contains(s.Error, "database 5") {
		t.Errorf("status error = %q, want it to name database 5", s.Error)
	}
	if v, err := proctest.Call(target.Addr, "DBSIZE"); err != nil || v.Int != 2 { // the copied key, and the hash that records the mirror's progress
		t.Errorf("DBSIZE = %v, %v; want 2", v, err)
	}

	if err := target.Kill(); err != nil {
		t.Fatal(err)
	}
	if err := target.Start(t.Context(), kept...); err != nil {
		t.Fatal(err)
	}
	expectEqual(t, r, target.Addr, "")
	await(t, "the state ok", func() bool { return m.Status()[0].State == OK })
}

func TestMirrorGoesOnWithoutDatabaseThatSettingsAndTargetHaveDropped(t *testing.T) {
	t.Parallel()
	s := newSharedRedis(t)
	n := startMirrored(filledCluster(t), "a", s, Target{Databases: map[int]int{0: 0, 5: 5}})
	n.expectComplete()
	n.Close()
	s.do(0, "SAVE")
	if err := s.Kill(); err != nil {
		t.Fatal(err)
	}
	if err := s.Start(t.Context(), "--databases", "2"); err != nil {
		t.Fatal(err)
	}
	n = n.restartWith(Target{Databases: map[int]int{0: 0}})
	write(n.replica, "SET", "new.1", "1")
	await(t, "the copy", func() bool { return s.do(0, "EXISTS", "new.1") == int64(1) })
}
