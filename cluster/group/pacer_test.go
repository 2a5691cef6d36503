package group

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestPacerFollowsLowestRecentLatency(t *testing.T) {
	const near = 500 * time.Microsecond
	synctest.Test(t, func(t *testing.T) {
		p := pacer{minSpacing: minEntrySpacing}
		for i, step := range []struct {
			after, latency time.Duration
			window         int
		}{
			{0, farTrip, pipelineDepth + 1},
			{0, near, 1},
			{latencyPeriod, farTrip, 1}, // one period of high latency may be overload
			{latencyPeriod, farTrip, pipelineDepth + 1},
			{0, near, 1},
			{2 * latencyPeriod, farTrip, pipelineDepth + 1},
		} {
			time.Sleep(step.after)
			p.observe(step.latency)
			if n, _ := p.window(); n != step.window {
				t.Errorf("step %d: window = %d, want %d", i, n, step.window)
			}
		}
	})
}
