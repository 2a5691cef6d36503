package bulk

import (
	"context"
	"reflect"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"phonond/scripts/harness/virtualtime"
)

func constant(rate int64) RateFunc {
	return func(context.Context) (int64, error) { return rate, nil }
}

// lastStart runs eleven concurrent steps of the given duration, and returns when the last one started.
func lastStart(ctx context.Context, p *Pacer, each time.Duration) time.Duration {
	began := time.Now()
	var workers sync.WaitGroup
	for range 11 {
		workers.Go(func() {
			p.Do(ctx, func() error {
				time.Sleep(each)
				return nil
			})
		})
	}
	workers.Wait()
	return time.Since(began) - each
}

func TestIntervalBetweenSteps(t *testing.T) {
	const ms = time.Millisecond
	for name, tt := range map[string]struct {
		policy     Policy
		rate       int64
		step, want time.Duration
	}{
		"health checks":          {policy: Loads, rate: 3, step: ms, want: 0},
		"one client":             {policy: Loads, rate: 10, step: ms, want: 2 * ms},
		"pause is capped":        {policy: Loads, rate: 1e6, step: 15 * ms, want: 20 * ms},
		"round trips overlap":    {policy: Loads, rate: 10, step: 100 * ms, want: 20 * ms},
		"backup with light load": {policy: Backups, rate: 500, step: ms, want: 0},
		"backup with heavy load": {policy: Backups, rate: 501, step: ms, want: 16 * ms},
	} {
		virtualtime.Test(t, func(t *testing.T) {
			if got := lastStart(t.Context(), NewPacer(tt.policy, constant(tt.rate)), tt.step) / 10; got != tt.want {
				t.Errorf("%s: interval = %v, want %v", name, got, tt.want)
			}
		})
	}
}

func TestSplitKeepsOrderAndBoundsSteps(t *testing.T) {
	items := []int{1, StepBytes - 1, 2, 3 * StepBytes, 4, 5}
	for rate, want := range map[int64][][]int{0: {items}, 10: {items[:2], items[2:3], items[3:4], items[4:]}} {
		virtualtime.Test(t, func(t *testing.T) {
			var got [][]int
			cost := func(n int) int { return n }
			err := Split(t.Context(), NewPacer(Loads, constant(rate)), items, cost, func(part []int) error {
				got = append(got, part)
				return nil
			})
			if err != nil || !reflect.DeepEqual(got, want) {
				t.Errorf("rate %d: steps = %v, %v; want %v", rate, got, err, want)
			}
		})
	}
}

func TestPacerFollowsClientsWithoutWaitingForSamples(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		const roundTrip = 300 * time.Millisecond
		rates := []int64{0, 10, 0, 0, 0}
		p := NewPacer(Loads, func(context.Context) (int64, error) {
			time.Sleep(roundTrip)
			rate := rates[0]
			rates = rates[1:]
			return rate, nil
		})
		began := time.Now()
		var got []bool
		for range 5 {
			got = append(got, p.yields(t.Context()))
			time.Sleep(time.Second)
		}
		if want := []bool{false, false, true, true, false}; !slices.Equal(got, want) {
			t.Errorf("yields = %v, want %v", got, want)
		}
		if waited := time.Since(began) - 5*time.Second; waited != roundTrip {
			t.Errorf("waited %v, want only the first sample's %v", waited, roundTrip)
		}
	})
}

func TestOnlyTransientErrorsAreRetried(t *testing.T) {
	for text, want := range map[string]int{
		"NOPERM no permissions": 1,
		"connection refused":    3,
	} {
		virtualtime.Test(t, func(t *testing.T) {
			asked := 0
			do := func(context.Context, ...any) (any, error) {
				asked++
				return nil, reply(text)
			}
			p := NewPacer(Loads, RemoteRate(do, "PHONON.IMPORT"))
			for range 3 {
				if p.yields(t.Context()) {
					t.Errorf("%s: work yields without known clients", text)
				}
				time.Sleep(time.Second)
			}
			synctest.Wait()
			if asked != want {
				t.Errorf("%s: asked %d times, want %d", text, asked, want)
			}
		})
	}
}

func TestWorkResumesWithAFreshSample(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var perMilli int64
		began := time.Now()
		p := NewPacer(Backups, CounterRate(func() int64 { return perMilli * time.Since(began).Milliseconds() }))
		for i, rate := range []int64{1, 1, 0, 1} {
			perMilli = rate
			if got := p.yields(t.Context()); got != (rate > 0) {
				t.Errorf("step %d at %d commands/ms: yields = %v", i, rate, got)
			}
			time.Sleep(holdFor + time.Second)
		}
	})
}

// reply is an error as go-redis returns it.
type reply string

func (r reply) Error() string { return string(r) }
func (reply) RedisError()     {}
