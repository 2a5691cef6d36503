package fsm

import (
	"runtime"
	"slices"
	"strings"
	"testing"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// Repeated APPENDs to a long string in one request must not copy it each time, which would stall other clients.
func TestRepeatedAppendCopiesStringOnce(t *testing.T) {
	r := newHarness(t)
	const size, n = 1 << 20, 500
	r.do("SET", "k", strings.Repeat("x", size))
	r.do("SET", "other", strings.Repeat("x", size))
	calls := make([]command.Call, 0, 2*n)
	for range n {
		calls = append(calls, callOf(0, "APPEND", "k", "0123456789"), callOf(0, "APPEND", "other", "y"))
	}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	r.run(calls...)
	runtime.ReadMemStats(&after)
	if took := after.TotalAlloc - before.TotalAlloc; took > 20*size {
		t.Errorf("%d APPEND calls allocated %d MiB, want at most 20", len(calls), took>>20)
	}
	wantReply(t, r.do("STRLEN", "k"), resp.Int(size+10*n))
	wantReply(t, r.do("GETRANGE", "k", "-12", "-1"), resp.Str("890123456789"))
}

func TestOverwrittenStringsAreNotKeptAlive(t *testing.T) {
	for _, args := range [][]string{{"APPEND", "k", "x"}, {"GETRANGE", "k", "0", "1"}} {
		r := newHarness(t)
		fork := r.m.Fork(r.clock, testWall+r.clock) // which stays in the middle of an entry
		before := liveHeap()
		var replies []resp.Value
		for range 100 {
			fork.Try(callOf(0, "SETRANGE", "k", "1000000", "x"))
			replies = append(replies, fork.Try(callOf(0, args...)))
		}
		if kept := liveHeap() - before; kept > maxAppendBuffers+8<<20 {
			t.Errorf("%s keeps %d MiB alive for a string of 1 MB", args[0], kept>>20)
		}
		runtime.KeepAlive(replies)
		runtime.KeepAlive(fork)
	}
}

// Strings that share an append buffer must not see each other's appends.
func TestAppendDoesNotAffectStringsSharingBuffer(t *testing.T) {
	r := newHarness(t)
	long := strings.Repeat("x", minAppendBuffer)
	warmUp := slices.Repeat([]command.Call{callOf(0, "APPEND", "other", long)}, patchingAppends+1)
	replies := r.run(append(warmUp, callOf(0, "APPEND", "k", long), callOf(0, "APPEND", "k", "1"), callOf(0, "APPEND", "k", "2"),
		callOf(0, "COPY", "k", "copy"), callOf(0, "GET", "k"), callOf(0, "APPEND", "k", "3"), callOf(0, "APPEND", "copy", "4"),
		callOf(0, "APPEND", "k", "5"), callOf(0, "APPEND", "copy", "6"), callOf(0, "GET", "k"), callOf(0, "GET", "copy"))...)[len(warmUp):]
	wantReply(t, replies[4], resp.Str(long+"12"))
	wantReply(t, replies[9], resp.Str(long+"1235"))
	wantReply(t, replies[10], resp.Str(long+"1246"))

	fork := r.m.Fork(r.clock, testWall+r.clock)
	for _, c := range warmUp {
		fork.Try(c)
	}
	fork.Try(callOf(0, "APPEND", "k", "a"))
	fork.Try(callOf(0, "APPEND", "k", "b"))
	second := fork.Copy()
	second.Try(callOf(0, "APPEND", "k", "c"))
	fork.Try(callOf(0, "APPEND", "k", "d"))
	r.do("APPEND", "k", "e")
	get := callOf(0, "GET", "k")
	wantReply(t, fork.Read(get), resp.Str(long+"1235abd"))
	wantReply(t, second.Read(get), resp.Str(long+"1235abc"))
	wantReply(t, r.m.Read(get), resp.Str(long+"1235e"))
}
