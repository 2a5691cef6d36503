package route

import (
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"phonond/fsm"
	"phonond/redisproto/resp"
)

// release is redsync's unlock script, which the state machine has built in.
const release = `
	if redis.call("GET", KEYS[1]) == ARGV[1] then
		return redis.call("DEL", KEYS[1])
	else
		return 0
	end
`

const releaseSHA = "00583931c4e4d483f6233879c133c71ed5393f9d"

func TestMultiKeyCommandsAreSplitAcrossGroups(t *testing.T) {
	bubble(t, func(r *harness) {
		r.start("e", "w", "x")
		a, b, c := r.keyIn("east", 0), r.keyIn("west", 0), r.keyIn("east", 1)
		want := func(want string, args ...string) {
			t.Helper()
			if got := text(r.nodes["x"].do(args...)); got != want {
				t.Errorf("%v = %s, want %s", args, got, want)
			}
		}
		want("OK", "MSET", a, "1", b, "2", c, "3")
		want("[2 1 3 nil 2]", "MGET", b, a, c, "absent", b)
		want("4", "EXISTS", a, b, c, a)
		want("3", "DBSIZE")
		want("2", "TOUCH", a, b)
		want("CROSSSLOT", "RENAME", a, b)
		want("CROSSSLOT", "MSETNX", a, "1", b, "2")
		want("OK", "RENAME", a, c)
		want("ERR", "MSET", a, "1", b)
		want("2", "DEL", a, b, c)
		want("nil", "RANDOMKEY")
		want("["+"]", "KEYS", "*")
		want("OK", "MSET", a, "1", b, "2")
		if v := r.nodes["x"].do("RANDOMKEY"); v.Str != a && v.Str != b {
			t.Errorf("RANDOMKEY = %+v, want an existing key", v)
		}
		want("OK", "FLUSHALL")
		want("0", "DBSIZE")
	})
}

// text formats a reply compactly. Errors are reduced to their prefix.
func text(v resp.Value) string {
	switch v.Kind {
	case resp.Nil:
		return "nil"
	case resp.Integer:
		return strconv.FormatInt(v.Int, 10)
	case resp.Array:
		var parts []string
		for _, e := range v.Elems {
			parts = append(parts, text(e))
		}
		return "[" + strings.Join(parts, " ") + "]"
	case resp.Error:
		prefix, _, _ := strings.Cut(v.Str, " ")
		return prefix
	}
	return v.Str
}

// SCAN must return every key once, with cursors that fit in 64 unsigned bits.
func TestScanVisitsAllGroups(t *testing.T) {
	bubble(t, func(r *harness) {
		r.start("e", "w", "x")
		x := r.nodes["x"]
		var keys []string
		for i := range 40 {
			keys = append(keys, r.keyIn("east", i), r.keyIn("west", i))
			x.do("SET", keys[2*i], "v")
			x.do("SET", keys[2*i+1], "v")
		}
		var found []string
		cursor, pages := "0", 0
		for {
			v := x.do("SCAN", cursor, "COUNT", "7")
			if v.Kind != resp.Array || len(v.Elems) != 2 {
				t.Fatalf("SCAN %s: unexpected reply %+v", cursor, v)
			}
			for _, e := range v.Elems[1].Elems {
				found = append(found, e.Str)
			}
			pages++
			cursor = v.Elems[0].Str
			if cursor == "0" {
				break
			}
		}
		slices.Sort(keys)
		slices.Sort(found)
		if !slices.Equal(keys, found) || pages < 10 {
			t.Errorf("SCAN returned %d keys in %d pages, want %d keys in at least 10 pages", len(found), pages, len(keys))
		}
		for _, bad := range []string{"x", "99999999999999999999"} {
			if v := x.do("SCAN", bad); !v.IsError() {
				t.Errorf("SCAN %s: unexpected reply %+v", bad, v)
			}
		}
		// Keys that fit in one page are returned in one page, even from several groups.
		if v := x.do("SCAN", "", "COUNT", "1000"); text(v.Elems[0]) != "0" || len(v.Elems[1].Elems) != len(keys) {
			t.Errorf("SCAN COUNT 1000 = cursor %s with %d keys, want all keys in one page", text(v.Elems[0]), len(v.Elems[1].Elems))
		}
		if v := x.do("SCAN", strconv.FormatUint(7<<fsm.CursorBits, 10)); text(v) != "[0 []]" {
			t.Errorf("SCAN with a cursor past the last group = %+v, want an empty final page", v)
		}
	})
}

// After EVAL, EVALSHA must find the script in every group, as on a single Redis server.
func TestEvalLoadsScriptIntoAllGroups(t *testing.T) {
	bubble(t, func(r *harness) {
		r.start("e", "w", "x")
		a, b := r.keyIn("east", 0), r.keyIn("west", 0)
		x, e := r.nodes["x"], r.nodes["e"]
		if v := x.do("EVALSHA", releaseSHA, "1", a, "t"); text(v) != "NOSCRIPT" {
			t.Errorf("EVALSHA of an unknown script = %+v, want NOSCRIPT", v)
		}
		if v := x.do("EVAL", release, "1", a, "t"); text(v) != "0" {
			t.Errorf("EVAL = %+v, want 0", v)
		}
		for _, n := range []*node{x, e} {
			if v := n.do("EVALSHA", releaseSHA, "1", b, "t"); text(v) != "0" {
				t.Errorf("EVALSHA in the other group = %+v, want 0", v)
			}
			if v := n.do("SCRIPT", "EXISTS", releaseSHA, strings.Repeat("0", 40)); text(v) != "[1 0]" {
				t.Errorf("SCRIPT EXISTS = %+v, want [1 0]", v)
			}
		}
		if v := x.do("SCRIPT", "FLUSH"); text(v) != "OK" {
			t.Errorf("SCRIPT FLUSH = %+v, want OK", v)
		}
		if v := x.do("SCRIPT", "EXISTS", releaseSHA); text(v) != "[0]" {
			t.Errorf("SCRIPT EXISTS after FLUSH = %+v, want [0]", v)
		}
		x.do("EVAL", release, "1", b, "t")
		if v := x.do("EVALSHA", releaseSHA, "1", a, "t"); text(v) != "0" {
			t.Errorf("EVALSHA after FLUSH and EVAL = %+v, want 0", v)
		}
	})
}

// One region's lock scripts must work while another region is down.
func TestEvalSucceedsWhileAnotherGroupIsDown(t *testing.T) {
	bubble(t, func(r *harness) {
		r.start("e", "x") // group west has no replica
		x, key := r.nodes["x"], r.keyIn("east", 0)
		for i, most := range []time.Duration{2 * time.Second, 0, 0} {
			x.do("SET", key, "t")
			began := time.Now()
			v := x.do("EVAL", release, "1", key, "t")
			if took := time.Since(began); text(v) != "1" || took > most {
				t.Errorf("EVAL number %d = %+v after %v, want 1 without waiting for the other group", i, v, took)
			}
		}
	})
}
