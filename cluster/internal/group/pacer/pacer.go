// Package pacer decides when the next log entry or ReadIndex round may start. Its callers do the locking.
package pacer

import "time"

const (
	// pipelineDepth is how many paced operations start within one's latency, at most. A request waits for half of
	// their spacing on average, which adds 2 % to its latency.
	pipelineDepth = 24
	// latencyPeriod is how long a latency sample counts. It bounds how late a pacer notices that the quorum has
	// moved to another region.
	latencyPeriod = time.Second
	// Never is a delay that only the completion of an operation ends.
	Never = time.Hour
)

// Pacer spaces operations, which are log entries or ReadIndex rounds, evenly over their latency, so that a request does
// not wait for the round trip of the one before. For example, if a commit takes 72 ms, an entry may start every 3 ms,
// and 25 may be in flight.
//
// It goes by the lowest recent latency, which mostly reflects the distance to the quorum. If load makes operations take
// longer than that, the limit on those in flight is reached. Requests then accumulate into larger batches, which are
// cheaper. If the latency is below MinSpacing, one operation is in flight at a time.
type Pacer struct {
	MinSpacing time.Duration // limits the rate of operations, each of which has a fixed cost

	inFlight    int
	lastStart   time.Time
	lowest      [2]time.Duration // the lowest latency in the current and in the previous period
	periodStart time.Time
}

// Start records that an operation has started.
func (p *Pacer) Start() {
	p.inFlight++
	p.lastStart = time.Now()
}

// Done records that an operation has ended.
func (p *Pacer) Done() { p.inFlight-- }

// InFlight returns how many operations have started and not ended.
func (p *Pacer) InFlight() int { return p.inFlight }

// Observe records the latency of a successful operation.
func (p *Pacer) Observe(latency time.Duration) {
	switch now := time.Now(); {
	case now.Sub(p.periodStart) >= 2*latencyPeriod: // the samples from before a pause are outdated
		p.lowest = [2]time.Duration{latency, latency}
		p.periodStart = now
	case now.Sub(p.periodStart) >= latencyPeriod:
		p.lowest = [2]time.Duration{latency, p.lowest[0]}
		p.periodStart = now
	}
	p.lowest[0] = min(p.lowest[0], latency)
}

// Latency returns the lowest recent latency.
func (p *Pacer) Latency() time.Duration { return min(p.lowest[0], p.lowest[1]) }

// Window returns how many operations may be in flight, and the time between their starts.
func (p *Pacer) Window() (n int, spacing time.Duration) {
	latency := p.Latency()
	spacing = max(latency/pipelineDepth, p.MinSpacing)
	return 1 + int(latency/spacing), spacing
}

// Delay returns how long the next operation must wait: 0, some time, or [Never].
func (p *Pacer) Delay() time.Duration {
	switch n, spacing := p.Window(); {
	case p.inFlight == 0:
		return 0
	case p.inFlight >= n:
		return Never
	default:
		return max(spacing-time.Since(p.lastStart), 0)
	}
}
