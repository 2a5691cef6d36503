package stats

import (
	"sync"
	"time"
)

const (
	// The minimum sampling interval and the number of samples kept, both as in Redis.
	rateEvery   = 100 * time.Millisecond
	rateSamples = 16
)

// rates computes the instantaneous_* fields of INFO. Connections take the samples, so an idle server needs no
// timer.
type rates struct {
	mu      sync.Mutex
	samples [rateSamples]rateSample // ring buffer of the latest samples
	next    int
}

type rateSample struct {
	at                      time.Time
	commands, input, output int64
}

func (s *Counters) current(now time.Time) rateSample {
	return rateSample{at: now, commands: s.Commands.Load(), input: s.InputBytes.Load(), output: s.OutputBytes.Load()}
}

// Sample takes a sample for [Counters.Rates] if one is due. It never blocks.
func (s *Counters) Sample(now time.Time) {
	r := &s.rates
	if !r.mu.TryLock() {
		return
	}
	defer r.mu.Unlock()
	last := &r.samples[(r.next+rateSamples-1)%rateSamples]
	if now.Sub(last.at) >= rateEvery {
		r.samples[r.next] = s.current(now)
		r.next = (r.next + 1) % rateSamples
	}
}

// Rates returns the commands and the bytes per second. It counts from the oldest sample of the last two seconds, or
// from the latest sample if all are older.
func (s *Counters) Rates(now time.Time) (commands, input, output float64) {
	r := &s.rates
	r.mu.Lock()
	defer r.mu.Unlock()
	base := r.samples[(r.next+rateSamples-1)%rateSamples]
	for i := range rateSamples {
		if old := r.samples[(r.next+i)%rateSamples]; !old.at.IsZero() && now.Sub(old.at) <= 2*time.Second {
			base = old
			break
		}
	}
	took, last := now.Sub(base.at), s.current(now)
	if base.at.IsZero() || took < rateEvery {
		return 0, 0, 0
	}
	rate := func(increase int64) float64 { return float64(max(increase, 0)) / took.Seconds() }
	return rate(last.commands - base.commands), rate(last.input - base.input), rate(last.output - base.output)
}
