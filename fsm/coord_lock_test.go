package fsm

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"testing"

	"phonond/fsm/errtext"
	"phonond/fsm/internal/holder"
	"phonond/fsm/internal/object"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// grantOf returns the reply to a successful LOCK.ACQUIRE.
func grantOf(token uint64, ms, holds int) resp.Value {
	return resp.List(resp.Int64(int64(token)), resp.Int(ms), resp.Int(holds))
}

const firstToken = 1<<48 + 1

func TestLockAcquireRenewAndRelease(t *testing.T) {
	const a, b = firstToken, firstToken + 1
	upgrade := resp.Err("UPGRADE cannot upgrade a shared lock; release it first")
	for _, tt := range []struct {
		name  string
		steps []any // a command followed by its expected reply, or a number of ms to advance the clock
	}{
		{"exclusive", []any{
			"LOCK.ACQUIRE k me 1000", grantOf(a, 1000, 1),
			"LOCK.ACQUIRE k you 1000", resp.NullArray,
			"SET k you NX", resp.Null,
			"GET k", resp.Str("me"),
			"PTTL k", resp.Int(1000),
			"LOCK.CHECK k " + tok(a), resp.Int(1),
			"LOCK.CHECK k " + tok(b), resp.Int(0),
			"LOCK.RELEASE k " + tok(b), resp.Null,
			"LOCK.RELEASE k " + tok(a), resp.Int(0),
			"EXISTS k", resp.Int(0),
			"LOCK.ACQUIRE k you 500", grantOf(b, 500, 1),
			"LOCK.RELEASE k " + tok(a), resp.Null,
			"GET k", resp.Str("you"),
		}},
		{"reacquired by its owner", []any{
			"LOCK.ACQUIRE k me 1000", grantOf(a, 1000, 1),
			400,
			"LOCK.ACQUIRE k me 1000", grantOf(a, 1000, 1),
			"LOCK.ACQUIRE k me 10", grantOf(a, 1000, 1),
			"LOCK.RELEASE k " + tok(a), resp.Int(0),
			"LOCK.RELEASE k " + tok(a), resp.Null,
		}},
		{"reentrant", []any{
			"LOCK.ACQUIRE k me 1000 REENTRANT", grantOf(a, 1000, 1),
			"LOCK.ACQUIRE k me 1000 reentrant", grantOf(a, 1000, 2),
			"LOCK.ACQUIRE k me 1000", grantOf(a, 1000, 2),
			"LOCK.RELEASE k " + tok(a), resp.Int(1),
			"GET k", resp.Str("me"),
			"LOCK.RELEASE k " + tok(a), resp.Int(0),
		}},
		{"expiry and renewal", []any{
			"LOCK.ACQUIRE k me 1000", grantOf(a, 1000, 1),
			1000,
			"LOCK.CHECK k " + tok(a), resp.Int(1),
			1,
			"LOCK.CHECK k " + tok(a), resp.Int(0),
			"LOCK.RENEW k " + tok(a) + " 1000", resp.Int(0),
			"LOCK.ACQUIRE k me 1000", grantOf(b, 1000, 1),
			999,
			"LOCK.RENEW k " + tok(b) + " 5000", resp.Int(1),
			4000,
			"LOCK.CHECK k " + tok(b), resp.Int(1),
			"PTTL k", resp.Int(1000),
			"LOCK.RENEW k " + tok(b) + " 10", resp.Int(1),
			"PTTL k", resp.Int(10),
		}},
		{"shared", []any{
			"LOCK.ACQUIRE k me 1000 SHARED", grantOf(a, 1000, 1),
			"LOCK.ACQUIRE k you 3000 SHARED", grantOf(b, 3000, 1),
			"LOCK.ACQUIRE k he 10", resp.NullArray,
			"LOCK.ACQUIRE k me 1000", upgrade,
			"PTTL k", resp.Int(3000),
			1001,
			"LOCK.CHECK k " + tok(a), resp.Int(0),
			"LOCK.CHECK k " + tok(b), resp.Int(1),
			"LOCK.ACQUIRE k me 10 SHARED", grantOf(b+1, 10, 1),
			"LOCK.RELEASE k " + tok(b), resp.Int(0),
			"GET k", resp.Str("me"),
			"PTTL k", resp.Int(10),
			"LOCK.RELEASE k " + tok(b+1), resp.Int(0),
			"EXISTS k", resp.Int(0),
			"LOCK.ACQUIRE k me 1000", grantOf(b+2, 1000, 1),
		}},
		{"downgrade to shared", []any{
			"LOCK.ACQUIRE k me 1000", grantOf(a, 1000, 1),
			"LOCK.ACQUIRE k you 1000 SHARED", resp.NullArray,
			"LOCK.ACQUIRE k me 1000 SHARED", grantOf(a, 1000, 1),
			"LOCK.ACQUIRE k you 1000 SHARED", grantOf(b, 1000, 1),
			"LOCK.CHECK k " + tok(a), resp.Int(1),
		}},
		{"reentrant shared hold on an exclusive lock", []any{
			"LOCK.ACQUIRE k me 1000 REENTRANT", grantOf(a, 1000, 1),
			"LOCK.ACQUIRE k me 1000 SHARED REENTRANT", grantOf(a, 1000, 2),
			"LOCK.ACQUIRE k you 1000 SHARED", resp.NullArray,
			"LOCK.RELEASE k " + tok(a), resp.Int(1),
			"LOCK.ACQUIRE k you 1000 SHARED", resp.NullArray,
			"LOCK.RELEASE k " + tok(a), resp.Int(0),
			"LOCK.ACQUIRE k you 1000 SHARED", grantOf(b, 1000, 1),
		}},
		{"delay after expiry", []any{
			"LOCK.ACQUIRE k me 1000 DELAY 500", grantOf(a, 1000, 1),
			1001,
			"LOCK.CHECK k " + tok(a), resp.Int(0),
			"LOCK.RENEW k " + tok(a) + " 10", resp.Int(0),
			"LOCK.ACQUIRE k me 10", resp.NullArray,
			"LOCK.ACQUIRE k you 10 SHARED", resp.NullArray,
			"SET k you NX", resp.Null,
			499,
			"SET k you NX", resp.Null,
			1,
			"LOCK.ACQUIRE k you 10", grantOf(b, 10, 1),
		}},
		{"delay after one shared holder expires", []any{
			"LOCK.ACQUIRE k me 100 SHARED DELAY 500", grantOf(a, 100, 1),
			"LOCK.ACQUIRE k you 5000 SHARED", grantOf(b, 5000, 1),
			101,
			"LOCK.RELEASE k " + tok(b), resp.Int(0),
			"LOCK.ACQUIRE k he 10", resp.NullArray,
			"PTTL k", resp.Int(499),
			500,
			"LOCK.ACQUIRE k he 10", grantOf(b+1, 10, 1),
		}},
		{"no delay after release", []any{
			"LOCK.ACQUIRE k me 1000 DELAY 500", grantOf(a, 1000, 1),
			"LOCK.RELEASE k " + tok(a), resp.Int(0),
			"LOCK.ACQUIRE k you 10", grantOf(b, 10, 1),
		}},
		{"LOCK.FORCE", []any{
			"LOCK.ACQUIRE k me 1000 DELAY 500", grantOf(a, 1000, 1),
			"LOCK.FORCE k " + tok(b), resp.Int(0),
			"LOCK.FORCE k " + tok(a), resp.Int(1),
			"LOCK.CHECK k " + tok(a), resp.Int(0),
			"LOCK.ACQUIRE k you 10", resp.NullArray,
			"PTTL k", resp.Int(500),
			501,
			"LOCK.ACQUIRE k you 10 DELAY 0", grantOf(b, 10, 1),
			"LOCK.FORCE k " + tok(b), resp.Int(1),
			"EXISTS k", resp.Int(0),
		}},
		{"lock taken with SET NX", []any{
			"SET k me NX PX 1000", resp.OK,
			"LOCK.ACQUIRE k you 10", resp.NullArray,
			"LOCK.CHECK k " + tok(a), resp.Int(1),
			"LOCK.ACQUIRE k me 2000", grantOf(a, 2000, 1),
			"PTTL k", resp.Int(2000),
			"LOCK.RELEASE k " + tok(a), resp.Int(0),
			"SET k me NX", resp.OK,
			"LOCK.ACQUIRE k me 10", grantOf(b, -1, 1),
			"LOCK.FORCE k " + tok(b), resp.Int(1),
			"EXISTS k", resp.Int(0),
		}},
		{"Redis commands on a lock", []any{
			"LOCK.ACQUIRE k me 1000 DELAY 100", grantOf(a, 1000, 1),
			"PEXPIRE k 2000", resp.Int(1),
			"PTTL k", resp.Int(2100),
			"LOCK.ACQUIRE k me 10", grantOf(a, 2000, 1),
			"PERSIST k", resp.Int(1),
			"LOCK.ACQUIRE k me 10", grantOf(a, -1, 1),
			"LOCK.RENEW k " + tok(a) + " 50", resp.Int(1),
			51,
			"LOCK.CHECK k " + tok(a), resp.Int(0),
			"DEL k", resp.Int(1),
			"LOCK.ACQUIRE k you 10", grantOf(b, 10, 1),
			"SET k other", resp.OK,
			"LOCK.ACQUIRE k you 10", resp.NullArray,
		}},
		{"overwritten", []any{
			"LOCK.ACQUIRE k me 1000", grantOf(a, 1000, 1),
			"SET k you PX 1000", resp.OK,
			"LOCK.CHECK k " + tok(a), resp.Int(0),
			"LOCK.RELEASE k " + tok(a), resp.Null,
			"GET k", resp.Str("you"),
			"LOCK.CHECK k " + tok(b), resp.Int(1),
			"LOCK.ACQUIRE k you 1000", grantOf(b, 1000, 1),
			"APPEND k r", resp.Int(4),
			"LOCK.CHECK k " + tok(b), resp.Int(0),
		}},
		{"renamed", []any{
			"LOCK.ACQUIRE k me 1000 SHARED", grantOf(a, 1000, 1),
			"RENAME k l", resp.OK,
			"LOCK.CHECK l " + tok(a), resp.Int(0),
			"LOCK.CHECK l " + tok(b), resp.Int(1),
			"LOCK.ACQUIRE l you 10 SHARED", resp.NullArray,
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r := newHarness(t)
			r.checked = true
			for i := 0; i < len(tt.steps); i++ {
				switch s := tt.steps[i].(type) {
				case int:
					r.clock += int64(s)
					r.apply()
				case string:
					i++
					if got, want := r.do(strings.Fields(s)...), tt.steps[i].(resp.Value); !equal(got, want) {
						t.Fatalf("%s: %s, want %s", s, show(got), show(want))
					}
					checkInvariants(t, r.m)
					if c := restored(t, r.m); c.Bytes() != r.m.Bytes() {
						t.Fatalf("%s: machine takes %d bytes, but %d after a snapshot restore", s, r.m.Bytes(), c.Bytes())
					}
				}
			}
		})
	}
}

func tok(n uint64) string { return strconv.FormatUint(n, 10) }

func TestLockCommandsRejectInvalidArguments(t *testing.T) {
	r := newHarness(t)
	r.do("RPUSH", "list", "a")
	long := strings.Repeat("m", maxMeta+1)
	for _, tt := range []struct{ call, want string }{
		{"LOCK.ACQUIRE list me 10", "WRONGTYPE Operation against a key holding the wrong kind of value"},
		{"LOCK.RENEW list 1 10", "WRONGTYPE Operation against a key holding the wrong kind of value"},
		{"LOCK.RELEASE list 1", "WRONGTYPE Operation against a key holding the wrong kind of value"},
		{"LOCK.CHECK list 1", "WRONGTYPE Operation against a key holding the wrong kind of value"},
		{"LOCK.FORCE list 1", "WRONGTYPE Operation against a key holding the wrong kind of value"},
		{"LOCK.INFO list", "WRONGTYPE Operation against a key holding the wrong kind of value"},
		{"LOCK.ACQUIRE k me x", "ERR value is not an integer or out of range"},
		{"LOCK.ACQUIRE k me 0", "ERR invalid expire time: must be at least 1 ms, or 0 when acquiring with SESSION"},
		{"LOCK.ACQUIRE k me 9223372036854775807", "ERR invalid expire time: must be at least 1 ms, or 0 when acquiring with SESSION"},
		{"LOCK.RENEW k 1 -5", "ERR invalid expire time: must be at least 1 ms, or 0 when acquiring with SESSION"},
		{"LOCK.ACQUIRE k me 10 NX", "ERR syntax error"},
		{"LOCK.ACQUIRE k me 10 DELAY", "ERR syntax error"},
		{"LOCK.ACQUIRE k me 10 DELAY -1", "ERR DELAY and WAIT must be non-negative integers, in milliseconds"},
		{"LOCK.ACQUIRE k me 10 META " + long, "ERR META is too long (limit 4096 bytes)"},
		{"LOCK.RENEW k me 10", "ERR the fencing token must be a non-negative integer"},
		{"LOCK.CHECK k -1", "ERR the fencing token must be a non-negative integer"},
	} {
		wantReply(t, r.do(strings.Fields(tt.call)...), resp.Err(tt.want))
	}
	crowd := lock{mode: shared}
	for i := range maxHolders {
		crowd.holders.Add(&holder.Holder{Owner: fmt.Sprint("reader-", i), Token: uint64(i + 1), Holds: 1})
	}
	r.m.ks[0].put("k", nil, record{Value: object.Text("reader-0"), token: 1, more: &extras{lock: crowd.seal()}})
	wantReply(t, r.do("LOCK.ACQUIRE", "k", "another", "1000", "SHARED"), errtext.TooManyHolders(maxHolders))
}

// The test checks which keys LOCK.LIST reports for each filter option.
func TestLockListAppliesFilters(t *testing.T) {
	r := newHarness(t)
	r.do("LOCK.ACQUIRE", "native", "me", "5000")
	r.do("SEM.LIMIT", "permits", "3")
	r.do("SET", "a.lock", "you")
	r.do("SET", "b.lock", strings.Repeat("payload", maxMeta))
	r.do("SET", "c", "he", "PX", "5000")
	r.do("RPUSH", "d.lock", "x")
	r.clock += 100
	r.apply()
	for _, tt := range []struct{ options, want string }{
		{"", "a.lock native permits"},
		{"MATCH *", "a.lock c native permits"},
		{"MATCH *.lock", "a.lock"},
		{"NOTTL", "a.lock permits"},
		{"OLDER 100", "native"},
		{"OLDER 101", ""},
	} {
		var keys []string
		for _, l := range r.do(append([]string{"LOCK.LIST", "0", "COUNT", "100"}, strings.Fields(tt.options)...)...).Elems[1].Elems {
			keys = append(keys, l.Elems[1].Str)
		}
		slices.Sort(keys)
		if got := strings.Join(keys, " "); got != tt.want {
			t.Errorf("%s: %s, want %s", tt.options, got, tt.want)
		}
	}
}

// A page of LOCK.LIST must be filled with locks however many other keys exist, also after a snapshot restore.
func TestLockListPageSkipsNonLockKeys(t *testing.T) {
	r := newHarness(t)
	for i := range 5000 {
		r.do("SET", strconv.Itoa(i), "x")
	}
	r.do("SET", "a.lock", "me")
	r.do("SET", "b.lock", "me")
	r.do("LOCK.ACQUIRE", "native", "me", "5000")
	r.do("DEL", "a.lock")
	for _, m := range []*machine{r.m, restored(t, r.m)} {
		if page := m.Read(callOf(0, "LOCK.LIST", "0")); page.Elems[0].Str != "0" || len(page.Elems[1].Elems) != 2 {
			t.Errorf("LOCK.LIST = %+v, want one page with 2 locks", page)
		}
	}
}

// A queued call whose TTL has become too long while it waited must be served with an error, or it would block
// the queue forever.
func TestBlockedLockAcquireIsWokenWhenItsTTLOverflows(t *testing.T) {
	r := newHarness(t)
	longest := strconv.FormatInt(math.MaxInt64/2-testWall-r.clock, 10)
	r.do("LOCK.ACQUIRE", "k", "me", "50")
	wait := ParseBlocking(callOf(0, "LOCK.ACQUIRE", "k", "you", longest, "WAIT", "0"))
	if r.m.Ready(wait) {
		t.Fatal("waiter is ready while another owner holds the lock")
	}
	r.clock += 10
	r.apply()
	if !r.m.Ready(wait) {
		t.Error("waiter with an invalid TTL is still blocked")
	}
}

func TestLockInfoDescribesHolders(t *testing.T) {
	r := newHarness(t)
	wantReply(t, r.do("LOCK.INFO", "k"), resp.Null)
	r.do("LOCK.ACQUIRE", "k", "me", "1000", "SHARED", "META", "pid 7", "DELAY", "50")
	r.clock += 100
	r.do("LOCK.ACQUIRE", "k", "you", "1000", "SHARED")
	r.do("LOCK.RENEW", "k", tok(firstToken), "1500")
	holder := func(owner string, token uint64, held, expires, renewals int, meta string) resp.Value {
		return resp.Pairs(
			resp.Str("owner"), resp.Str(owner),
			resp.Str("token"), resp.Int64(int64(token)),
			resp.Str("holds"), resp.Int(1),
			resp.Str("session"), resp.Str(""),
			resp.Str("client"), resp.Str(""),
			resp.Str("meta"), resp.Str(meta),
			resp.Str("held-ms"), resp.Int(held),
			resp.Str("expires-in-ms"), resp.Int(expires),
			resp.Str("renewals"), resp.Int(renewals),
		)
	}
	wantReply(t, r.do("LOCK.INFO", "k"), resp.Pairs(
		resp.Str("mode"), resp.Str("shared"),
		resp.Str("native"), resp.Int(1),
		resp.Str("delay-ms"), resp.Int(50),
		resp.Str("limit"), resp.Int(0),
		resp.Str("free-in-ms"), resp.Int(1550),
		resp.Str("holders"), resp.List(
			holder("me", firstToken, 100, 1500, 1, "pid 7"),
			holder("you", firstToken+1, 0, 1000, 0, ""),
		),
		resp.Str("queue"), resp.NullArray,
	))
	r.do("SET", "other", "me")
	wantReply(t, r.do("LOCK.INFO", "other"), resp.Pairs(
		resp.Str("mode"), resp.Str("exclusive"),
		resp.Str("native"), resp.Int(0),
		resp.Str("delay-ms"), resp.Int(0),
		resp.Str("limit"), resp.Int(0),
		resp.Str("free-in-ms"), resp.Int(-1),
		resp.Str("holders"), resp.List(holder("me", firstToken+2, -1, -1, 0, "")),
		resp.Str("queue"), resp.NullArray,
	))
}

// A logged LOCK.INFO must not show the wait queue, which only the leader tracks. A pipeline is cut where its
// replies exceed the size limit, and all replicas must cut it at the same call.
func TestLockWaitQueueDoesNotAffectDigest(t *testing.T) {
	r := newHarness(t)
	follower := restored(t, r.m)
	r.m.cfg.Queue = func(int, string) []QueuedCall { return make([]QueuedCall, maxReadReplyBytes/50) }
	e := r.entry(oplog.Request{Kind: oplog.Run, ProposerID: testProposer, Seq: 1, Calls: []command.Call{
		callOf(0, "SET", "k", "me"), callOf(0, "LOCK.INFO", "k"), callOf(0, "SET", "l", "you"),
	}})
	for _, m := range []*machine{r.m, follower} {
		if _, err := m.Apply(2, 1, e); err != nil {
			t.Fatal(err)
		}
	}
	if r.m.Digest() != follower.Digest() {
		t.Error("leader and follower have different digests")
	}
}
