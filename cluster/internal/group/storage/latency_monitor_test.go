package storage

import (
	"testing"
	"time"

	"phonond/scripts/harness/virtualtime"
)

// Each case is a series of write phases, with the expected verdict after each.
func TestSlowDiskDetectorIgnoresBriefLatencyChanges(t *testing.T) {
	type phase struct {
		lasts, took, pause time.Duration // each write takes as long as took, and is followed by the pause
		slow               bool          // expected verdict at the end of the phase
	}
	for name, phases := range map[string][]phase{
		"a good disk": {{lasts: time.Minute, took: 5 * ms, pause: 100 * ms}},
		"becomes slow and recovers": {
			{lasts: time.Minute, took: 5 * ms},
			{lasts: 9 * time.Second, took: 600 * ms},
			{lasts: 12 * time.Second, took: 600 * ms, slow: true},
			{lasts: 50 * time.Second, took: 5 * ms, slow: true},
			{lasts: 15 * time.Second, took: 5 * ms},
		},
		"one write hangs": {
			{lasts: time.Minute, took: 5 * ms, pause: 100 * ms},
			{lasts: 8 * time.Second, took: 8 * time.Second},
			{lasts: time.Minute, took: 5 * ms, pause: 100 * ms},
		},
		"one write of few hangs": {
			{lasts: time.Minute, took: 5 * ms, pause: 10 * time.Second},
			{lasts: 8 * time.Second, took: 8 * time.Second},
			{lasts: time.Minute, took: 5 * ms, pause: 10 * time.Second},
		},
		"few writes, all of them slow": {
			{lasts: time.Minute, took: 600 * ms, pause: 10 * time.Second, slow: true},
		},
		"quick for a moment": {
			{lasts: 30 * time.Second, took: 600 * ms, slow: true},
			{lasts: 30 * time.Second, took: 5 * ms, slow: true},
			{lasts: 11 * time.Second, took: 600 * ms, slow: true},
			{lasts: 40 * time.Second, took: 5 * ms, slow: true},
		},
		"verdict expires without writes": {
			{lasts: 30 * time.Second, took: 600 * ms, slow: true},
			{lasts: time.Second, took: 5 * ms, pause: 11 * time.Minute},
			{lasts: time.Second, took: 600 * ms},
		},
	} {
		virtualtime.Test(t, func(t *testing.T) {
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
