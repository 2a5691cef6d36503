package fsm

import (
	"fmt"
	"testing"

	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
)

func harnessAtLevel(t *testing.T, level int) *harness {
	r := newHarness(t)
	r.must(fmt.Sprint(SetLevel, " ", level))
	return r
}

func TestSettingALockToItsOwnerRenewsIt(t *testing.T) {
	for renewal, ttl := range map[string]int64{
		"SET k me PX 9000": 9000, "SET k me XX PX 9000": 9000, "SET k me IFEQ me PX 9000": 9000, "PSETEX k 9000 me": 9000,
		"SET k me KEEPTTL": 5000, "SET k me": -1, "GETSET k me": -1, "MSET k me": -1,
	} {
		t.Run(renewal, func(t *testing.T) {
			r := harnessAtLevel(t, feature.Attempts)
			r.must("SESSION.PUT s@eu 60000 me - cli - 0")
			token := r.must("LOCK.ACQUIRE k me 5000 SESSION s@eu DELAY 1000").Elems[0].Int
			r.must(renewal)
			wantReply(t, r.line(fmt.Sprint("LOCK.CHECK k ", token)), resp.Int(1))
			h := r.m.ks[0].keys.Get([]byte("k")).Val.lock().holders.First()
			if h.Session() != "s@eu" || remaining(&view{untracked: r.m}, h.Until) != ttl {
				t.Errorf("holder = %+v at %d, want its session and a TTL of %d", h, r.m.clock, ttl)
			}
			wantReply(t, r.do("SESSION.ALIVE", "s@eu"), resp.List(resp.Int(60000), resp.Int(0)))
		})
	}
}

func TestSettingALockRevokesItForAnotherValueOrBelowLevel7(t *testing.T) {
	for value, level := range map[string]int{"other": feature.Attempts, "me": feature.Jobs} {
		r := harnessAtLevel(t, level)
		token := r.must("LOCK.ACQUIRE k me 5000").Elems[0].Int
		r.must("SET k " + value + " PX 9000")
		wantReply(t, r.line(fmt.Sprint("LOCK.CHECK k ", token)), resp.Int(0))
	}
}

func TestSetIfNotEqual(t *testing.T) {
	wantReply(t, harnessAtLevel(t, feature.Jobs).line("SET k a IFNE b"), resp.ErrSyntax)
	r := harnessAtLevel(t, feature.Attempts)
	r.must("RPUSH list a")
	for _, step := range []struct {
		line string
		want resp.Value
	}{
		{"SET k a IFNE a", resp.OK}, // a missing key is created
		{"SET k b IFNE a", resp.Null},
		{"SET k b IFNE a GET", resp.Str("a")},
		{"SET k b ifne c GET", resp.Str("a")},
		{"GET k", resp.Str("b")},
		{"SET k c IFNE a NX", resp.ErrSyntax},
		{"SET k c IFEQ b IFNE a", resp.ErrSyntax},
		{"SET list c IFNE a", resp.ErrWrongType},
	} {
		if got := r.line(step.line); !equal(got, step.want) {
			t.Errorf("%s = %s, want %s", step.line, show(got), show(step.want))
		}
	}
}
