package admin

import (
	"slices"
	"testing"

	"phonond/cluster/redismirror"
)

func TestMirrorWarningsReportWorstProblemPerNode(t *testing.T) {
	says := func(copies ...redismirror.Status) mirrorReply { return mirrorReply{Mirror: true, Copies: copies} }
	got := mirrorWarnings(map[string]mirrorReply{
		"none": {},
		"well": says(redismirror.Status{State: redismirror.OK, LagMs: 59_000, Error: "an old one"}),
		"gone": says(redismirror.Status{State: redismirror.OK}, redismirror.Status{State: redismirror.Unreachable, Error: "EOF"}), // an unreachable Redis is reported even if no keys are queued
		"late": says(redismirror.Status{State: redismirror.Unreachable, LagMs: 61_000, Error: "EOF"}, redismirror.Status{State: redismirror.OK, LagMs: 3000}),
		"slow": says(redismirror.Status{State: redismirror.OK, LagMs: 90_000, Error: "an old one"}),
		"sent": says(redismirror.Status{State: redismirror.Resync, LagMs: 70_000, Error: "an old one"}),
		"shut": says(redismirror.Status{State: redismirror.Unreachable, LagMs: 90_000}, redismirror.Status{State: redismirror.Refused, Error: "it is a replica"}, redismirror.Status{State: redismirror.Full, LagMs: 70_000}),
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
