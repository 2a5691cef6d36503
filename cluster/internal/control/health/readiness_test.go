package health

import (
	"testing"
	"time"

	"phonond/cluster/status"
)

func TestReadinessRanksLocalReplicaProblemsBySeverity(t *testing.T) {
	for _, tt := range []struct {
		name, node string
		setup      func(s *scenario)
		want       Severity
	}{
		{
			name:  "all healthy",
			node:  "b",
			setup: func(*scenario) {},
			want:  Healthy,
		},
		{
			name:  "the leader itself",
			node:  "a",
			setup: func(*scenario) {},
			want:  Healthy,
		},
		{
			name:  "a voter lags",
			node:  "b",
			setup: func(s *scenario) { s.lags("b", 2300) },
			want:  Lagging,
		},
		{
			name:  "a learner lags",
			node:  "learner",
			setup: func(s *scenario) { s.lags("learner", 2300) },
			want:  Syncing,
		},
		{
			name:  "another node lags",
			node:  "b",
			setup: func(s *scenario) { s.lags("c", 2300) },
			want:  Healthy,
		},
		{
			name: "the log is not executed yet",
			node: "b",
			setup: func(s *scenario) {
				s.on("b", func(r *Report) { r.Done = 7 }, func(*status.Peer) {})
			},
			want: Lagging,
		},
		{
			name:  "its disk is full",
			node:  "b",
			setup: func(s *scenario) { s.fills("b", status.SpaceFull) },
			want:  DiskImpaired,
		},
		{
			name:  "the leader's own disk is full",
			node:  "a",
			setup: func(s *scenario) { s.fills("a", status.SpaceFull) },
			want:  DiskImpaired,
		},
		{
			name:  "another node's disk is full",
			node:  "c",
			setup: func(s *scenario) { s.fills("b", status.SpaceFull) },
			want:  Healthy,
		},
		{
			name: "its disk is full, and another node is down",
			node: "b",
			setup: func(s *scenario) {
				s.fills("b", status.SpaceFull)
				s.dies("c")
			},
			want: DiskImpaired,
		},
		{
			name: "most disks are full",
			node: "b",
			setup: func(s *scenario) {
				s.fills("b", status.SpaceFull)
				s.fills("c", status.SpaceFull)
			},
			want: Healthy,
		},
		{
			name:  "its disk is slow",
			node:  "b",
			setup: func(s *scenario) { s.slows("b") },
			want:  DiskImpaired,
		},
		{
			name:  "another node's disk is slow",
			node:  "c",
			setup: func(s *scenario) { s.slows("b") },
			want:  Healthy,
		},
		{
			name:  "most disks are slow",
			node:  "b",
			setup: func(s *scenario) { s.slows("b", "c") },
			want:  Healthy,
		},
		{
			name:  "there is no leader",
			node:  "b",
			setup: func(s *scenario) { s.dies("a") },
			want:  Unknown,
		},
	} {
		s := healthyGroup()
		tt.setup(s)
		var here, lead *status.Status
		for i := range s.reports {
			if s.reports[i].Node == tt.node {
				here = &s.reports[i].Status
			}
		}
		if s.leader != "" {
			lead = &s.reports[0].Status
		}
		if f := CheckLocal(here, lead); f.Severity != tt.want {
			t.Errorf("%s: CheckLocal = %+v, want severity %d", tt.name, f, tt.want)
		}
	}
}

func TestReadinessDoesNotFlap(t *testing.T) {
	type look struct {
		at    int // seconds since the start
		flaw  Severity
		ready bool
	}
	for name, looks := range map[string][]look{
		"a start":                              {{0, Unknown, false}, {1, Lagging, false}, {40, Lagging, false}, {41, Healthy, true}},
		"an empty disk":                        {{0, Syncing, false}, {100, Syncing, false}, {101, Healthy, true}},
		"the first of all nodes, after a stop": {{0, Unknown, false}, {29, Unknown, false}, {30, Unknown, true}, {31, Lagging, true}, {42, Lagging, false}},
		"transient problems": {
			{0, Unknown, false},
			{20, Syncing, false},
			{40, Unknown, false},
			{60, Unknown, false},
			{70, Unknown, true},
		},
		"a ready node loses the leader":       {{0, Healthy, true}, {1, Unknown, true}, {1000, Unknown, true}},
		"a ready node gets a further replica": {{0, Healthy, true}, {1, Syncing, true}, {1000, Syncing, true}},
		"a ready node lags for a moment":      {{0, Healthy, true}, {5, Lagging, true}, {14, Lagging, true}, {15, Healthy, true}, {20, Lagging, true}},
		"a ready node keeps lagging":          {{0, Healthy, true}, {5, Lagging, true}, {15, Lagging, false}, {16, Unknown, false}, {17, Healthy, true}},
		"the disk of a ready node is full":    {{0, Healthy, true}, {5, DiskImpaired, false}, {6, DiskImpaired, false}, {7, Healthy, true}},
		"a full disk at startup":              {{0, DiskImpaired, false}, {1000, DiskImpaired, false}},
	} {
		var r Readiness
		began := time.Now()
		for _, l := range looks {
			err := r.Next(began.Add(time.Duration(l.at)*time.Second), []Problem{{}, {l.flaw, "why"}, {Severity: Healthy}})
			if (err == nil) != l.ready || err != nil && err.Error() != "why" {
				t.Errorf("%s: Next after %d s = %v, want ready %v", name, l.at, err, l.ready)
			}
		}
	}
}
