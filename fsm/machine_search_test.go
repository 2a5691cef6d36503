package fsm

import (
	"slices"
	"strings"
	"testing"

	"phonond/fsm/errtext"
	"phonond/fsm/oplog"
	"phonond/redisproto/resp"
)

func TestSearchesOfTransactionsAreLimited(t *testing.T) {
	const nameBytes = 4 << 20
	const fit = maxExamined / nameBytes // the last of them exceeds the limit
	r := newHarness(t)
	r.do("SET", strings.Repeat("k", nameBytes), "v")
	r.do("HSET", "h", strings.Repeat("f", nameBytes), "v")
	for _, search := range []string{"KEYS x*", "SCAN 0 MATCH x*", "HSCAN h 0 MATCH x*", "LOCK.LIST 0 MATCH x*"} {
		exec := func(before string, searches int, after string) oplog.Request {
			return r.unacked(oplog.Exec, slices.Concat([]string{before}, slices.Repeat([]string{search}, searches), []string{after})...)
		}
		r.do("SET", "n", "0")
		wantReply(t, r.apply(exec("GET n", fit+1, "INCR n"))[0].Replies[0], errtext.SearchesTooLong)

		replies := r.apply(exec("INCR n", fit+1, "INCR n"))[0].Replies
		if replies[fit].IsError() {
			t.Errorf("%s within the limit = %q", search, replies[fit].Str)
		}
		wantReply(t, resp.List(replies[fit+1:]...), resp.List(errtext.SearchDropped, resp.Int(2)))

		outcomes := r.apply(exec("INCR n", fit, "INCR n"), exec("INCR n", 1, "INCR n"), exec("INCR n", 0, "INCR n"))
		if got := verdicts(outcomes[1].Replies) + verdicts(outcomes[2].Replies); got != "...yy" {
			t.Errorf("%s: later transactions of the entry = %s, want only the one with a search postponed", search, got)
		}
	}
}

func TestDryRunOfATransactionLimitsItsSearchesToo(t *testing.T) {
	const nameBytes = 4 << 20
	r := newHarness(t)
	r.do("SET", strings.Repeat("k", nameBytes), "v")
	a := applying{machine: r.m}
	a.checkTransaction(r.unacked(oplog.Exec, slices.Repeat([]string{"KEYS x*"}, 100)...).Calls, limits{work: mib, contended: true})
	if a.examined < maxExamined || a.examined > maxExamined+nameBytes {
		t.Errorf("the dry run has examined %d MiB, want %d", a.examined>>20, maxExamined>>20)
	}
}
