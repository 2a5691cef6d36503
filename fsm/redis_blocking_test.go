package fsm

import (
	"math"
	"slices"
	"strings"
	"testing"

	"phonond/redisproto/resp"
)

func TestBlockTimeoutParsesSeconds(t *testing.T) {
	for _, tt := range []struct {
		call     string
		ms       int64
		errReply string
	}{
		{"BLPOP k 0", 0, ""},
		{"blpop k l 1.5", 1500, ""},
		{"BRPOP k 0.0001", 1, ""},
		{"BRPOP k 1.0001", 1001, ""},
		{"BRPOP k -0.0001", 0, ""},
		{"BLMOVE a b LEFT LEFT 2", 2000, ""},
		{"BRPOPLPUSH a b 3", 3000, ""},
		{"BLMPOP 4 1 k LEFT", 4000, ""},
		{"bzmpop 5 1 k MIN COUNT 7", 5000, ""},
		{"BZPOPMIN k 9e15", 9e18, ""},
		{"BZPOPMAX k 9223372036854775.807", math.MaxInt64, ""},
		{"BZPOPMAX k 9.3e15", 0, "ERR timeout is negative"},
		{"BZPOPMAX k inf", 0, "ERR timeout is negative"},
		{"BLPOP k -1", 0, "ERR timeout is negative"},
		{"BLPOP k x", 0, "ERR timeout is not a float or out of range"},
		{"BLMPOP x 1 k LEFT", 0, "ERR timeout is not a float or out of range"},
	} {
		ms, errReply := BlockTimeout(callOf(0, strings.Fields(tt.call)...).Args)
		if ms != tt.ms && tt.errReply == "" || errReply.Str != tt.errReply {
			t.Errorf("BlockTimeout(%s) = %d ms, %q, which is not the expected result", tt.call, ms, errReply.Str)
		}
	}
}

func TestUndoOfBlockingPopRestoresElements(t *testing.T) {
	for _, tt := range []struct{ make, call, undo string }{
		{"RPUSH k a b c", "BLPOP x k 0", "LPUSH k a"},
		{"RPUSH k a b c", "BRPOP x k 0", "RPUSH k c"},
		{"RPUSH k a b c", "BLMPOP 0 2 x k LEFT COUNT 2", "LPUSH k b a"},
		{"RPUSH k a b c", "BLMPOP 0 1 k right COUNT 9", "RPUSH k a b c"},
		{"RPUSH k a b c", "BLMOVE k dst LEFT LEFT 0", ""},
		{"RPUSH k a b c", "BRPOPLPUSH k dst 0", ""},
		{"RPUSH k a b c", "BLPOP x 0", ""},
		{"RPUSH k a b c", "BZPOPMIN k 0", ""},
		{"ZADD k 1.5 a inf b 0.1 c", "BZPOPMIN k 0", "ZADD k 0.10000000000000001 c"},
		{"ZADD k 1.5 a inf b 0.1 c", "BZPOPMAX k 0", "ZADD k inf b"},
		{"ZADD k 1.5 a inf b 0.1 c", "BZMPOP 0 1 k MIN COUNT 2", "ZADD k 0.10000000000000001 c 1.5 a"},
		{"ZADD k 1.5 a inf b 0.1 c", "BZMPOP 0 1 x MIN COUNT 2", ""},
	} {
		r := newHarness(t)
		r.line(tt.make)
		before := r.do("DUMP", "k")
		args := callOf(0, strings.Fields(tt.call)...).Args
		undo := DataCommands().Undo(args, r.line(tt.call))
		var words []string
		for _, a := range undo {
			words = append(words, string(a))
		}
		if got := strings.Join(words, " "); got != tt.undo {
			t.Errorf("%s after %s: undone by %q, want %q", tt.call, tt.make, got, tt.undo)
		}
		if undo != nil {
			r.do(words...)
			wantReply(t, r.do("DUMP", "k"), before)
		}
	}
	if DataCommands().Undo(callOf(0, "BLPOP", "k", "0").Args, resp.NullArray) != nil {
		t.Error("Undo returned a call for a pop that timed out")
	}
}

func TestBlockingPopWithoutElementsIsNoOp(t *testing.T) {
	r := newHarness(t)
	r.do("SET", "s", "v")
	r.do("RPUSH", "l", "a")
	for _, tt := range []struct {
		call string
		want resp.Value
	}{
		{"BLPOP x y 0", resp.NullArray},
		{"BRPOP x s 0", resp.ErrWrongType},
		{"BLMOVE x l LEFT LEFT 0", resp.Null},
		{"BRPOPLPUSH s l 0", resp.ErrWrongType},
		{"BLMPOP 0 2 x y LEFT", resp.NullArray},
		{"BZPOPMIN x l 0", resp.ErrWrongType},
		{"BZMPOP 0 1 x MAX", resp.NullArray},
		{"BLPOP l x", resp.Err("ERR timeout is not a float or out of range")},
	} {
		reply, isNoOp := r.m.NoOp(callOf(0, strings.Fields(tt.call)...))
		if !isNoOp || !equal(reply, tt.want) {
			t.Errorf("NoOp(%s) = %s, %v, want the timeout or error reply", tt.call, show(reply), isNoOp)
		}
	}
	if _, isNoOp := r.m.NoOp(callOf(0, "BLPOP", "x", "l", "0")); isNoOp {
		t.Error("BLPOP on a non-empty list took the no-op fast path")
	}
}

func TestSwapDBSwapsKeysAndCallsHook(t *testing.T) {
	r := newHarness(t)
	var reported [][2]int
	r.m.cfg.Swapped = func(a, b int) { reported = append(reported, [2]int{a, b}) }
	r.do("SET", "k", "v", "EX", "10")
	r.do("SWAPDB", "0", "5")
	wantReply(t, r.do("EXISTS", "k"), resp.Int(0))
	wantReply(t, r.call(callOf(5, "TTL", "k")), resp.Int(10))
	r.do("SWAPDB", "3", "3")
	if !slices.Equal(reported, [][2]int{{0, 5}}) {
		t.Errorf("Swapped was called with %v, want [[0 5]]", reported)
	}
	checkInvariants(t, r.m)
}

func TestSortPatternsListsByAndGetPatterns(t *testing.T) {
	for call, want := range map[string]string{
		"SORT k":                               "",
		"SORT k BY nosort GET # GET x":         "",
		"sort k BY w_* GET {o}_*->f STORE d":   "w_* {o}_*",
		"SORT_RO k GET a* GET *->f* LIMIT 0 1": "a* *",
		"SORT k BY w_*->":                      "w_*->",
		"GET w_*":                              "",
		"SORT":                                 "",
	} {
		var got []string
		for _, p := range SortPatterns(callOf(0, strings.Fields(call)...).Args) {
			got = append(got, string(p))
		}
		if strings.Join(got, " ") != want {
			t.Errorf("SortPatterns(%s) = %q, which is not the expected list", call, got)
		}
	}
}

func TestSortKeysIncludeStoreDestination(t *testing.T) {
	table := DataCommands()
	for call, want := range map[string]string{
		"SORT k BY a STORE d":         "k d",
		"SORT k GET STORE":            "k",
		"SORT k STORE a STORE b DESC": "k b",
		"SORT k":                      "k",
	} {
		args := callOf(0, strings.Fields(call)...).Args
		keys, ok := table.Lookup(args).Keys(nil, args)
		var got []string
		for _, k := range keys {
			got = append(got, string(k))
		}
		if !ok || strings.Join(got, " ") != want {
			t.Errorf("Keys(%s) = %q, which is not the expected list", call, got)
		}
	}
}
