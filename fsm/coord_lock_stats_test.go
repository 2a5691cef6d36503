package fsm

import (
	"fmt"
	"strings"
	"testing"
)

func TestForemostLocks(t *testing.T) {
	r := newRig(t)
	for i := range 5 {
		r.do("LOCK.ACQUIRE", fmt.Sprint("lock:", i), fmt.Sprint("owner-", i), "100000")
		r.clock += 1000
	}
	r.do("SET", "phonon_x.lock", "somebody", "PX", "100000")
	r.do("SET", "other", "no lock")
	r.m.cfg.Queue = func(_ int, key string) (list []QueuedCall) {
		for range map[string]int{"lock:1": 1, "lock:3": 3}[key] {
			call := callOf(0, "LOCK.ACQUIRE", key, "waiter", "1000", "WAIT", "0")
			list = append(list, QueuedCall{*ParseBlocking(call), map[string]int64{"lock:1": 900, "lock:3": 50}[key]})
		}
		return list
	}
	for call, want := range map[string]string{
		"HELD 2":           "lock:0 lock:1",
		"held 1000000":     "lock:0 lock:1 lock:2 lock:3 lock:4 phonon_x.lock",
		"WANTED 10":        "lock:3 lock:1",
		"WAITED 10":        "lock:1 lock:3",
		"HELD 10 owner-2":  "lock:2",
		"HELD 10 waiter":   "lock:1 lock:3",
		"HELD 10 somebody": "phonon_x.lock",
		"HELD 0":           "",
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
