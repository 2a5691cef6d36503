package fsm

import (
	"fmt"
	"strings"
	"testing"
)

func TestTopLocksRanksByHoldTimeWaitTimeAndWaiters(t *testing.T) {
	r := newHarness(t)
	for i := range 5 {
		r.do("LOCK.ACQUIRE", fmt.Sprint("lock:", i), fmt.Sprint("owner-", i), "100000")
		r.clock += 1000
	}
	r.do("SET", "phonon_x.lock", "somebody", "PX", "100000")
	r.do("SET", "other", "no lock")
	r.m.cfg.Queue = func(_ int, key string) (list []QueuedCall) {
		for range map[string]int{"lock:1": 1, "lock:3": 3, "free": 2}[key] {
			call := callOf(0, "LOCK.ACQUIRE", key, "waiter", "1000", "WAIT", "0")
			list = append(list, QueuedCall{Call: *ParseBlocking(call), Age: map[string]int64{"lock:1": 900, "lock:3": 50}[key]})
		}
		return list
	}
	r.m.cfg.Contended = func() []ContendedKey {
		return []ContendedKey{{0, "lock:1", 1}, {0, "lock:3", 3}, {0, "free", 2}, {5, "lock:1", 1}}
	}
	r.do("LOCK.ACQUIRE", "lock:9", "owner-20", "100000")
	for call, want := range map[string]string{
		"HELD 2":                  "lock:0 lock:1",
		"held 1000000":            "lock:0 lock:1 lock:2 lock:3 lock:4 lock:9 phonon_x.lock",
		"WANTED 10":               "lock:3 free lock:1",
		"WAITED 10":               "lock:1 lock:3 free",
		"HELD 10 owner-2":         "lock:2 lock:9",
		"HELD 10 owner-2 1 EXACT": "lock:2",
		"WANTED 10 owner-1":       "lock:1",
		"HELD 10 waiter":          "lock:1 lock:3",
		"HELD 10 somebody":        "phonon_x.lock",
		"HELD 0":                  "",
	} {
		var keys []string
		for _, l := range r.m.Read(callOf(0, append([]string{"foremost"}, strings.Fields(call)...)...)).Elems {
			keys = append(keys, l.Field("key").Str)
		}
		if got := strings.Join(keys, " "); got != want {
			t.Errorf("%s: %s, want %s", call, got, want)
		}
	}
}

// Whatever blocks an acquisition is listed while it has waiters, but the value of ordinary data is not.
func TestTopLocksListsAwaitedStringsOfAnyName(t *testing.T) {
	r := newHarness(t)
	r.do("SET", "cron", "holder", "NX")
	r.clock += 1000
	r.do("SET", "idle", "holder", "NX")
	r.do("SET", "data", "secret")
	r.do("LOCK.ACQUIRE", "native", "holder", "100000")
	r.clock += 1000
	r.do("SET", "tick", "1")
	r.m.cfg.Contended = func() []ContendedKey { return []ContendedKey{{0, "cron", 1}, {0, "data", 1}} }
	r.m.cfg.Queue = func(_ int, key string) []QueuedCall {
		if key != "cron" && key != "data" {
			return nil
		}
		return []QueuedCall{{Call: *ParseBlocking(callOf(0, "LOCK.ACQUIRE", key, "waiter", "1000", "WAIT", "0"))}}
	}
	for call, want := range map[string]string{
		"WANTED 10":                "cron=holder data=",
		"WAITED 10 waiter 1 EXACT": "cron= data=",
		"HELD 10":                  "cron=holder native=holder data=",
		"HELD 1":                   "cron=holder",
		"HELD 10 holder 1 EXACT":   "cron=holder native=holder",
	} {
		var got []string
		for _, l := range r.m.Read(callOf(0, append([]string{"foremost"}, strings.Fields(call)...)...)).Elems {
			text := l.Field("key").Str + "="
			for _, h := range l.Field("holders").Elems {
				text += h.Field("owner").Str
			}
			got = append(got, text)
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: %q, want %s", call, got, want)
		}
	}
}

func TestLockStatsCountsHeldLocks(t *testing.T) {
	r := newHarness(t)
	r.run(
		callOf(0, "SET", "a.lock", "me", "NX", "PX", "60000"), // a lock as the phonon library takes it
		callOf(0, "SET", "plain", "text"),
		callOf(0, "LOCK.ACQUIRE", "short", "x", "1000"),
		callOf(3, "LOCK.ACQUIRE", "long", "x", "60000"),
		callOf(0, "SEM.ACQUIRE", "permits", "x", "60000", "LIMIT", "3"),
		callOf(0, "HSET", "hash", "f", "v"),
	)
	r.clock += 5000 // the first grant expires
	r.run(callOf(0, "SET", "other", "text"))
	if got, want := r.m.Stats(), (Stats{Keys: 6, Locks: 3, Longest: 5000}); got != want {
		t.Errorf("Stats = %+v, want %+v", got, want)
	}
}

// The name filters of the rankings must find a client under each of its names, however many others share its keys.
func TestRankingsFindEveryClientByEachName(t *testing.T) {
	r := newHarness(t)
	const clients = 3 * maxNames
	sender := func(i int) string { return fmt.Sprintf("10.0.0.%d:1 connection-%[1]d", i) }
	as := func(i int, args ...string) {
		c := callOf(0, args...)
		c.Client = new(sender(i))
		if v := r.run(c)[0]; v.IsError() {
			t.Fatalf("%q: %v", args, v)
		}
	}
	session := func(i int) string { return fmt.Sprintf("s%d@%s", i, r.m.cfg.Group) }
	for i := range clients {
		owner := fmt.Sprint("owner-", i)
		as(i, "SESSION.PUT", session(i), "60000", owner, "", sender(i), "", "0")
		for _, key := range []string{fmt.Sprint("few-", i/4), "many"} {
			as(i, "LOCK.ACQUIRE", key+".lock", owner, "0", "SHARED", "SESSION", session(i))
			as(i, "REF.ACQUIRE", key, owner, "SESSION", session(i))
		}
	}
	as(0, SessionStop, session(0), "", "1000")
	for i := range clients {
		for _, name := range append(strings.Fields(sender(i)), fmt.Sprint("owner-", i), session(i), sender(i)) {
			count := func(args ...string) int { return len(r.m.Read(callOf(0, args...)).Elems) }
			got := [3]int{
				count("foremost", "HELD", "9", name, "1", "EXACT"),
				count("ref.holdings", name, "9"),
				count("session.oldest", "9", name),
			}
			if n := min(i, 1); got != [3]int{2 * n, 2 * n, n} {
				t.Errorf("%s has these numbers of locks, references and sessions: %v", name, got)
			}
		}
	}
}
