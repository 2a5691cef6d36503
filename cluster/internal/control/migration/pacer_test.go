package migration

import (
	"testing"
	"time"

	"phonond/scripts/harness/virtualtime"
)

// pace runs a pacer for a minute over a link that sends chunks in order, at the given bytes per second. It returns the
// part of the time in which the link was used, and the longest delay of a chunk.
func pace(t *testing.T, link int64, c conditions) (used float64, longest time.Duration) {
	const trip, total = 60 * time.Millisecond, time.Minute
	virtualtime.Test(t, func(*testing.T) {
		p, done := newPacer(DefaultLimits()), make(chan *flight)
		var free time.Time // when the link has sent all that it was given
		for began := time.Now(); time.Since(began) < total || p.chunks > 0; {
			size, wait := p.next(c)
			if time.Since(began) >= total {
				wait = time.Second
			}
			if wait == 0 {
				f, sending := &flight{size: size}, time.Duration(size*int64(time.Second)/link)
				p.start(f)
				free = time.Now().Add(max(time.Until(free), 0) + sending)
				f.delay = time.Until(free)
				used, longest = used+sending.Seconds()/total.Seconds(), max(longest, f.delay)
				time.AfterFunc(f.delay+10*trip, func() { done <- f })
				continue
			}
			select {
			case f := <-done:
				p.finish(f, c)
			case <-time.After(wait):
			}
		}
	})
	return used, longest
}

func TestWindowAdaptsToTheLink(t *testing.T) {
	for _, link := range []int64{2 << 20, 8 << 20, 30 << 20} {
		if used, longest := pace(t, link, conditions{}); used < 0.7 || longest > 2*idleDelay {
			t.Errorf("%d MiB/s: the link was used %.2f of the time, and a chunk waited %v", link>>20, used, longest)
		}
	}
}

func TestMigrationYieldsInProportionToTheLoad(t *testing.T) {
	share := DefaultLimits().Share
	for _, load := range []float64{1, 0.5} {
		if used, _ := pace(t, 2<<20, conditions{load: load}); used*load > 1.05*share || used*load < 0.9*share {
			t.Errorf("at a load of %v, the migration worked %.2f of the time", load, used)
		}
	}
}
