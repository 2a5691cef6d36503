package migration_test

import (
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/test/clustertest"
	"phonond/redisproto/resp"
)

// migrationCluster is a cluster of 2+2 nodes whose keys with the prefix "eu:" take several chunks to migrate
// from east to west.
type migrationCluster struct {
	*clustertest.Cluster
	admin *clustertest.Client
	free  sync.Map // free disk bytes by node; absent means plenty
}

const (
	migrationKeys = 24 // number of test keys of each kind
	memoryLimit   = 64 << 30
	lowDisk       = 512 << 20
	migrationRTT  = 40 * time.Millisecond
)

var migrationPayload = strings.Repeat("x", 24<<10)

func withMigrationCluster(t *testing.T, via string, test func(t *testing.T, r *migrationCluster), more ...func(*config.Config)) {
	t.Helper()
	r := &migrationCluster{}
	clustertest.RunWithSetup(t, func(c *clustertest.Cluster) {
		r.Cluster = c
		c.Configure = func(conf *config.Config) {
			conf.MaxMemory, conf.Disk.Low = memoryLimit, 2*lowDisk
			for _, configure := range more {
				configure(conf)
			}
		}
		c.Net.Latency("east", "west", migrationRTT)
		c.Space = func(node string) (free, total uint64, err error) {
			if free, ok := r.free.Load(node); ok {
				return free.(uint64), 100 << 30, nil
			}
			return 50 << 30, 100 << 30, nil
		}
	}, func(t *testing.T, c *clustertest.Cluster) {
		r.admin = c.Client(via)
		defer r.admin.Close()
		c.WaitLevel(r.admin)
		r.must("PHONON.PLACE", "RATE", "160kb") // so that tests can interrupt the migration
		r.each(func(key string) []string { return []string{"SET", key + ":payload", migrationPayload} })
		test(t, r)
	}, twoByTwo...)
}

// must retries a command until it succeeds, for up to a minute.
func (r *migrationCluster) must(args ...string) (v resp.Value) {
	r.T().Helper()
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(100 * time.Millisecond) {
		v = r.admin.Do(args...)
		if !v.IsError() {
			return v
		} else if time.Now().After(deadline) {
			r.T().Fatalf("%.60q: %s", args, v.Str)
		}
	}
}

// each sends one command per test key. The keys are in different slots.
func (r *migrationCluster) each(command func(key string) []string) []resp.Value {
	r.T().Helper()
	var commands [][]string
	for i := range migrationKeys {
		commands = append(commands, command(fmt.Sprint("eu:", i)))
	}
	replies := r.admin.Pipeline(commands...)
	for i, v := range replies {
		if v.IsError() {
			r.T().Fatalf("%.60q: %s", commands[i], v.Str)
		}
	}
	return replies
}

func (r *migrationCluster) list() resp.Value { return r.admin.Do("PHONON.PLACE", "LIST") }

// lastEntry returns the index of the last entry that the leader of a group has logged.
func (r *migrationCluster) lastEntry(group string) (index uint64) {
	for _, s := range r.Node(r.Leader(group)).Statuses() {
		if s.Group == group {
			index = s.LastLog
		}
	}
	return index
}

// begin starts the migration, and returns once some keys have migrated.
func (r *migrationCluster) begin() {
	r.must("PHONON.PLACE", "PREFIX", "eu:", "west")
	r.Wait("some keys to migrate", func() bool { return r.list().Field("moved_percent").Int > 0 })
}

// limit exhausts a resource, "disk" or "memory", on the given nodes.
func (r *migrationCluster) limit(resource string, nodes ...string) (undo func()) {
	for _, node := range nodes {
		if resource == "disk" {
			r.free.Store(node, uint64(lowDisk))
		} else {
			r.SetMemory(node, memoryLimit+1)
		}
	}
	return func() {
		for _, node := range nodes {
			r.free.Delete(node)
			r.SetMemory(node, 0)
		}
	}
}

// awaitWarning waits for a PHONON.STATUS warning that contains text, and returns it.
func (r *migrationCluster) awaitWarning(text string) string {
	r.T().Helper()
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(time.Second) {
		warnings := r.admin.Do("PHONON.STATUS").Field("warnings").Elems
		for _, w := range warnings {
			if strings.Contains(w.Str, text) {
				return w.Str
			}
		}
		if time.Now().After(deadline) {
			r.T().Fatalf("no warning contains %q: %+v", text, warnings)
		}
	}
}

// awaitRollback waits for a rollback to finish, and checks that all keys are intact and only in the east.
func (r *migrationCluster) awaitRollback() {
	r.T().Helper()
	r.WaitMigrated(r.admin)
	if rules := r.list().Field("rules").Elems; len(rules) != 1 || rules[0].Field("region").Str != "east" {
		r.T().Fatalf("placement rules = %+v, want one for the east", rules)
	}
	if n := r.KeysIn(r.admin, "west"); n != 0 {
		r.T().Errorf("%d keys are left in the west", n)
	}
	for i, v := range r.each(func(key string) []string { return []string{"GET", key + ":payload"} }) {
		if v.Str != migrationPayload {
			r.T().Errorf("payload %d changed in the rollback: it has %d bytes", i, len(v.Str))
		}
	}
}

// holdings are the session locks, references and blocked clients that must survive a rollback.
type holdings struct {
	*migrationCluster
	open, closing string // session ids: one stays open, the other is closed during the rollback
	locks, refs   []resp.Value
	first, second <-chan resp.Value // the replies of two clients that wait for a lock
	pop           <-chan resp.Value
}

func (r *migrationCluster) hold(via string) *holdings {
	h := &holdings{migrationCluster: r, open: r.must("SESSION.OPEN", "3600000").Str, closing: r.must("SESSION.OPEN", "3600000").Str}
	h.locks = r.each(func(key string) []string {
		return []string{"LOCK.ACQUIRE", key + ":held", "me", "0", "SESSION", h.open}
	})
	h.refs = r.each(func(key string) []string { return []string{"REF.ACQUIRE", key, "me", "SESSION", h.open} })
	r.each(func(key string) []string {
		return []string{"LOCK.ACQUIRE", key + ":freed", "me", "0", "SESSION", h.closing}
	})
	r.each(func(key string) []string { return []string{"SET", key + ":deleted", "x"} })
	h.first = r.StartWaiter(via, "LOCK.ACQUIRE", "eu:0:held", "first", "60000", "WAIT", "0")
	h.second = r.StartWaiter(via, "LOCK.ACQUIRE", "eu:0:held", "second", "60000", "WAIT", "0")
	h.pop = r.StartWaiter(via, "BLPOP", "eu:queue", "0")
	return h
}

// check verifies that the locks, references and waiters survived a rollback, and releases them.
func (h *holdings) check(t *testing.T) {
	t.Helper()
	for i := range migrationKeys {
		key := fmt.Sprint("eu:", i)
		got := h.admin.Pipeline([]string{"LOCK.CHECK", key + ":held", fmt.Sprint(h.locks[i].Elems[0].Int)}, []string{"REF.TOUCH", key, "me"},
			[]string{"EXISTS", key + ":freed"}, []string{"EXISTS", key + ":deleted"})
		if got[0].Int != 1 || len(got[1].Elems) != 3 || got[1].Elems[2].Int != h.refs[i].Elems[1].Int || got[2].Int+got[3].Int != 0 {
			t.Errorf("%s: got %+v; want the lock and reference held, and the closed session's lock and the deleted key absent", key, got)
		}
	}
	h.must("RPUSH", "eu:queue", "job")
	if v := clustertest.AwaitReply(t, "BLPOP", h.pop); len(v.Elems) != 2 {
		t.Errorf("BLPOP: %+v", v)
	}
	token := h.locks[0].Elems[0].Int
	for _, waiter := range []<-chan resp.Value{h.first, h.second} {
		h.must("LOCK.RELEASE", "eu:0:held", fmt.Sprint(token))
		v := clustertest.AwaitReply(t, "the next waiter", waiter)
		if len(v.Elems) != 3 || v.Elems[0].Int <= token {
			t.Fatalf("a waiter got %+v, want a token above %d", v, token)
		}
		token = v.Elems[0].Int
	}
	h.must("LOCK.RELEASE", "eu:0:held", fmt.Sprint(token))
	h.must("SESSION.CLOSE", h.open)
}

// count increments counters until the returned function compares them with the acknowledged increments.
func (r *migrationCluster) count(via string) (check func()) {
	r.each(func(key string) []string { return []string{"SET", key + ":count", "0"} })
	var acked, unknown [migrationKeys]int
	var stop atomic.Bool
	var working sync.WaitGroup
	working.Go(func() {
		client := r.Client(via)
		defer client.Close()
		for n := 0; !stop.Load(); n = (n + 1) % migrationKeys {
			if v := client.Do("INCR", fmt.Sprint("eu:", n, ":count")); !v.IsError() {
				acked[n]++
			} else if strings.HasPrefix(v.Str, "TIMEOUT") {
				unknown[n]++
			}
			time.Sleep(50 * time.Millisecond)
		}
	})
	return func() {
		stop.Store(true)
		working.Wait()
		for i, v := range r.each(func(key string) []string { return []string{"GET", key + ":count"} }) {
			if n, _ := strconv.Atoi(v.Str); n < acked[i] || n > acked[i]+unknown[i] {
				r.T().Errorf("counter %d is %q after %d increments, and %d with unknown outcome", i, v.Str, acked[i], unknown[i])
			}
		}
	}
}
