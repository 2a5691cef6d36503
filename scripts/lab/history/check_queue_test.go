package history

import (
	"strings"
	"testing"
	"time"

	"phonond/redisproto/resp"
)

// queueHistories are histories with blocking pops. The faults end at 1000 ms. A reply is a list of words,
// "nil", "gone" for a client that disconnected, "?" or "!".
var queueHistories = []example{
	{"delivered once", true, `
		1 0-10 RPUSH {q}l a = 1
		2 0-20 BLPOP {q}l 0 = {q}l a`},
	{"still queued", true, `
		1 0-10 RPUSH {q}l a = 1
		2 0-20 BLPOP {q}l 0 = !
		3 2000-2001 LRANGE {q}l 0 -1 = a`},
	{"delivered twice", false, `
		1 0-10 RPUSH {q}l a = 1
		2 0-20 BLPOP {q}l 0 = {q}l a
		2 30-40 BLPOP {q}l 0 = {q}l a`},
	{"delivered and still queued", false, `
		1 0-10 RPUSH {q}l a = 1
		2 0-20 BLPOP {q}l 0 = {q}l a
		3 2000-2001 LRANGE {q}l 0 -1 = a`},
	{"lost", false, `
		1 0-10 RPUSH {q}l a = 1
		2 0-20 BLPOP {q}l 1 = nil
		3 2000-2001 LRANGE {q}l 0 -1 =`},
	{"taken by an unknown pop", true, `
		1 0-10 RPUSH {q}l a = 1
		2 0-20 BLPOP {q}l 1 = ?
		3 2000-2001 LRANGE {q}l 0 -1 =`},
	{"two missing with one unknown pop", false, `
		1 0-10 RPUSH {q}l a b = 2
		2 0-20 BLPOP {q}l 1 = ?
		3 2000-2001 LRANGE {q}l 0 -1 =`},
	{"two missing with two unknown pops", true, `
		1 0-10 RPUSH {q}l a = 1
		1 0-10 RPUSH {q}m b = 1
		2 0-20 BLPOP {q}l {q}m 1 = ?
		2 0-20 BLPOP {q}l 1 = ?
		3 2000-2001 LRANGE {q}m 0 -1 =
		3 2000-2001 LRANGE {q}l 0 -1 =`},
	{"taken by a rejected pop", false, `
		1 0-10 RPUSH {q}l a = 1
		2 0-20 BLPOP {q}l 1 = !
		3 2000-2001 LRANGE {q}l 0 -1 =`},
	{"rejected push is delivered", false, `
		1 0-10 RPUSH {q}l a = !
		2 0-20 BLPOP {q}l 0 = {q}l a`},
	{"half of an unknown push", false, `
		1 0-10 RPUSH {q}l a b = ?
		2 0-20 BLPOP {q}l 0 = {q}l a
		3 2000-2001 LRANGE {q}l 0 -1 =`},
	{"taken by a client that just disconnected", true, `
		1 2500-2510 RPUSH {q}l a = 1
		2 2000-2400 BLPOP {q}l 0 = gone
		3 9000-9001 LRANGE {q}l 0 -1 =`},
	{"taken by a client that disconnected long before", false, `
		1 5500-5510 RPUSH {q}l a = 1
		2 2000-2400 BLPOP {q}l 0 = gone
		3 9000-9001 LRANGE {q}l 0 -1 =`},
	{"moved", true, `
		1 0-10 RPUSH {q}l a = 1
		2 0-20 BLMOVE {q}l {q}d LEFT RIGHT 0 = a
		3 2000-2001 LRANGE {q}l 0 -1 =
		3 2000-2001 LRANGE {q}d 0 -1 = a`},
	{"moved but missing from the destination", false, `
		1 0-10 RPUSH {q}l a = 1
		2 0-20 BLMOVE {q}l {q}d LEFT RIGHT 0 = a
		3 2000-2001 LRANGE {q}l 0 -1 =
		3 2000-2001 LRANGE {q}d 0 -1 =`},
	{"moved by an unknown BLMOVE", true, `
		1 0-10 RPUSH {q}l a = 1
		2 0-20 BLMOVE {q}l {q}d LEFT RIGHT 0 = ?
		3 2000-2001 LRANGE {q}l 0 -1 =
		3 2000-2001 LRANGE {q}d 0 -1 = a`},
	{"moved by a rejected BLMOVE", false, `
		1 0-10 RPUSH {q}l a = 1
		2 0-20 BLMOVE {q}l {q}d LEFT RIGHT 0 = !
		3 2000-2001 LRANGE {q}l 0 -1 =
		3 2000-2001 LRANGE {q}d 0 -1 = a`},
	{"withheld from a blocked client", false, `
		1 2000-2010 RPUSH {q}l a = 1
		2 2000-8000 BLPOP {q}l 0 = gone
		3 9000-9001 LRANGE {q}l 0 -1 = a`},
	{"client blocked on another key", true, `
		1 2000-2010 RPUSH {q}l a = 1
		2 2000-8000 BLPOP {q}m 0 = gone
		4 0-10 BLPOP {q}l {q}m 1 = !
		3 9000-9001 LRANGE {q}m 0 -1 =
		3 9000-9001 LRANGE {q}l 0 -1 = a`},
	{"withheld until the client's timeout", false, `
		1 2000-2010 RPUSH {q}l a = 1
		2 2000-7000 BLPOP {q}l 5 = nil
		4 7500-7510 BLPOP {q}l 0 = {q}l a
		3 9000-9001 LRANGE {q}l 0 -1 =`},
}

func TestCheckBlockingQueueHistories(t *testing.T) {
	for _, tt := range queueHistories {
		t.Run(tt.name, func(t *testing.T) {
			var ops []Op
			for line := range strings.Lines(strings.TrimSpace(tt.text)) {
				ops = append(ops, parseWait(t, line))
			}
			report := Check(ops, CheckOptions{Stable: time.Second})
			if good := len(report.Violations) == 0; good != tt.good {
				t.Errorf("valid = %t, want %t: %v", good, tt.good, report.Err())
			}
		})
	}
}

// parseWait parses one line of queueHistories.
func parseWait(t *testing.T, line string) Op {
	asked, reply, _ := strings.Cut(strings.TrimSpace(line), "=")
	reply = strings.TrimSpace(reply)
	v := resp.Value{Kind: resp.Array}
	for w := range strings.FieldsSeq(reply) {
		v.Elems = append(v.Elems, resp.Str(w))
	}
	op := parse(t, asked+"= OK")[0]
	switch {
	case reply == "gone":
		op.Outcome, op.Disconnected, op.Err = Unknown, true, "closed"
	case reply == "?":
		op.Outcome, op.Err = Unknown, "broken"
	case reply == "!":
		op.Outcome = Rejected
	case reply == "nil":
		op.Reply = resp.NullArray
	case moves(op.Args):
		op.Reply = v.Elems[0]
	default:
		op.Reply = v
	}
	return op
}

// RESP2 and RESP3 encode scores differently.
func TestQueueCheckerParsesEveryBlockingPopReply(t *testing.T) {
	pair := resp.List(resp.Str("m"), resp.Str("1"))
	for _, tt := range []struct {
		args  []string
		reply resp.Value
		want  string
	}{
		{cmd("BLPOP", "l", "0"), resp.List(resp.Str("l"), resp.Str("e")), "l e"},
		{cmd("BLMPOP", "0", "1", "l", "LEFT"), resp.List(resp.Str("l"), resp.List(resp.Str("e"), resp.Str("f"))), "l e, l f"},
		{cmd("BLMOVE", "l", "d", "LEFT", "RIGHT", "0"), resp.Str("e"), "l e"},
		{cmd("BZPOPMIN", "z", "0"), resp.List(resp.Str("z"), resp.Str("m"), resp.Value{Kind: resp.Double, Str: "1"}), "z m"},
		{cmd("BZMPOP", "0", "1", "z", "MIN"), resp.List(resp.Str("z"), resp.List(pair, pair)), "z m, z m"},
		{cmd("BLPOP", "l", "1"), resp.NullArray, ""},
	} {
		var got []string
		for _, i := range deliveries(&Op{Args: tt.args, Reply: tt.reply}) {
			got = append(got, i.key+" "+i.element)
		}
		if text := strings.Join(got, ", "); text != tt.want {
			t.Errorf("deliveries(%v) = %q, want %q", tt.args, text, tt.want)
		}
	}
}

// A node whose link to clients was down may deliver an element to a client that disconnected long before.
func TestQueueCheckerAllowsLateDisconnectAfterLinkDown(t *testing.T) {
	ops := []Op{
		parseWait(t, "2 2000-2400 BLPOP {q}l 0 = gone"),
		parseWait(t, "1 9000-9010 RPUSH {q}l a = 1"),
		parseWait(t, "3 9900-9901 LRANGE {q}l 0 -1 ="),
	}
	for _, linkDown := range [][]string{nil, {"n"}} {
		report := Check(ops, CheckOptions{Stable: time.Second, LinkDown: linkDown})
		if good := len(report.Violations) == 0; good != (linkDown != nil) {
			t.Errorf("LinkDown %q: unexpected result valid = %t: %v", linkDown, good, report.Err())
		}
	}
}
