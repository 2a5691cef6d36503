package group

import "time"

const (
	// pipelineDepth is how many paced operations start within one's latency, at most. A request waits for half of
	// their spacing on average, which adds 2 % to its latency.
	pipelineDepth = 24
	// latencyPeriod is how long a latency sample counts. It bounds how late a pacer notices that the quorum has
	// moved to another region.
	latencyPeriod = time.Second
	// never is a delay that only the completion of an operation ends.
	never = time.Hour
)

// pacer spaces log entries or ReadIndex rounds evenly over their latency, so that a request does not wait for the
// round trip of the one before.
//
// It goes by the lowest recent latency, which is mostly distance. Queueing beyond that fills the pipeline instead,
// so that requests accumulate into larger, cheaper batches. Below minSpacing, one operation is in flight at a time.
type pacer struct {
	minSpacing time.Duration // limits the rate of operations, each of which has a fixed cost

	inFlight    int
	lastStart   time.Time
	lowest      [2]time.Duration // the lowest latency in the current and in the previous period
	periodStart time.Time
}

func (p *pacer) start() { p.inFlight, p.lastStart = p.inFlight+1, time.Now() }

// observe records the latency of a successful operation.
func (p *pacer) observe(latency time.Duration) {
	switch now := time.Now(); {
	case now.Sub(p.periodStart) >= 2*latencyPeriod: // the samples from before a pause are outdated
		p.lowest, p.periodStart = [2]time.Duration{latency, latency}, now
	case now.Sub(p.periodStart) >= latencyPeriod:
		p.lowest, p.periodStart = [2]time.Duration{latency, p.lowest[0]}, now
	}
	p.lowest[0] = min(p.lowest[0], latency)
}

// latency returns the lowest recent latency.
func (p *pacer) latency() time.Duration { return min(p.lowest[0], p.lowest[1]) }

// window returns how many operations may be in flight, and the time between their starts.
func (p *pacer) window() (n int, spacing time.Duration) {
	latency := p.latency()
	spacing = max(latency/pipelineDepth, p.minSpacing)
	return 1 + int(latency/spacing), spacing
}

// delay returns how long the next operation must wait: 0, some time, or [never].
func (p *pacer) delay() time.Duration {
	switch n, spacing := p.window(); {
	case p.inFlight == 0:
		return 0
	case p.inFlight >= n:
		return never
	default:
		return max(spacing-time.Since(p.lastStart), 0)
	}
}
