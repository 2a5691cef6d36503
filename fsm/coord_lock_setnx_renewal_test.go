package fsm

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"phonond/fsm/errtext"
	"phonond/fsm/internal/oldlevel"
	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
)

func TestSettingALockToItsOwnerRenewsIt(t *testing.T) {
	for renewal, ttl := range map[string]int64{
		"SET k me PX 9000": 9000, "SET k me XX PX 9000": 9000, "SET k me IFEQ me PX 9000": 9000, "PSETEX k 9000 me": 9000,
		"SET k me KEEPTTL": 5000, "SET k me": -1, "GETSET k me": -1, "MSET k me": -1,
	} {
		t.Run(renewal, func(t *testing.T) {
			r := newHarness(t)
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
	for value, level := range map[string]int{"other": feature.Highest, "me": oldlevel.Jobs} {
		r := harnessAtLevel(t, level)
		token := r.must("LOCK.ACQUIRE k me 5000").Elems[0].Int
		r.must("SET k " + value + " PX 9000")
		wantReply(t, r.line(fmt.Sprint("LOCK.CHECK k ", token)), resp.Int(0))
	}
}

// grantTTLs returns the remaining TTL of each grant on the key k, oldest first.
func (r *harness) grantTTLs() (ttls []int64) {
	if e := r.m.ks[0].keys.Get([]byte("k")); e != nil && e.Val.lock() != nil {
		for h := range e.Val.lock().holders.All {
			ttls = append(ttls, remaining(&view{untracked: r.m}, h.Until))
		}
	}
	return ttls
}

// withReaders lets a hold the shared lock k for 5 s, and b for 60 s.
func withReaders(r *harness) *harness {
	r.must("LOCK.ACQUIRE k a 5000 SHARED")
	r.must("LOCK.ACQUIRE k b 60000 SHARED")
	return r
}

func TestSettingASharedLockRenewsOnlyTheNamedReader(t *testing.T) {
	for renewal, want := range map[string][]int64{
		"SET k a XX PX 1000": {1000, 60000}, "SET k a IFEQ a PX 90000": {90000, 60000}, "PSETEX k 1000 a": {1000, 60000},
		"SET k b XX PX 1000": {5000, 1000}, "SET k b KEEPTTL": {5000, 60000}, "SET k a PXAT 1": {0, 60000},
		"SET k b IFEQ b PX 1000": {5000, 60000},
	} {
		r := withReaders(newHarness(t))
		r.must(renewal)
		if got := r.grantTTLs(); !slices.Equal(got, want) {
			t.Errorf("after %s: TTLs = %v, want %v", renewal, got, want)
		}
	}
}

func TestSettingAReaderWithoutAnExpiryKeepsItsTTL(t *testing.T) {
	for _, line := range []string{"SET k a", "GETSET k a", "MSET k a"} {
		r := newHarness(t)
		r.must("LOCK.ACQUIRE k a 5000 SHARED")
		r.must(line)
		r.must("LOCK.ACQUIRE k b 60000 SHARED")
		r.must(line)
		r.must("PEXPIRE k 9000")
		if got, want := r.grantTTLs(), []int64{9000, 60000}; !slices.Equal(got, want) {
			t.Errorf("after %s: TTLs = %v, want %v", line, got, want)
		}
	}
}

func TestExpireShortensTheOnlyGrantOfASharedLockOrSemaphoreOnlyAtLevel7(t *testing.T) {
	for _, acquire := range []string{"LOCK.ACQUIRE k b 60000 SHARED", "SEM.ACQUIRE k b 60000 LIMIT 2"} {
		for level, want := range map[int]int64{oldlevel.Attempts: 300, oldlevel.Owners: 60000, feature.Highest: 60000} {
			for _, line := range []string{"PEXPIRE k 300", "GETEX k PX 300"} {
				r := harnessAtLevel(t, level)
				r.must(acquire)
				r.must(line)
				if got := r.grantTTLs(); !slices.Equal(got, []int64{want}) {
					t.Errorf("level %d: %s, then %s: TTLs = %v, want %d", level, acquire, line, got, want)
				}
			}
		}
	}
}

func TestSetThatWouldRevokeOtherGrantsIsRefused(t *testing.T) {
	for _, acquire := range []string{"LOCK.ACQUIRE k %s SHARED", "SEM.ACQUIRE k %s LIMIT 2"} {
		for _, line := range []string{
			"SET k a", "SET k a XX PX 300", "SET k a KEEPTTL", "SET k a PXAT 1", "SET k a GET", "SET k stranger IFNE x",
			"SETEX k 1 a", "PSETEX k 300 a", "GETSET k a", "MSET other v k a",
		} {
			r := newHarness(t)
			r.must(fmt.Sprintf(acquire, "a 5000"))
			r.must(fmt.Sprintf(acquire, "b 60000"))
			r.clock += 5001
			wantReply(t, r.line(line), errtext.SetRevokes)
			wantReply(t, r.line("SET k a NX"), resp.Null)
			wantReply(t, r.line("EXISTS other"), resp.Int(0))
			if got := r.grantTTLs(); len(got) == 0 || got[len(got)-1] < 50000 {
				t.Errorf("%s, then %s: TTLs = %v, want the grant of b", acquire, line, got)
			}
			r.clock += 60000
			r.must(line)
		}
	}
}

func TestSetByAHolderOfPermitsIsRefused(t *testing.T) {
	r := newHarness(t)
	r.must("SEM.ACQUIRE k a 5000 LIMIT 2")
	wantReply(t, r.line("SET k a PX 9000"), errtext.SetRevokes)
}

func TestReplayBelowLevel10LetsAnExpiredReaderOverwriteTheLock(t *testing.T) {
	r := withReaders(harnessAtLevel(t, feature.Deferrals))
	r.clock += 5001
	wantReply(t, r.line("SET k a XX PX 300"), resp.OK)
	wantReply(t, r.line("GET k"), resp.Str("a"))
	if got := r.grantTTLs(); got != nil {
		t.Errorf("TTLs = %v, want no grants", got)
	}
}

func TestConditionalSetOfAnExpiredReaderKeepsTheOthers(t *testing.T) {
	r := withReaders(newHarness(t))
	r.clock += 5001
	wantReply(t, r.line("SET k a IFEQ a PX 1000"), resp.Null)
	if got := r.grantTTLs(); len(got) == 0 || got[len(got)-1] < 50000 {
		t.Errorf("TTLs = %v, want the grant of b", got)
	}
	wantReply(t, r.line("GET k"), resp.Str("b"))
}

func TestSettingANameWithSeveralGrantsShortensNone(t *testing.T) {
	r := withReaders(newHarness(t))
	r.must("SESSION.PUT s@eu 60000 me - cli - 0")
	r.must("LOCK.ACQUIRE k a 30000 SHARED SESSION s@eu")
	r.must("SET k a XX PX 9000")
	if got, want := r.grantTTLs(), []int64{9000, 60000, 30000}; !slices.Equal(got, want) {
		t.Errorf("TTLs = %v, want %v", got, want)
	}
}

func TestExpireShortensNoGrantOfSeveralHolders(t *testing.T) {
	for _, acquire := range []string{"LOCK.ACQUIRE k %s SHARED", "SEM.ACQUIRE k %s LIMIT 3"} {
		for line, want := range map[string][]int64{
			"PEXPIRE k 1000": {5000, 60000, -1}, "EXPIRE k 9": {9000, 60000, -1}, "GETEX k PX 9000": {9000, 60000, -1},
			"PEXPIRE k 0": nil,
		} {
			r := newHarness(t)
			r.must("SESSION.PUT s@eu 60000 me - cli - 0")
			for _, grant := range []string{"a 5000", "b 60000", "c 0 SESSION s@eu"} {
				r.must(fmt.Sprintf(acquire, grant))
			}
			r.must(line)
			if got := r.grantTTLs(); !slices.Equal(got, want) {
				t.Errorf("%s, then %s: TTLs = %v, want %v", acquire, line, got, want)
			}
		}
	}
}

func TestExtendScriptsShortenNoOtherReadersGrant(t *testing.T) {
	for _, text := range LockScripts() {
		script := lockScripts[ScriptSHA([]byte(text))]
		if !strings.Contains(script.calls, "get") || !strings.Contains(script.calls, "pexpire") {
			continue
		}
		r := withReaders(newHarness(t))
		wantReply(t, r.do("EVAL", text, "1", "k", "a", "9000", "1"), resp.Int(1))
		if got := r.grantTTLs(); len(got) != 2 || got[0] < 9000 || got[1] < 60000 {
			t.Errorf("%s: TTLs = %v, want at least 9000 and 60000", script.name, got)
		}
	}
}

func TestReplayBelowLevel8RenewsEveryReader(t *testing.T) {
	for renewal, want := range map[string][]int64{
		"SET k a XX PX 1000": {1000, 1000}, "PEXPIRE k 1000": {1000, 1000},
		"SET k b XX PX 1000": nil, "SET k a PXAT 1": nil,
	} {
		r := withReaders(harnessAtLevel(t, oldlevel.Attempts))
		r.must(renewal)
		if got := r.grantTTLs(); !slices.Equal(got, want) {
			t.Errorf("after %s: TTLs = %v, want %v", renewal, got, want)
		}
	}
}

func TestSetIfNotEqual(t *testing.T) {
	r := newHarness(t)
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
