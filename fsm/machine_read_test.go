package fsm

import (
	"strconv"
	"strings"
	"testing"

	"phonond/fsm/internal/object"
	"phonond/fsm/rdb"
	"phonond/redisproto/replybudget"
	"phonond/redisproto/resp"
)

// harnessWithLargeValues has a key of each type with n elements, and n locks.
func harnessWithLargeValues(t *testing.T, n int) *harness {
	r := newHarness(t)
	var lines []string
	for i := range n {
		e := strconv.Itoa(i)
		lines = append(lines, "HSET h "+e+" v", "RPUSH l "+e, "SADD s m"+e, "SADD s2 m"+e, "GEOADD z 1 1."+e+" "+e,
			"XADD x * f v", "SET k"+e+" v NX PX 100000")
	}
	r.run(parseCalls(lines...)...)
	r.must("XGROUP CREATE x g 0", "XGROUP CREATE x fresh 0", "XREADGROUP GROUP g c STREAMS x >",
		"SETRANGE big 1000000 x", "SETRANGE a 1000 x")
	return r
}

// Each command would allocate several times the limit. It must be aborted before it has.
func TestCommandsChargeBeforeTheyAllocate(t *testing.T) {
	const limit = 32 << 10
	r := harnessWithLargeValues(t, 10_000)
	zeros := rdb.Writer{B: []byte{rdb.String, 0xc3}} // a compressed string: one literal, then references to it
	zeros.Length(2 + 3*4000)
	zeros.Length(1 + 264*4000)
	zeros.B = append(zeros.B, "\x00\x00"+strings.Repeat("\xe0\xff\x00", 4000)...)
	payloads := map[string]string{"<list>": r.do("DUMP", "l").Str, "<lzf>": string(zeros.Seal(rdb.Version))}
	if _, err := object.ParseDump([]byte(payloads["<lzf>"]), r.m.hasher(), func(int64) {}); err != nil {
		t.Fatal(err)
	}

	for line := range strings.SplitSeq(`HGETALL h;HKEYS h;HVALS h;HSCAN h 0 COUNT 9000;HRANDFIELD h -100000;HRANDFIELD h 9000;
		LRANGE l 0 -1;LPOP l 10000;LINSERT l BEFORE 5000 x;LREM l 0 5000;LTRIM l 0 4000;SORT l;SORT l BY nosort STORE d;
		SMEMBERS s;SPOP s 9000;SUNION s s2;SINTERSTORE d s s2;SDIFFSTORE d s s2;SSCAN s 0 COUNT 10000;
		ZRANGE z 0 -1;ZRANGESTORE d z 0 -1;ZUNIONSTORE d 1 s;ZINTER 1 z;ZDIFF 1 z;ZPOPMIN z 10000;ZREMRANGEBYRANK z 0 -1;
		GEOSEARCH z FROMLONLAT 1 1 BYRADIUS 500 km;GEOSEARCHSTORE d z FROMLONLAT 1 1 BYRADIUS 500 km;
		XRANGE x - +;XREAD STREAMS x 0;XREADGROUP GROUP fresh c STREAMS x >;XREADGROUP GROUP g c STREAMS x 0;
		XAUTOCLAIM x g d 0 0 COUNT 10000;XPENDING x g - + 10000;XINFO STREAM x FULL COUNT 0;
		DUMP big;DUMP h;DUMP x;RESTORE d 0 <list>;RESTORE d 0 <lzf>;LCS a a;SETBIT d 100000000 1;SETRANGE d 10000000 x;
		APPEND big x;BITOP NOT d big;BITFIELD d SET u8 100000000 1;KEYS *;KEYS k*;SCAN 0 COUNT 100000;
		LOCK.LIST 0 MATCH k* COUNT 100000`, ";") {
		args := strings.Fields(line)
		if payload, ok := payloads[args[len(args)-1]]; ok {
			args[len(args)-1] = payload
		}
		c, fork := callOf(0, args...), r.m.Fork(r.clock, testWall+r.clock).(*machine)
		fork.limits = limits{work: limit, contended: true} // otherwise LTRIM, for example, has no limit
		before := allocated()
		reply := fork.Try(c)
		if used := allocated() - before; fork.refused == NotRefused || used > 4*limit {
			t.Errorf("%s: allocated %d bytes and replied %.40q, want a refusal within %d", line, used, reply.Str, 4*limit)
		}
	}
}

func TestBatchOfReadsStopsAtItsClaim(t *testing.T) {
	r := harnessWithLargeValues(t, 100)
	const hash = 13_000 // about the memory of HGETALL h
	budget := replybudget.New(func() replybudget.Limits { return replybudget.Limits{Total: 3 * hash} }, nil)
	for _, tt := range []struct {
		name  string
		claim replybudget.Claim
		calls []string
		want  int
	}{
		{"whole", replybudget.Claim{}, []string{"HGETALL h", "HGETALL h"}, 2},
		{"whole without room", replybudget.Claim{}, []string{"HLEN h", "GET big"}, 0},
		{"part", replybudget.Claim{Part: hash}, []string{"HGETALL h", "HLEN h", "HGETALL h", "HLEN h"}, 2},
		{"large first call", replybudget.Claim{Part: 1, Large: 1}, []string{"HGETALL h", "HLEN h"}, 1},
		{"part without room", replybudget.Claim{Part: 1 << 30}, []string{"HLEN h", "MGET big", "HLEN h"}, 1},
	} {
		tt.claim.Hold = budget.NewHold(0)
		got, memory := 0, int64(0)
		for _, v := range r.m.ReadAll(parseCalls(tt.calls...), tt.claim) {
			if v.Kind != resp.None {
				got, memory = got+1, memory+v.Memory()
			}
		}
		if used := tt.claim.Hold.Used(); got != tt.want || used != memory {
			t.Errorf("%s: %d replies of %d bytes, charged %d; want %d replies", tt.name, got, memory, used, tt.want)
		}
		tt.claim.Hold.Release()
	}
}

func TestSlowReadNeedsATurn(t *testing.T) {
	r := harnessWithLongScans(t)
	r.m.cfg.ReadReplyBytes = 4 << 10
	budget := replybudget.New(func() replybudget.Limits { return replybudget.Limits{Total: 1 << 30, Turns: 1} }, nil)
	other := budget.NewHold(1)
	answers := func(line string) bool {
		hold := budget.NewHold(1)
		defer hold.Release()
		return r.m.ReadAll(parseCalls(line), hold.Next(1)) != nil
	}
	for _, line := range []string{"ZINTERCARD 2 z s", "XRANGE x - +", "KEYS *none*"} {
		if !other.TakeTurn() || answers(line) || !answers("LRANGE l 0 9") {
			t.Errorf("while another read had the turn, %s ran, or a quick read did not", line)
		}
		if other.EndTurn(); !answers(line) {
			t.Errorf("%s did not get the free turn", line)
		}
	}
}

func TestNoOpsWithLongScansAreLeftToTheLog(t *testing.T) {
	if harnessWithLongScans(t).m.NoOps(parseCalls("SETNX a v", "BITCOUNT zeros"), 1000) != nil {
		t.Error("a long scan ran while no entry could be applied")
	}
}

func TestNoOpsWithLargeRepliesAreLeftToTheLog(t *testing.T) {
	r := harnessWithLargeValues(t, 100)
	if r.m.NoOps(parseCalls("SETNX a v", "HLEN h"), 1000) == nil {
		t.Error("small replies were refused")
	}
	for _, large := range []string{"HGETALL h", "SET big v NX GET"} {
		if r.m.NoOps(parseCalls("SETNX a v", large), 1000) != nil {
			t.Errorf("%s was answered beyond the limit", large)
		}
	}
}

// The leader checks every blocked XREAD after an XADD, while it applies the entry.
func TestReadinessOfABlockedReadCopiesNoEntry(t *testing.T) {
	r := newHarness(t)
	r.do("XADD", "x", "1-1", "f", strings.Repeat("v", 1<<20))
	c := ParseBlocking(r.callWithSpec("XREAD BLOCK 0 STREAMS x 0"))
	before := allocated()
	reply, ready := r.m.ReadNow(c, false, 1)
	if used := allocated() - before; !ready || reply.Kind != resp.None || used > 64<<10 {
		t.Errorf("ready = %v with a reply of kind %d, after allocating %d bytes", ready, reply.Kind, used)
	}
}

func TestLockEventsAreChargedWhileTheyAreListed(t *testing.T) {
	r := newHarness(t)
	for i := range 1000 {
		r.do("LOCK.ACQUIRE", "lock"+strconv.Itoa(i), "owner", "60000")
	}
	calls := Call("TOLD", "*", "0", "1000")
	if v := r.m.Read(calls[0]); len(v.Elems) != 1001 {
		t.Fatalf("got %d elements, want the cursor and 1000 events", len(v.Elems))
	}
	before := allocated()
	replies := r.m.ReadAll(calls, replybudget.Claim{Part: 32 << 10})
	if used := allocated() - before; replies != nil || used > 128<<10 {
		t.Errorf("allocated %d bytes for %d replies, want a refusal", used, len(replies))
	}
}
