package storage

import (
	"testing"
	"testing/synctest"
	"time"
)

// Each case is a series of write phases, with the expected verdict after each.
func TestSlowDiskDetectorIgnoresBriefLatencyChanges(t *testing.T) {
	type phase struct {
		lasts, took, pause time.Duration // each write takes as long as took, and is followed by the pause
		slow               bool          // expected verdict at the end of the phase
	}
	for name, phases := range map[string][]phase{
		"a good disk":                    {{time.Minute, 5 * ms, 100 * ms, false}},
		"becomes slow and recovers":      {{time.Minute, 5 * ms, 0, false}, {9 * time.Second, 600 * ms, 0, false}, {12 * time.Second, 600 * ms, 0, true}, {50 * time.Second, 5 * ms, 0, true}, {15 * time.Second, 5 * ms, 0, false}},
		"one write hangs":                {{time.Minute, 5 * ms, 100 * ms, false}, {8 * time.Second, 8 * time.Second, 0, false}, {time.Minute, 5 * ms, 100 * ms, false}},
		"one write of few hangs":         {{time.Minute, 5 * ms, 10 * time.Second, false}, {8 * time.Second, 8 * time.Second, 0, false}, {time.Minute, 5 * ms, 10 * time.Second, false}},
		"few writes, all of them slow":   {{time.Minute, 600 * ms, 10 * time.Second, true}},
		"quick for a moment":             {{30 * time.Second, 600 * ms, 0, true}, {30 * time.Second, 5 * ms, 0, true}, {11 * time.Second, 600 * ms, 0, true}, {40 * time.Second, 5 * ms, 0, true}},
		"verdict expires without writes": {{30 * time.Second, 600 * ms, 0, true}, {time.Second, 5 * ms, 11 * time.Minute, false}, {time.Second, 600 * ms, 0, false}},
	} {
		synctest.Test(t, func(t *testing.T) {
			var d SlowDiskDetector
			for i, p := range phases {
				for began := time.Now(); time.Since(began) < p.lasts; time.Sleep(p.pause) {
					time.Sleep(p.took)
					d.Observe(p.took.Seconds())
				}
				if d.Slow() != p.slow {
					t.Errorf("%s, phase %d: Slow() = %v, want the opposite", name, i, d.Slow())
				}
			}
		})
	}
}
