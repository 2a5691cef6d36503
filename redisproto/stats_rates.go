package redisproto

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
	stats *Stats

	mu      sync.Mutex
	samples [rateSamples]rateSample // ring buffer of the latest samples
	next    int
}

type rateSample struct {
	at                      time.Time
	commands, input, output int64
}

func (r *rates) sample(now time.Time) rateSample {
	return rateSample{now, r.stats.Commands.Load(), r.stats.InputBytes.Load(), r.stats.OutputBytes.Load()}
}

// note takes a sample if one is due. It never blocks.
func (r *rates) note(now time.Time) {
	if !r.mu.TryLock() {
		return
	}
	defer r.mu.Unlock()
	last := &r.samples[(r.next+rateSamples-1)%rateSamples]
	if now.Sub(last.at) >= rateEvery {
		r.samples[r.next] = r.sample(now)
		r.next = (r.next + 1) % rateSamples
	}
}

// since returns the increase of a counter per second. It counts from the oldest sample of the
// last two seconds, or from the latest sample if all are older.
func (r *rates) since(what func(rateSample) int64) float64 {
	now := time.Now()
	r.mu.Lock()
	defer r.mu.Unlock()
	base := r.samples[(r.next+rateSamples-1)%rateSamples]
	for i := range rateSamples {
		s := r.samples[(r.next+i)%rateSamples]
		if !s.at.IsZero() && now.Sub(s.at) <= 2*time.Second {
			base = s
			break
		}
	}
	took := now.Sub(base.at)
	if base.at.IsZero() || took < rateEvery {
		return 0
	}
	return max(float64(what(r.sample(now))-what(base)), 0) / took.Seconds()
}

func (r *rates) commands() int64 {
	return int64(r.since(func(s rateSample) int64 { return s.commands }))
}

// input and output return the network traffic rates in KiB per second.
func (r *rates) input() float64 {
	return r.since(func(s rateSample) int64 { return s.input }) / 1024
}

func (r *rates) output() float64 {
	return r.since(func(s rateSample) int64 { return s.output }) / 1024
}
