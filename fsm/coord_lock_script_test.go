package fsm

import (
	"strconv"
	"strings"
	"testing"

	"phonond/redisproto/resp"
)

const (
	pyAcquire   = "5688a2541c9edd77746bcd2385e65ff3639a664f"
	pyRelease   = "c3f8721cbb97f72bc19e972846bd7aaf91901658"
	pyExtendOld = "4a484ac024e9b025224cd9f8e1d59dbf3c15d00d"
	pyExtend    = "a4e8783852e6b949f9ef3a97212805108459a890"
	pyReacquire = "1cac51482acf5858da00f6d685d68f886cd6b6b2"
	rsDelete    = "e950836ed1e694540c503ef9972b8de518044d3b"
	rsDeleteOld = "00583931c4e4d483f6233879c133c71ed5393f9d"
	rsTouch     = "d75bb8b5bd13532ddedd17762e772346e39b321e"
	rsTouchOld  = "53692746b44cae854b8dfa32b177218bbe40baee"
	rsTouchNX   = "b6b55c439e02c6f52ffb8be7ec8c0d0ac816ea79"
)

// withScripts returns a harness with all lock scripts in its script cache.
func withScripts(t *testing.T) *harness {
	r := newHarness(t)
	r.m.tx.reset(r.m, 0)
	for sha := range lockScripts {
		r.m.tx.loadScript(sha, []byte("text"))
	}
	r.m.tx.commit()
	return r
}

// The test checks each script's reply and effect on a missing key, and on locks that the owner "me" holds
// forever or for 100 s. The expected values come from running the Lua scripts on Redis 7.0.15.
func TestGoLockScriptsBehaveLikeTheirLuaSources(t *testing.T) {
	const (
		gone = -2
		ever = -1
		kept = 100_000
	)
	const notInt = "ERR value is not an integer or out of range"
	const nilArg = "ERR Lua redis lib command arguments must be strings or integers"
	for _, c := range []struct {
		sha  string
		key  string
		argv string
		want string // an integer, or the beginning of an error
		ttl  int64
	}{
		{sha: pyAcquire, key: "free", argv: "me 5000", want: "1", ttl: 5000},
		{sha: pyAcquire, key: "free", argv: "me ", want: "1", ttl: ever},
		{sha: pyAcquire, key: "free", argv: "me 0", want: "1", ttl: gone},
		{sha: pyAcquire, key: "free", argv: "me x", want: notInt, ttl: gone},
		{sha: pyAcquire, key: "free", argv: "me", want: nilArg, ttl: gone},
		{sha: pyAcquire, key: "ever", argv: "you 5000", want: "0", ttl: ever},
		{sha: pyAcquire, key: "held", argv: "me 5000", want: "0", ttl: kept},
		{sha: pyAcquire, key: "list", argv: "me 5000", want: "0", ttl: ever},
		{sha: pyRelease, key: "free", argv: "me", want: "0", ttl: gone},
		{sha: pyRelease, key: "held", argv: "me", want: "1", ttl: gone},
		{sha: pyRelease, key: "held", argv: "you", want: "0", ttl: kept},
		{sha: pyRelease, key: "list", argv: "me", want: "WRONGTYPE", ttl: ever},
		{sha: pyExtendOld, key: "free", argv: "me 5000", want: "0", ttl: gone},
		{sha: pyExtendOld, key: "ever", argv: "me 5000", want: "0", ttl: ever},
		{sha: pyExtendOld, key: "held", argv: "me 5000", want: "1", ttl: kept + 5000},
		{sha: pyExtendOld, key: "held", argv: "me 1e3", want: "1", ttl: kept + 1000},
		{sha: pyExtendOld, key: "held", argv: "me 1.5", want: notInt, ttl: kept},
		{
			sha:  pyExtendOld,
			key:  "held",
			argv: "me x",
			want: "ERR user_script:13: attempt to perform arithmetic on field '?' (a string value)",
			ttl:  kept,
		},
		{
			sha:  pyExtendOld,
			key:  "held",
			argv: "me",
			want: "ERR user_script:13: attempt to perform arithmetic on field '?' (a nil value)",
			ttl:  kept,
		},
		{sha: pyExtendOld, key: "held", argv: "me -100000", want: "1", ttl: gone},
		{sha: pyExtendOld, key: "held", argv: "you 5000", want: "0", ttl: kept},
		{sha: pyExtend, key: "held", argv: "me 5000 0", want: "1", ttl: kept + 5000},
		{sha: pyExtend, key: "held", argv: "me 5000 1", want: "1", ttl: 5000},
		{sha: pyExtend, key: "held", argv: "me 5000", want: "1", ttl: 5000},
		{sha: pyExtend, key: "held", argv: "me", want: nilArg, ttl: kept},
		{sha: pyExtend, key: "ever", argv: "me 5000 1", want: "0", ttl: ever},
		{sha: pyExtend, key: "held", argv: "you 5000 0", want: "0", ttl: kept},
		{sha: pyReacquire, key: "ever", argv: "me 5000", want: "1", ttl: 5000},
		{sha: pyReacquire, key: "held", argv: "me 5000", want: "1", ttl: 5000},
		{sha: pyReacquire, key: "held", argv: "me 0", want: "1", ttl: gone},
		{sha: pyReacquire, key: "held", argv: "me x", want: notInt, ttl: kept},
		{sha: pyReacquire, key: "free", argv: "me 5000", want: "0", ttl: gone},
		{sha: pyReacquire, key: "held", argv: "you 5000", want: "0", ttl: kept},
		{sha: rsDelete, key: "free", argv: "me", want: "-1", ttl: gone},
		{sha: rsDelete, key: "held", argv: "me", want: "1", ttl: gone},
		{sha: rsDelete, key: "held", argv: "you", want: "0", ttl: kept},
		{sha: rsDeleteOld, key: "free", argv: "me", want: "0", ttl: gone},
		{sha: rsDeleteOld, key: "held", argv: "me", want: "1", ttl: gone},
		{sha: rsDeleteOld, key: "held", argv: "you", want: "0", ttl: kept},
		{sha: rsTouch, key: "held", argv: "me 5000", want: "1", ttl: 5000},
		{sha: rsTouch, key: "held", argv: "you 5000", want: "0", ttl: kept},
		{sha: rsTouch, key: "free", argv: "me 5000", want: "0", ttl: gone},
		{sha: rsTouchOld, key: "ever", argv: "me 5000", want: "1", ttl: 5000},
		{sha: rsTouchOld, key: "free", argv: "me 5000", want: "0", ttl: gone},
		{sha: rsTouchNX, key: "held", argv: "me 5000", want: "1", ttl: 5000},
		{sha: rsTouchNX, key: "held", argv: "you 5000", want: "0", ttl: kept},
		{sha: rsTouchNX, key: "held", argv: "you 0", want: "ERR invalid expire time in 'set' command", ttl: kept},
		{sha: rsTouchNX, key: "free", argv: "me 5000", want: "1", ttl: 5000},
		{sha: rsTouchNX, key: "free", argv: "me x", want: notInt, ttl: gone},
		{sha: rsTouchNX, key: "list", argv: "me 5000", want: "WRONGTYPE", ttl: ever},
	} {
		r := withScripts(t)
		r.do("SET", "ever", "me")
		r.do("SET", "held", "me", "PX", "100000")
		r.do("RPUSH", "list", "me")
		args := append([]string{"EVALSHA", c.sha, "1", c.key}, strings.Split(c.argv, " ")...)
		version := r.m.version
		reply := r.do(args...) // r.do also checks that the NoOp fast path gives the same reply
		name := lockScripts[c.sha].name + " " + c.key + " " + c.argv
		got := strconv.FormatInt(reply.Int, 10)
		if reply.IsError() {
			got, _, _ = strings.Cut(reply.Str, " script: ")
		}
		if got != c.want && !(c.want == "WRONGTYPE" && got == resp.ErrWrongType.Str) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
		if reply.IsError() && !strings.Contains(reply.Str, " script: "+c.sha+", on @user_script:") {
			t.Errorf("%s: error %q lacks the script location", name, reply.Str)
		}
		if ttl := r.do("PTTL", c.key).Int; ttl != c.ttl {
			t.Errorf("%s: PTTL %d, want %d", name, ttl, c.ttl)
		}
		// A call that changes nothing must take the NoOp fast path, without a log entry.
		if _, isNoOp := r.m.NoOp(callOf(0, args...)); r.m.version == version && !isNoOp {
			t.Errorf("%s: changed nothing, but did not take the no-op fast path", name)
		}
	}
}

func TestScriptCacheSurvivesSnapshot(t *testing.T) {
	r := withScripts(t)
	sum := r.m.Snapshot().Sum()
	r.m = restored(t, r.m)
	if r.m.Snapshot().Sum() != sum {
		t.Fatal("state checksum differs after a snapshot restore")
	}
	wantReply(t, r.do("EVALSHA", pyAcquire, "1", "k", "me", "100"), resp.Int(1))
	digest := r.m.Digest()
	r.do("SCRIPT", "FLUSH")
	if r.m.Digest() == digest {
		t.Fatal("the digest does not cover the scripts")
	}
	wantReply(t, r.do("EVALSHA", pyAcquire, "1", "k", "me", "100"), resp.ErrNoScript)
	wantReply(t, restoredHarness(t, r).do("EVALSHA", pyAcquire, "1", "k", "me", "100"), resp.ErrNoScript)
}

func restoredHarness(t *testing.T, r *harness) *harness {
	c := *r
	c.m = restored(t, r.m)
	return &c
}

// A lock whose PTTL is 0 still exists, so every script must still let its owner renew it.
func TestLockScriptsRenewLockWithZeroPTTL(t *testing.T) {
	for _, script := range []string{pyExtendOld, pyExtend, pyReacquire, rsTouch, rsTouchNX} {
		r := withScripts(t)
		r.do("SET", "held", "me", "PX", "1000")
		r.clock += 1000
		r.apply()
		if left := r.do("PTTL", "held"); left.Int != 0 {
			t.Fatalf("PTTL = %+v, want 0", left)
		}
		if v := r.do("EVALSHA", script, "1", "held", "me", "5000", "0"); v.Int != 1 {
			t.Errorf("%s = %+v, want 1", lockScripts[script].name, v)
		}
		if left := r.do("PTTL", "held"); left.Int != 5000 {
			t.Errorf("%s: PTTL = %+v, want 5000", lockScripts[script].name, left)
		}
	}
}

// The log executes a built-in script again, and would get NOSCRIPT if the cache had been flushed since the fork.
func TestCachedLockScriptPinsItsFork(t *testing.T) {
	var reads ReadSet
	fork := withScripts(t).m.Fork(1000, testWall+1000)
	fork.Track(&reads)
	if v := fork.Try(callOf(0, "EVALSHA", pyAcquire, "1", "lock", "owner", "1000")); v.Int != 1 || !reads.Pinned() {
		t.Errorf("reply %s, pinned %v; want 1 and a pinned read set", show(v), reads.Pinned())
	}
}
