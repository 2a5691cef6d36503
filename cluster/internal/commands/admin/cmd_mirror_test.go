package admin

import (
	"slices"
	"testing"

	"phonond/cluster/internal/mirrortoredis"
)

func TestMirrorWarningsReportWorstProblemPerNode(t *testing.T) {
	says := func(copies ...mirrortoredis.Status) mirrorReply { return mirrorReply{Mirror: true, Copies: copies} }
	got := mirrorWarnings(map[string]mirrorReply{
		"none": {},
		"well": says(mirrortoredis.Status{State: mirrortoredis.OK, LagMs: 59_000, Error: "an old one"}),
		"gone": says( // an unreachable Redis is reported even if no keys are queued
			mirrortoredis.Status{State: mirrortoredis.OK},
			mirrortoredis.Status{State: mirrortoredis.Unreachable, Error: "EOF"},
		),
		"late": says(
			mirrortoredis.Status{State: mirrortoredis.Unreachable, LagMs: 61_000, Error: "EOF"},
			mirrortoredis.Status{State: mirrortoredis.OK, LagMs: 3000},
		),
		"slow": says(mirrortoredis.Status{State: mirrortoredis.OK, LagMs: 90_000, Error: "an old one"}),
		"sent": says(mirrortoredis.Status{State: mirrortoredis.Resync, LagMs: 70_000, Error: "an old one"}),
		"shut": says(
			mirrortoredis.Status{State: mirrortoredis.Unreachable, LagMs: 90_000},
			mirrortoredis.Status{State: mirrortoredis.Refused, Error: "it is a replica"},
			mirrortoredis.Status{State: mirrortoredis.Full, LagMs: 70_000},
		),
	})
	want := []string{
		"node gone: the mirror is in state unreachable: EOF",
		"node late: the mirror is 1m1s behind, state unreachable: EOF",
		"node sent: the mirror is 1m10s behind, state resync",
		"node shut: the mirror's Redis rejects this node: it is a replica",
		"node slow: the mirror is 1m30s behind, state ok",
	}
	if !slices.Equal(got, want) {
		t.Errorf("mirrorWarnings() = %q, want %q", got, want)
	}
}
