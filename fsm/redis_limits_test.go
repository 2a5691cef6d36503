package fsm

import (
	"fmt"
	"strings"
	"testing"

	"phonond/redisproto/resp"
)

func TestStringGrowthIsLimitedToMaxString(t *testing.T) {
	r := newHarness(t)
	wantReply(t, r.do("SETRANGE", "k", fmt.Sprint(MaxString-1), "x"), resp.Int(MaxString))
	wantReply(t, r.do("SETRANGE", "k", fmt.Sprint(MaxString), "x"), resp.ErrStringTooLong)
	wantReply(t, r.do("SETRANGE", "k", "9223372036854775807", "x"), resp.ErrStringTooLong)
	wantReply(t, r.do("APPEND", "k", "x"), resp.ErrStringTooLong)
	wantReply(t, r.do("APPEND", "k", ""), resp.Int(MaxString))
	wantReply(t, r.do("STRLEN", "k"), resp.Int(MaxString))
}

// RESTORE must accept every string that SET can store, even one longer than MaxString.
func TestRestoreAcceptsStringLongerThanMaxString(t *testing.T) {
	r := newHarness(t)
	long := strings.Repeat("x", MaxString+1)
	wantReply(t, r.do("SET", "k", long), resp.OK)
	wantReply(t, r.do("RESTORE", "other", "0", r.do("DUMP", "k").Str), resp.OK)
	if got := r.do("GET", "other").Str; got != long {
		t.Errorf("restored string has %d bytes, want %d", len(got), len(long))
	}
}

func TestSRandMemberLimitsReplySize(t *testing.T) {
	r := newHarness(t)
	const maxRandom = 1 << 20
	r.do("SADD", "s", "m")
	r.do("SADD", "long", strings.Repeat("m", 1<<20))
	if n := len(r.do("SRANDMEMBER", "s", fmt.Sprint(-maxRandom)).Elems); n != maxRandom {
		t.Fatalf("%d members, want %d", n, maxRandom)
	}
	for _, args := range [][]string{
		{"SRANDMEMBER", "s", fmt.Sprint(-maxRandom - 1)},
		{"SRANDMEMBER", "s", "-9223372036854775807"},
		{"SRANDMEMBER", "long", "-1000"},
	} {
		wantReply(t, r.do(args...), resp.Err("ERR value is out of range, the reply would be too large"))
	}
	wantReply(t, r.do("SRANDMEMBER", "s", "9223372036854775807"), resp.Strs("m"))
}

func TestSRandMemberVariesBetweenReads(t *testing.T) {
	r := newHarness(t)
	for i := range 100 {
		r.do("SADD", "s", fmt.Sprint(i))
	}
	seen := map[string]bool{}
	for range 200 {
		seen[r.do("SRANDMEMBER", "s").Str] = true
	}
	if len(seen) < 50 {
		t.Fatalf("200 SRANDMEMBER calls on 100 members returned only %d distinct ones", len(seen))
	}
	for range 20 {
		some := map[string]bool{}
		for _, e := range r.do("SRANDMEMBER", "s", "70").Elems {
			some[e.Str] = true
		}
		if len(some) != 70 {
			t.Fatalf("%d different members, want 70", len(some))
		}
	}
}

func TestScanVisitsStableKeysExactlyOnce(t *testing.T) {
	r := newHarness(t)
	const keys = 3000
	for i := range keys {
		r.do("SET", benchKey(i), "v")
	}
	seen := map[string]int{}
	for cursor, n := "0", 0; n == 0 || cursor != "0"; n++ {
		reply := r.do("SCAN", cursor, "COUNT", "7")
		cursor = reply.Elems[0].Str
		for _, e := range reply.Elems[1].Elems {
			seen[e.Str]++
		}
		r.do("SET", fmt.Sprint("comes ", n), "v") // the database changes during the scan
		r.do("DEL", fmt.Sprint("comes ", n-1))
	}
	for i := range keys {
		if seen[benchKey(i)] != 1 {
			t.Fatalf("SCAN returned %s %d times, want once", benchKey(i), seen[benchKey(i)])
		}
	}
}

// An offset near 2^63 must be rejected too, although the end of the field overflows int64.
func TestBitOffsetBeyondMaxStringIsRejected(t *testing.T) {
	r := newHarness(t)
	errBitOffset := resp.Err("ERR bit offset is not an integer or out of range")
	last := 8*MaxString - 1
	wantReply(t, r.do("SETBIT", "k", fmt.Sprint(last), "1"), resp.Int(0))
	wantReply(t, r.do("STRLEN", "k"), resp.Int(MaxString))
	wantReply(t, r.do("BITCOUNT", "k"), resp.Int(1))
	wantReply(t, r.do("BITPOS", "k", "1"), resp.Int(last))
	wantReply(t, r.do("SETBIT", "k", fmt.Sprint(last+1), "1"), errBitOffset)
	wantReply(t, r.do("BITFIELD", "k", "SET", "u8", fmt.Sprint(last-7), "1"), resp.List(resp.Int(1)))
	for _, beyond := range []string{fmt.Sprint(last - 6), "9223372036854775807", "#1152921504606846975"} {
		wantReply(t, r.do("BITFIELD", "k", "SET", "u8", beyond, "1"), errBitOffset)
		wantReply(t, r.do("BITFIELD_RO", "k", "GET", "u8", beyond), errBitOffset)
	}
}

func TestLCSRejectsOversizedInput(t *testing.T) {
	r := newHarness(t)
	r.do("SET", "a", strings.Repeat("ab", 1000))
	r.do("SET", "b", strings.Repeat("b", 8000))
	wantReply(t, r.do("LCS", "a", "b", "LEN"), resp.Int(1000))
	r.do("SET", "b", strings.Repeat("b", 9000))
	wantReply(t, r.do("LCS", "a", "b"), resp.Err("ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len"))
}
