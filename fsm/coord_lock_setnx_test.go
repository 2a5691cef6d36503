package fsm

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// from is like do, but the call carries a client's address and name.
func (r *harness) from(client string, args ...string) resp.Value {
	r.t.Helper()
	c := callOf(0, args...)
	if cmd := r.m.table.lookup(c.Args); cmd != nil && cmd.Signed != nil && cmd.Signed(c.Args) {
		c.Client = &client
	}
	return r.call(c)
}

// holderOf returns the owner of a lock, its client, its age and the number of its renewals.
func (r *harness) holderOf(key string) string {
	r.t.Helper()
	v := r.do("LOCK.INFO", key)
	if v.Kind == resp.Null.Kind {
		return "nobody"
	}
	holders := v.Field("holders").Elems
	if len(holders) != 1 {
		r.t.Fatalf("got %d holders of %s, want 1", len(holders), key)
	}
	h := holders[0]
	return fmt.Sprintf("%s of %q since %d, %d renewals",
		h.Field("owner").Str, h.Field("client").Str, h.Field("held-ms").Int, h.Field("renewals").Int)
}

// A lock taken with SET NX or a lock script must report the right client, age and renewal count.
func TestSetNXLockTracksClientAgeAndRenewals(t *testing.T) {
	const (
		acquire = "EVALSHA 5688a2541c9edd77746bcd2385e65ff3639a664f 1 k me 1000"
		extend  = "EVALSHA 4a484ac024e9b025224cd9f8e1d59dbf3c15d00d 1 k me 1000"
		touch   = "EVALSHA b6b55c439e02c6f52ffb8be7ec8c0d0ac816ea79 1 k me 1000"
	)
	for _, tt := range []struct {
		name  string
		steps string // commands, each followed by a pause of 100 ms
		want  string
	}{
		{"SET NX", "SET k me NX PX 1000", `me of "a" since 100, 0 renewals`},
		{"already held", "SET k me NX PX 1000; SET k you NX", `me of "a" since 200, 0 renewals`},
		{"without a TTL", "SET k me nx", `me of "a" since 100, 0 renewals`},
		{"SETNX, then EXPIRE", "SETNX k me; EXPIRE k 10", `me of "a" since 200, 0 renewals`},
		{"MSETNX", "MSETNX k me l me", `me of "a" since 100, 0 renewals`},
		{"redis-py's script", acquire, `me of "a" since 100, 0 renewals`},
		{"redsync's script", touch, `me of "a" since 100, 0 renewals`},
		{"extended by a script", acquire + ";" + extend + ";" + touch, `me of "a" since 300, 2 renewals`},
		{"extended by PEXPIRE", "SET k me NX PX 1000; PEXPIRE k 2000; PEXPIREAT k 1800000000000", `me of "a" since 300, 2 renewals`},
		{"extended by SET XX", "SET k me NX PX 1000; SET k me XX PX 1000", `me of "a" since 200, 1 renewals`},
		{"PERSIST", "SET k me NX PX 1000; PERSIST k", `me of "a" since 200, 0 renewals`},
		{"replaced", "SET k me NX PX 1000; SET k you XX PX 1000", `you of "" since -1, 0 renewals`},
		{"expired and taken again", "SET k me NX PX 50; SET k you NX", `you of "a" since 100, 0 renewals`},
		{"released and taken again", "SET k me NX; DEL k; SET k me NX", `me of "a" since 100, 0 renewals`},
		{"renamed", "SET l me NX; RENAME l k", `me of "" since -1, 0 renewals`},
		{"renewed by its token", "SET k me NX PX 1000; LOCK.RENEW k " + tok(firstToken) + " 1000", `me of "a" since 200, 1 renewals`},
		{"SET without NX", "SET k me PX 1000", `me of "" since -1, 0 renewals`},
		{"CLIENT is not an option", "SET k me NX CLIENT b", "nobody"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r := newHarness(t)
			for sha, s := range lockScripts {
				r.m.scripts.add(sha, s.name)
			}
			for step := range strings.SplitSeq(tt.steps, ";") {
				r.from("a", strings.Fields(step)...)
				r.clock += 100
				r.do("PERSIST", "nosuch") // apply a write, because only a log entry advances the clock
			}
			if got := r.holderOf("k"); got != tt.want {
				t.Errorf("holder = %s, want %s", got, tt.want)
			}
			was := r.do("LOCK.LIST", "0", "MATCH", "*")
			r.m = restored(t, r.m)
			wantReply(t, r.do("LOCK.LIST", "0", "MATCH", "*"), was)
		})
	}
}

// BenchmarkIdempotencyKeys compares SET NX with SET.
func BenchmarkIdempotencyKeys(b *testing.B) {
	for _, option := range []string{"GET", "NX"} {
		b.Run(option, func(b *testing.B) {
			r := newHarness(b)
			c := callOf(0, "SET", "", "1", option)
			c.Client = new("10.1.2.3:40000 worker")
			for i := range b.N {
				c.Args[1] = strconv.AppendInt(nil, int64(i), 10)
				r.m.run(r.m.table.lookup(c.Args), &c)
			}
		})
	}
}

// BenchmarkSetNXLockAndRelease acquires and releases locks for 256 clients, as Redis lock libraries do.
func BenchmarkSetNXLockAndRelease(b *testing.B) {
	r := newHarness(b)
	const clients = 256
	release := lockTexts[1]
	take, drop := r.entry(), r.entry()
	for i := range clients {
		key, token := fmt.Sprint("lock:", i), fmt.Sprint("token-", i)
		take.Requests = append(take.Requests, oplog.Request{
			Kind:       oplog.Run,
			ProposerID: testProposer,
			Calls:      []command.Call{callOf(0, "SET", key, token, "NX", "PX", "30000")},
		})
		drop.Requests = append(drop.Requests, oplog.Request{
			Kind:       oplog.Run,
			ProposerID: testProposer,
			Calls:      []command.Call{callOf(0, "EVAL", release, "1", key, token)},
		})
	}
	b.ReportAllocs()
	cpu := cpuTime()
	for n := 0; n < b.N; n += clients {
		for _, e := range []*oplog.Entry{take, drop} {
			for i := range e.Requests {
				r.seq++
				e.Requests[i].Seq, e.Requests[i].Acked = r.seq, max(r.seq, 1000)-999
			}
			decoded, err := oplog.DecodeEntry(e.Append(nil))
			if err != nil {
				b.Fatal(err)
			}
			out, err := r.m.Apply(r.m.Index()+1, 1, decoded)
			if err != nil || out[0].Replies[0].IsError() || out[0].Replies[0].Kind == resp.Nil {
				b.Fatal(out[0].Replies, err)
			}
		}
	}
	b.ReportMetric(float64(cpuTime()-cpu)/float64(b.N), "cpu-ns/op")
}
