package history

import (
	"cmp"
	"slices"
	"strings"
	"testing"
	"time"

	"phonond/redisproto/resp"
)

// streamHistories are histories of stream s with consumer group g. The faults end at 1000 ms. An entry in a
// reply is written as id:value. Most invalid histories differ from a neighbouring valid one in one place.
var streamHistories = []example{
	{"present at the end", true, `
		1 0-10 XADD s * v a = 1-1
		3 2000-2001 XRANGE s - + = 1-1:a`},
	{"lost", false, `
		1 0-10 XADD s * v a = 1-1
		3 2000-2001 XRANGE s - + =`},
	{"unknown add is absent", true, `
		1 0-10 XADD s * v a = ?
		3 2000-2001 XRANGE s - + =`},
	{"unknown add appears later", true, `
		1 0-10 XADD s * v a = ?
		3 20-21 XRANGE s - + =
		3 2000-2001 XRANGE s - + = 1-1:a`},
	{"rejected add is present", false, `
		1 0-10 XADD s * v a = !
		3 2000-2001 XRANGE s - + = 1-1:a`},
	{"duplicate entry", false, `
		1 0-10 XADD s * v a = 1-1
		3 2000-2001 XRANGE s - + = 1-1:a 1-2:a`},
	{"read and then missing", false, `
		1 0-10 XADD s * v a = ?
		3 20-21 XRANGE s - + = 1-1:a
		3 2000-2001 XRANGE s - + =`},
	{"read before it was added", false, `
		3 20-21 XRANGE s - + = 1-1:a
		1 30-40 XADD s * v a = 1-1`},
	{"concurrent adds in any order", true, `
		1 0-10 XADD s * v a = 1-2
		2 5-20 XADD s * v b = 1-1`},
	{"sequential adds with decreasing ids", false, `
		1 0-10 XADD s * v a = 1-2
		2 15-20 XADD s * v b = 1-1`},
	{"two with one id", false, `
		1 0-10 XADD s * v a = 1-1
		2 5-20 XADD s * v b = 1-1`},
	{"out of order", false, `
		1 0-10 XADD s * v a = 1-1
		2 5-20 XADD s * v b = 1-2
		3 2000-2001 XRANGE s - + = 1-2:b 1-1:a`},
	{"read to the limit", true, `
		1 0-10 XADD s * v a = 1-1
		1 20-30 XADD s * v b = 1-2
		3 40-41 XREAD COUNT 1 STREAMS s 0 = 1-1:a`},
	{"read below the limit", false, `
		1 0-10 XADD s * v a = 1-1
		1 20-30 XADD s * v b = 1-2
		3 40-41 XREAD COUNT 2 STREAMS s 0 = 1-1:a`},
	{"read from an id on", true, `
		1 0-10 XADD s * v a = 1-1
		3 40-41 XREAD COUNT 2 STREAMS s 1-1 = nil
		3 42-43 XRANGE s (1-1 + COUNT 2 =`},
	{"read concurrent with the add", true, `
		1 0-10 XADD s * v a = 1-1
		3 9-11 XREAD COUNT 2 STREAMS s 0 = nil`},
	{"read misses an entry", false, `
		1 0-10 XADD s * v a = 1-1
		3 11-12 XREAD COUNT 2 STREAMS s 0 = nil`},
	{"blocked client disconnects early", true, `
		1 2000-2010 XADD s * v a = 1-1
		3 2000-3500 XREAD COUNT 2 BLOCK 0 STREAMS s 0 = gone`},
	{"withheld from a blocked client", false, `
		1 2000-2010 XADD s * v a = 1-1
		3 2000-4500 XREAD COUNT 2 BLOCK 0 STREAMS s 0 = gone`},
	{"XLEN in range", true, `
		1 0-10 XADD s * v a = 1-1
		1 20-30 XADD s * v b = ?
		3 40-41 XLEN s = 2`},
	{"XLEN too low", false, `
		1 0-10 XADD s * v a = 1-1
		1 20-30 XADD s * v b = ?
		3 40-41 XLEN s = 0`},
	{"XLEN too high", false, `
		1 0-10 XADD s * v a = 1-1
		1 20-30 XADD s * v b = ?
		3 40-41 XLEN s = 3`},
	{"an error for no reason", false, `
		1 0-10 XADD s * v a = ERR no`},

	{"delivered in order", true, given + `
		2 30-40 XREADGROUP GROUP g d COUNT 1 STREAMS s > = 1-2:b`},
	{"delivered twice", false, given + `
		2 30-40 XREADGROUP GROUP g d COUNT 1 STREAMS s > = 1-1:a`},
	{"entry skipped", false, `
		1 0-10 XADD s * v a = 1-1
		1 11-12 XADD s * v b = 1-2
		2 30-40 XREADGROUP GROUP g d COUNT 1 STREAMS s > = 1-2:b`},
	{"delivered to an unknown read", true, `
		1 0-10 XADD s * v a = 1-1
		1 11-12 XADD s * v b = 1-2
		2 13-14 XREADGROUP GROUP g c COUNT 1 STREAMS s > = ?
		2 30-40 XREADGROUP GROUP g d COUNT 1 STREAMS s > = 1-2:b`},
	{"two missing with one unknown read of COUNT 1", false, `
		1 0-10 XADD s * v a = 1-1
		1 11-12 XADD s * v b = 1-2
		2 13-14 XREADGROUP GROUP g c COUNT 1 STREAMS s > = ?
		2 30-40 XREADGROUP GROUP g d COUNT 1 STREAMS s > = nil`},
	{"undelivered to a concurrent read", true, `
		1 0-10 XADD s * v a = 1-1
		2 5-40 XREADGROUP GROUP g d COUNT 1 STREAMS s > = nil`},
	{"undelivered to a later read", false, `
		1 0-10 XADD s * v a = 1-1
		2 15-40 XREADGROUP GROUP g d COUNT 1 STREAMS s > = nil`},
	{"undelivered to a blocked read", false, `
		1 2000-2010 XADD s * v a = 1-1
		2 2000-4500 XREADGROUP GROUP g d COUNT 1 BLOCK 0 STREAMS s > = gone`},
	{"pending for its consumer", true, given + `
		2 30-40 XREADGROUP GROUP g c STREAMS s 0 = 1-1:a`},
	{"pending for another consumer", false, given + `
		2 30-40 XREADGROUP GROUP g d STREAMS s 0 = 1-1:a`},
	{"pending after a claim", true, given + `
		2 20-30 XCLAIM s g d 0 1-1 = 1-1:a
		2 30-40 XREADGROUP GROUP g d STREAMS s 0 = 1-1:a`},
	{"pending after an unknown claim", true, given + `
		2 20-30 XAUTOCLAIM s g d 0 0 COUNT 2 = ?
		2 30-40 XREADGROUP GROUP g d STREAMS s 0 = 1-1:a`},
	{"old consumer reads it after a claim", false, given + `
		2 20-30 XAUTOCLAIM s g d 0 0 COUNT 2 = 1-1:a
		2 31-40 XREADGROUP GROUP g c STREAMS s 0 = 1-1:a`},
	{"XPENDING shows the old consumer after a claim", false, given + `
		2 20-30 XAUTOCLAIM s g d 0 0 COUNT 2 = 1-1:a
		2 31-40 XPENDING s g - + 20 = 1-1:c`},
	{"XPENDING shows the new consumer after a claim", true, given + `
		2 20-30 XAUTOCLAIM s g d 0 0 COUNT 2 = 1-1:a
		2 31-40 XPENDING s g - + 20 = 1-1:d`},
	{"missing from the pending entries", false, given + `
		2 30-40 XREADGROUP GROUP g c STREAMS s 0 =`},
	{"perhaps claimed by another", true, given + `
		2 25-26 XCLAIM s g d 0 1-1 = ?
		2 30-40 XREADGROUP GROUP g c STREAMS s 0 =`},
	{"acknowledged", true, given + `
		2 25-26 XACK s g 1-1 = 1
		2 30-40 XREADGROUP GROUP g c STREAMS s 0 =`},
	{"acknowledged but still pending", false, given + `
		2 25-26 XACK s g 1-1 = 1
		2 30-40 XREADGROUP GROUP g c STREAMS s 0 = 1-1:a`},
	{"acknowledged, and claimed", false, given + `
		2 25-26 XACK s g 1-1 = 1
		2 30-40 XCLAIM s g d 0 1-1 = 1-1:a`},
	{"perhaps acknowledged, and claimed", true, given + `
		2 25-26 XACK s g 1-1 = ?
		2 30-40 XCLAIM s g d 0 1-1 = 1-1:a`},
	{"acknowledged twice", false, given + `
		2 25-26 XACK s g 1-1 = 1
		2 30-40 XACK s g 1-1 = 1`},
	{"acknowledged again", true, given + `
		2 25-26 XACK s g 1-1 = ?
		2 30-40 XACK s g 1-1 = 0`},
	{"XACK misses a pending entry", false, given + `
		2 25-26 XACK s g 1-1 = !
		2 30-40 XACK s g 1-1 = 0`},
	{"NOGROUP before the group is created", true, `
		2 0-10 XPENDING s g - + 20 = NOGROUP no
		2 5-20 XGROUP CREATE s g 0 MKSTREAM = OK`},
	{"NOGROUP after the group is created", false, `
		2 0-10 XGROUP CREATE s g 0 MKSTREAM = OK
		2 15-20 XPENDING s g - + 20 = NOGROUP no`},
}

// given is the start of a history in which consumer c has received the first of two entries.
const given = `
		1 0-10 XADD s * v a = 1-1
		1 11-12 XADD s * v b = 1-2
		2 13-14 XREADGROUP GROUP g c COUNT 1 STREAMS s > = 1-1:a`

func TestCheckStreamHistories(t *testing.T) {
	for _, tt := range streamHistories {
		t.Run(tt.name, func(t *testing.T) {
			report := Check(parseStreamOps(t, tt.text), CheckOptions{Stable: time.Second})
			report.Violations = slices.DeleteFunc(report.Violations, func(v Violation) bool { return v.Key != "s" })
			if good := len(report.Violations) == 0; good != tt.good {
				t.Errorf("valid = %t, want %t: %v", good, tt.good, report.Err())
			}
		})
	}
}

// Writes acknowledged after 15 ms may have been lost with a region.
func TestStreamCheckerAllowsEntriesLostInRecovery(t *testing.T) {
	r := &Recovery{LossFrom: 15 * time.Millisecond, Partitioned: 100 * time.Millisecond}
	for text, good := range map[string]bool{
		"3 2000-2001 XRANGE s - + = 1-1:a":                                   true, // the recovery lost entry b
		"3 2000-2001 XRANGE s - + = 1-2:b":                                   false,
		"2 2000-2001 XREADGROUP GROUP g d COUNT 9 STREAMS s > = 1-1:a":       true, // the recovery lost the consumer group's position
		"2 2000-2001 XREADGROUP GROUP g d COUNT 9 STREAMS s > = 1-1:a 1-1:a": false,
	} {
		ops := parseStreamOps(t, `
			1 0-10 XADD s * v a = 1-1
			1 20-30 XADD s * v b = 1-2
			2 40-50 XREADGROUP GROUP g c COUNT 9 STREAMS s > = 1-1:a 1-2:b
			`+text)
		if report := Check(r.Adjust(ops), CheckOptions{}); good != (len(report.Violations) == 0) {
			t.Errorf("%s: %v", text, report.Err())
		}
	}
}

// parseStreamOps parses operations whose replies may contain stream entries.
func parseStreamOps(t *testing.T, text string) (ops []Op) {
	for line := range strings.Lines(strings.TrimSpace(text)) {
		asked, reply, _ := strings.Cut(strings.TrimSpace(line), " =")
		reply = strings.TrimSpace(reply)
		op := parse(t, asked+" = "+cmp.Or(reply, "[]"))[0]
		name := strings.ToLower(op.Args[0])
		switch {
		case op.Outcome != Answered, name == "xadd", name == "xack", name == "xlen", name == "xgroup", reply == "nil":
			if word, _, _ := strings.Cut(reply, " "); word == "ERR" {
				op.Reply = resp.Err(reply)
			}
		case strings.HasPrefix(reply, "NOGROUP"):
			op.Reply = resp.Err(reply)
		default:
			op.Reply = entriesReply(name, strings.Fields(reply))
		}
		ops = append(ops, op)
	}
	return ops
}

// entriesReply returns the reply of command name that contains entries.
func entriesReply(name string, entries []string) resp.Value {
	list := resp.List()
	for _, e := range entries {
		id, value, _ := strings.Cut(e, ":")
		entry := resp.List(resp.Str(id), resp.List(resp.Str("v"), resp.Str(value)))
		if name == "xpending" {
			entry = resp.List(resp.Str(id), resp.Str(value), resp.Int(0), resp.Int(1))
		}
		list.Elems = append(list.Elems, entry)
	}
	switch name {
	case "xread", "xreadgroup":
		return resp.List(resp.List(resp.Str("s"), list))
	case "xautoclaim":
		return resp.List(resp.Str("0-0"), list, resp.List())
	}
	return list
}
