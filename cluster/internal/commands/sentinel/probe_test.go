package sentinel

import (
	"maps"
	"testing"
	"time"
)

func TestSuccessFromBeforeABlockIsNotOfferedAsSubstitute(t *testing.T) {
	start := time.Now()
	for name, block := range map[string]func(*probes, time.Time){
		"seen by this sentinel": func(ps *probes, at time.Time) { ps.end(ps.begin("leader", masterProbeInterval, at), false) },
		"of this node's port":   func(ps *probes, at time.Time) { ps.setOwnPort("leader", at) },
	} {
		t.Run(name, func(t *testing.T) {
			ps := &probes{byNode: map[string]*probe{}}
			for _, node := range []string{"blocked too", "open"} {
				ps.end(ps.begin(node, otherProbeInterval, start), true)
			}
			expect := func(when string, substituted bool, want map[string]bool) {
				t.Helper()
				got := ps.resultsFor("leader", substituted)
				delete(got, "leader")
				if !maps.Equal(got, want) {
					t.Errorf("%s: results = %v, want %v", when, got, want)
				}
			}
			block(ps, start.Add(5*time.Second))
			expect("right after the block", false, nil)
			expect("for a leader that has a substitute", true, map[string]bool{"blocked too": true, "open": true})

			for _, node := range []string{"blocked too", "open"} {
				p := ps.begin(node, otherProbeInterval, start.Add(7*time.Second))
				if p == nil {
					t.Fatalf("no probe of %q is due", node)
				}
				ps.end(p, node == "open")
			}
			expect("after new probes", false, map[string]bool{"blocked too": false, "open": true})
		})
	}
}
