package admin

import (
	"slices"
	"testing"

	"phonond/cluster/mirror"
)

func TestMirrorWarningsReportWorstProblemPerNode(t *testing.T) {
	says := func(copies ...mirror.Status) mirrorReply { return mirrorReply{Mirror: true, Copies: copies} }
	got := mirrorWarnings(map[string]mirrorReply{
		"none": {},
		"well": says(mirror.Status{State: mirror.OK, LagMs: 59_000, Error: "an old one"}),
		"gone": says(mirror.Status{State: mirror.OK}, mirror.Status{State: mirror.Unreachable, Error: "EOF"}), // an unreachable Redis is reported even if no keys are queued
		"late": says(mirror.Status{State: mirror.Unreachable, LagMs: 61_000, Error: "EOF"}, mirror.Status{State: mirror.OK, LagMs: 3000}),
		"slow": says(mirror.Status{State: mirror.OK, LagMs: 90_000, Error: "an old one"}),
		"sent": says(mirror.Status{State: mirror.Resync, LagMs: 70_000, Error: "an old one"}),
		"shut": says(mirror.Status{State: mirror.Unreachable, LagMs: 90_000}, mirror.Status{State: mirror.Refused, Error: "it is a replica"}, mirror.Status{State: mirror.Full, LagMs: 70_000}),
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
