package pacer

import (
	"testing"
	"time"

	"phonond/scripts/harness/virtualtime"
)

func TestPacerFollowsLowestRecentLatency(t *testing.T) {
	const near, farTrip = 500 * time.Microsecond, 60 * time.Millisecond
	virtualtime.Test(t, func(t *testing.T) {
		p := Pacer{MinSpacing: 2 * time.Millisecond}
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
			p.Observe(step.latency)
			if n, _ := p.Window(); n != step.window {
				t.Errorf("step %d: window = %d, want %d", i, n, step.window)
			}
		}
	})
}
