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
	r.m.wall += hour // a leader with a fast clock has put the wall time an hour ahead
	r.do("SET", "k", "v", "PX", "60000")
	was := r.do("PEXPIRETIME", "k").Int
	r.do("XADD", "s", "*", "f", "v")
	r.do("XGROUP", "CREATE", "s", "g", "0")
	r.do("XREADGROUP", "GROUP", "g", "me", "STREAMS", "s", ">")
	last := r.do("XADD", "s", "*", "f", "v").Str

	if v := r.do(SetTime); v.Int != -hour {
		t.Errorf("TIME.SET = %s, want minus one hour", show(v))
	}
	if r.m.wall != testWall+r.clock {
		t.Errorf("wall time = %d, want %d", r.m.wall, testWall+r.clock)
	}
	if v := r.do(SetTime); v.Int != 0 {
		t.Errorf("second TIME.SET = %s, want 0", show(v))
	}
	if left, at := r.do("PTTL", "k").Int, r.do("PEXPIRETIME", "k").Int; left != 60_000 || at != was-hour {
		t.Errorf("PTTL = %d, PEXPIRETIME = %d; want the same TTL, expiring an hour earlier", left, at)
	}
	if id := r.do("XADD", "s", "*", "f", "v").Str; id != fmt.Sprint(last[:13], "-", "2") {
		t.Errorf("XADD id = %s, want the successor of %s", id, last)
	}
	if v := r.do("XPENDING", "s", "g", "-", "+", "10"); v.Elems[0].Elems[2].Int != 0 {
		t.Errorf("XPENDING = %s, want idle time 0", show(v))
	}
	r.clock += 60_001
	if v := r.do("GET", "k"); v.Kind != resp.Bulk {
		t.Errorf("GET k before the clock advanced = %s, want the value", show(v))
	}
	r.apply()
	if v := r.do("GET", "k"); v.Kind != resp.Nil {
		t.Errorf("GET k after its TTL = %s, want nil", show(v))
	}
}
