package fsm

import (
	"fmt"
	"testing"

	"phonond/redisproto/resp"
)

// When the wall time steps back by an hour, TTLs must be unchanged, stream ids must keep increasing, and
// repeating the command must do nothing.
func TestWallTimeStepBackKeepsTTLsAndStreamOrder(t *testing.T) {
	const hour = 3_600_000
	r := newHarness(t)
	r.clock += 1000
	r.apply()
	r.m.wall += hour // as left by a leader with a fast clock
	r.do("SET", "k", "v", "PX", "60000")
	was := r.do("PEXPIRETIME", "k").Int
	r.do("XADD", "s", "*", "f", "v")
	r.do("XGROUP", "CREATE", "s", "g", "0")
	r.do("XREADGROUP", "GROUP", "g", "me", "STREAMS", "s", ">")
	last := r.do("XADD", "s", "*", "f", "v").Str

	if v := r.do(SetTime); v.Int != -hour {
		t.Errorf("the time was moved by %s", show(v))
	}
	if r.m.wall != testWall+r.clock {
		t.Errorf("the time of day is %d, want %d", r.m.wall, testWall+r.clock)
	}
	if v := r.do(SetTime); v.Int != 0 {
		t.Errorf("the second command moved the time by %s", show(v))
	}
	if left, at := r.do("PTTL", "k").Int, r.do("PEXPIRETIME", "k").Int; left != 60_000 || at != was-hour {
		t.Errorf("%d ms are left, until %d", left, at)
	}
	if id := r.do("XADD", "s", "*", "f", "v").Str; id != fmt.Sprint(last[:13], "-", "2") {
		t.Errorf("the id %s follows %s", id, last)
	}
	if v := r.do("XPENDING", "s", "g", "-", "+", "10"); v.Elems[0].Elems[2].Int != 0 {
		t.Errorf("the entry is idle for %s", show(v))
	}
	r.clock += 60_001
	if v := r.do("GET", "k"); v.Kind != resp.Bulk {
		t.Errorf("before the entry: %s", show(v))
	}
	r.apply()
	if v := r.do("GET", "k"); v.Kind != resp.Nil {
		t.Errorf("after its time to live: %s", show(v))
	}
}
