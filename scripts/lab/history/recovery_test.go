package history

import (
	"testing"
	"time"

	"phonond/redisproto/resp"
)

// Node a is partitioned at 10 s and returns at 20 s. The others recover from the state at 9 s. Times in the
// table are in tenths of a second.
func TestRecoveryMarksWritesInLossWindowUnknown(t *testing.T) {
	const tenth = 100 * time.Millisecond
	r := &Recovery{
		LossFrom:     90 * tenth,
		Partitioned:  100 * tenth,
		Healed:       200 * tenth,
		LastElection: 140 * tenth,
		Rejoined:     map[string]time.Duration{"a": 250 * tenth},
	}
	for _, c := range []struct {
		what         string
		node         string
		call, answer time.Duration
		want         Outcome
		gone         bool
	}{
		{what: "acknowledged before the loss", node: "a", call: 10, answer: 89, want: Answered},
		{what: "acknowledged before the loss by another node", node: "b", call: 10, answer: 89, want: Answered},
		{what: "maybe lost", node: "a", call: 80, answer: 95, want: Unknown},
		{what: "maybe lost, through another node", node: "b", call: 80, answer: 95, want: Unknown},
		{what: "in the old state", node: "a", call: 160, answer: 165, gone: true},
		{
			what:   "in the old state, and maybe on its way to the old leader",
			node:   "a",
			call:   110,
			answer: 115,
			want:   Unknown,
		},
		{what: "in the old state, after several attempts", node: "a", call: 160, answer: 190, want: Unknown},
		{what: "in the recovered state", node: "b", call: 110, answer: 190, want: Answered},
		{what: "in either state", node: "a", call: 190, answer: 210, want: Unknown},
		{what: "in either state, later", node: "a", call: 210, answer: 270, want: Unknown},
		{what: "in the recovered state, by the rejoined node", node: "a", call: 260, answer: 270, want: Answered},
	} {
		ops := r.Adjust([]Op{{
			Node:   c.node,
			Args:   []string{"INCR", "n"},
			Call:   c.call * tenth,
			Return: c.answer * tenth,
			Reply:  resp.Int(1),
		}})
		if c.gone != (len(ops) == 0) || !c.gone && ops[0].Outcome != c.want {
			t.Errorf("%s: got %+v, want outcome %v, removed: %t", c.what, ops, c.want, c.gone)
		}
	}
}

// A recovered group may have lost its part of a session (the sub-session), which ends the whole session.
func TestCheckerAllowsRecoveryToEndRecentlyUsedSessions(t *testing.T) {
	r := &Recovery{
		LossFrom:    40 * time.Second,
		Partitioned: 41 * time.Second,
		Healed:      60 * time.Second,
		Rejoined:    map[string]time.Duration{"a": 61 * time.Second},
	}
	for _, c := range []struct {
		what    string
		node    string
		call    time.Duration // call time in seconds; the reply comes half a second later
		outcome Outcome
		mayEnd  bool
	}{
		{what: "answered before the loss", node: "b", call: 39, outcome: Answered},
		{
			what:    "rejected before the loss, while the sub-session is still being opened",
			node:    "b",
			call:    39,
			outcome: Rejected,
			mayEnd:  true,
		},
		{what: "rejected long before the loss", node: "b", call: 10, outcome: Rejected},
		{what: "answered after the loss", node: "b", call: 40, outcome: Answered, mayEnd: true},
		{what: "answered by the recovered group", node: "b", call: 50, outcome: Answered},
		{
			what:    "answered by the rejoined node, in the old state",
			node:    "a",
			call:    60,
			outcome: Answered,
			mayEnd:  true,
		},
		{what: "answered by the rejoined node, in the recovered state", node: "a", call: 62, outcome: Answered},
	} {
		at := c.call * time.Second
		ops := []Op{
			{Node: "b", Args: []string{"SESSION.OPEN", "90000", "ID", "s"}, Call: 1, Return: 2, Reply: resp.Str("s@west")},
			{
				Node:    c.node,
				Args:    []string{"LOCK.ACQUIRE", "k", "o", "SESSION", "s@west"},
				Call:    at,
				Return:  at + time.Second/2,
				Outcome: c.outcome,
				Reply:   resp.Int(1),
			},
			{
				Node:   "b",
				Args:   []string{"SESSION.KEEPALIVE", "s@west"},
				Call:   63 * time.Second,
				Return: 64 * time.Second,
				Reply:  resp.Err("NOSESSION it has ended"),
			},
		}
		report := Check(r.Adjust(ops), CheckOptions{})
		ended := false
		for _, v := range report.Violations {
			ended = ended || v.Key == "session s@west"
		}
		if ended == c.mayEnd {
			t.Errorf("%s: got violations %v; session may end: %t", c.what, report.Violations, c.mayEnd)
		}
	}
}

func TestRecoveryKeepsOperationsOnOtherGroups(t *testing.T) {
	r := splitAt10
	r.Spared = map[string]bool{"spared": true}
	for _, c := range []struct {
		args []string
		want Outcome
	}{
		{cmd("INCR", "spared"), Answered},
		{cmd("INCR", "n"), Unknown},
		{cmd("MSET", "spared", "1", "n", "1"), Unknown},
		{cmd("LOCK.ACQUIRE", "spared", "o", "0", "SESSION", "s@west"), Unknown},
	} {
		ops := r.Adjust([]Op{{Node: "kept", Args: c.args, Call: 11 * time.Second, Return: 12 * time.Second}})
		if ops[0].Outcome != c.want {
			t.Errorf("%v: got outcome %v, want %v", c.args, ops[0].Outcome, c.want)
		}
	}
}
