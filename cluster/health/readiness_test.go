package health

import (
	"testing"
	"time"

	"phonond/cluster/group"
	"phonond/cluster/storage"
)

func TestOwn(t *testing.T) {
	for _, tt := range []struct {
		name, node string
		happen     func(s *scene)
		want       Weight
		older      Weight // the expected severity under a leader of release 0.2.0, which reports less
	}{
		{"all healthy", "b", func(*scene) {}, Fine, Fine},
		{"the leader itself", "a", func(*scene) {}, Fine, Fine},
		{"a voter lags", "b", func(s *scene) { s.lacks("b", 2300) }, Lagging, Lagging},
		{"a learner lags", "learner", func(s *scene) { s.lacks("learner", 2300) }, Filling, Filling},
		{"another node lags", "b", func(s *scene) { s.lacks("c", 2300) }, Fine, Fine},
		{"the log is not executed yet", "b", func(s *scene) { s.on("b", func(r *Report) { r.Done = 7 }, func(*group.Peer) {}) }, Lagging, Lagging},
		{"its disk is full", "b", func(s *scene) { s.fills("b", storage.SpaceFull) }, Useless, Useless},
		{"the leader's own disk is full", "a", func(s *scene) { s.fills("a", storage.SpaceFull) }, Useless, Useless},
		{"another node's disk is full", "c", func(s *scene) { s.fills("b", storage.SpaceFull) }, Fine, Fine},
		{"its disk is full, and another node is down", "b", func(s *scene) { s.fills("b", storage.SpaceFull); s.dies("c") }, Useless, Useless},
		{"most disks are full", "b", func(s *scene) { s.fills("b", storage.SpaceFull); s.fills("c", storage.SpaceFull) }, Fine, Useless},
		{"its disk is slow", "b", func(s *scene) { s.slows("b") }, Useless, Useless},
		{"another node's disk is slow", "c", func(s *scene) { s.slows("b") }, Fine, Fine},
		{"most disks are slow", "b", func(s *scene) { s.slows("b", "c") }, Fine, Useless},
		{"there is no leader", "b", func(s *scene) { s.dies("a") }, Unknown, Unknown},
	} {
		for older, want := range map[bool]Weight{false: tt.want, true: tt.older} {
			s := three(older)
			tt.happen(s)
			var here, lead *group.Status
			for i := range s.reports {
				if s.reports[i].Node == tt.node {
					here = &s.reports[i].Status
				}
			}
			if s.leader != "" {
				lead = &s.reports[0].Status
			}
			if f := Own(here, lead); f.Weight != want {
				t.Errorf("%s (older leader %v): CheckLocal = %+v, want severity %d", tt.name, older, f, want)
			}
		}
	}
}

func TestReadiness(t *testing.T) {
	type look struct {
		at    int // seconds since the start
		flaw  Weight
		ready bool
	}
	for name, looks := range map[string][]look{
		"a start":                              {{0, Unknown, false}, {1, Lagging, false}, {40, Lagging, false}, {41, Fine, true}},
		"an empty disk":                        {{0, Filling, false}, {100, Filling, false}, {101, Fine, true}},
		"the first of all nodes, after a stop": {{0, Unknown, false}, {29, Unknown, false}, {30, Unknown, true}, {31, Lagging, true}, {42, Lagging, false}},
		"transient problems":                   {{0, Unknown, false}, {20, Filling, false}, {40, Unknown, false}, {60, Unknown, false}, {70, Unknown, true}},
		"a ready node loses the leader":        {{0, Fine, true}, {1, Unknown, true}, {1000, Unknown, true}},
		"a ready node gets a further replica":  {{0, Fine, true}, {1, Filling, true}, {1000, Filling, true}},
		"a ready node lags for a moment":       {{0, Fine, true}, {5, Lagging, true}, {14, Lagging, true}, {15, Fine, true}, {20, Lagging, true}},
		"a ready node keeps lagging":           {{0, Fine, true}, {5, Lagging, true}, {15, Lagging, false}, {16, Unknown, false}, {17, Fine, true}},
		"the disk of a ready node is full":     {{0, Fine, true}, {5, Useless, false}, {6, Useless, false}, {7, Fine, true}},
		"a full disk at startup":               {{0, Useless, false}, {1000, Useless, false}},
	} {
		var r Readiness
		began := time.Now()
		for _, l := range looks {
			err := r.Next(began.Add(time.Duration(l.at)*time.Second), []Flaw{{}, {l.flaw, "why"}, {Weight: Fine}})
			if (err == nil) != l.ready || err != nil && err.Error() != "why" {
				t.Errorf("%s: Next after %d s = %v, want ready %v", name, l.at, err, l.ready)
			}
		}
	}
}
