package fsm

import (
	"slices"
	"testing"

	"phonond/redisproto/command"
)

// Each changed key must be reported with the tracking mark of the client whose command changed it. For a served
// waiter, that is not the client that pushed the element.
func TestChangesNameTheirClient(t *testing.T) {
	r := newRig(t)
	var told []string
	r.m.cfg.Changed = func(_ int, key string, by string) { told = append(told, key+" by "+by) }
	r.m.cfg.Replaced = func() { told = append(told, "all") }
	expect := func(what string, want ...string) {
		t.Helper()
		if !slices.Equal(told, want) {
			t.Errorf("%s: told %q, want %q", what, told, want)
		}
		told = nil
	}
	marked := func(mark string, args ...string) command.Call {
		c := callOf(0, args...)
		c.Client = new(command.Signature("1.2.3.4:5", "", "", mark))
		return c
	}
	r.run(marked("m1", "SET", "k", "1", "PX", "10"), callOf(0, "SET", "l", "1"), marked("m2", "MSET", "a", "1", "b", "1"))
	expect("writes", "k by m1", "l by ", "a by m2", "b by m2")
	r.clock += 100
	r.run(marked("m1", "DEL", "l"))
	expect("an expired key, then a deleted one", "k by ", "l by m1")
	r.do("FLUSHDB")
	expect("a flush", "all")
	r.do("SWAPDB", "0", "1")
	expect("a swap of empty databases")
	r.seq++
	r.apply(
		Request{Kind: Wait, Origin: testOrigin, Seq: r.seq, Calls: []command.Call{marked("waiter", "BLPOP", "q", "0")}},
		Request{Kind: Run, Origin: testOrigin, Seq: r.seq + 1, Calls: []command.Call{marked("pusher", "RPUSH", "q", "1")}},
	)
	r.seq++
	expect("a served waiter", "q by pusher", "q by waiter")
}
