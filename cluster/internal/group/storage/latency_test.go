package storage

import (
	"maps"
	"slices"
	"testing"
	"time"

	"phonond/scripts/harness/virtualtime"
)

const ms = time.Millisecond

func TestVotersCountAsFasterLeadersOnlyIfAQuorumHasFastDisks(t *testing.T) {
	for _, tc := range []struct {
		name   string
		mine   time.Duration
		others map[string]time.Duration
		want   []string
	}{
		{
			name:   "one slow disk",
			mine:   600 * ms,
			others: map[string]time.Duration{"b": 5 * ms, "c": 200 * ms},
			want:   []string{"b", "c"},
		},
		{
			name:   "nobody is clearly faster",
			mine:   600 * ms,
			others: map[string]time.Duration{"b": 400 * ms, "c": 500 * ms},
		},
		{
			name:   "a new leader would wait for a slow disk, too",
			mine:   600 * ms,
			others: map[string]time.Duration{"b": 5 * ms, "c": 500 * ms},
		},
		{
			name:   "a voter's latency is unknown",
			mine:   600 * ms,
			others: map[string]time.Duration{"b": 5 * ms, "c": 0},
		},
		{
			name:   "three of five",
			mine:   600 * ms,
			others: map[string]time.Duration{"b": 5 * ms, "c": 5 * ms, "d": 5 * ms, "e": 500 * ms},
			want:   []string{"b", "c", "d"},
		},
		{
			name:   "two of five",
			mine:   600 * ms,
			others: map[string]time.Duration{"b": 5 * ms, "c": 5 * ms, "d": 500 * ms, "e": 500 * ms},
		},
		{
			name:   "no disk is slow",
			mine:   20 * ms,
			others: map[string]time.Duration{"b": 1 * ms, "c": 1 * ms},
		},
		{
			name:   "two voters, which always wait for each other",
			mine:   600 * ms,
			others: map[string]time.Duration{"b": 5 * ms},
		},
		{
			name: "a single voter",
			mine: 600 * ms,
		},
	} {
		if got := slices.Sorted(maps.Keys(FasterVoters(tc.mine, tc.others))); !slices.Equal(got, tc.want) {
			t.Errorf("%s: FasterVoters = %v, want %v", tc.name, got, tc.want)
		}
	}
}

// Many short waits count like one long wait, unless they are far apart.
func TestTimeSpentWaitingForDiskAccumulatesAndDecays(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var w WaitTracker
		wait := func(n int, each, pause time.Duration) {
			for range n {
				w.Begin()
				time.Sleep(each)
				w.End()
				time.Sleep(pause)
			}
		}
		wait(10, 500*ms, 100*ms)
		if got := w.Recent(); got < 4800*ms || got > 5*time.Second {
			t.Errorf("Recent() = %v after 5s of waits, want about 5s", got)
		}
		time.Sleep(6 * time.Minute)
		if got := w.Recent(); got != 0 {
			t.Errorf("Recent() = %v after 6 idle minutes, want 0", got)
		}
		wait(20, 500*ms, time.Minute)
		if got := w.Recent(); got > time.Second {
			t.Errorf("Recent() = %v with one short wait per minute, want at most 1s", got)
		}
		w.Begin()
		time.Sleep(4 * time.Second)
		if got := w.Recent(); got < 4*time.Second {
			t.Errorf("Recent() = %v during a 4s wait, want at least 4s", got)
		}
		w.End()
		if got := w.Total(); got != 19*time.Second {
			t.Errorf("Total() = %v, want 19s", got)
		}
	})
}

func TestWriteLatencyIsMovingAverage(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var w WriteLatency
		write := func(n int, took time.Duration) {
			for range n {
				w.Begin()
				time.Sleep(took)
				w.End(0)
			}
		}
		if got := w.Recent(); got != 0 {
			t.Errorf("Recent() = %v without writes, want 0", got)
		}
		write(1, 0)
		if got := w.Recent(); got <= 0 || got > ms {
			t.Errorf("Recent() = %v after an instant write, want small but not 0", got)
		}
		write(10, 600*ms)
		if got := w.Recent(); got < 500*ms || got > 600*ms {
			t.Errorf("Recent() = %v after 600ms writes, want 500ms to 600ms", got)
		}
		write(20, ms)
		if got := w.Recent(); got > 5*ms {
			t.Errorf("Recent() = %v after 1ms writes, want at most 5ms", got)
		}
		w.Begin()
		time.Sleep(3 * time.Second)
		if got := w.Recent(); got != 3*time.Second {
			t.Errorf("Recent() = %v during a 3s write, want 3s", got)
		}
		w.End(0)
		time.Sleep(time.Hour)
		if got := w.Recent(); got != 0 {
			t.Errorf("Recent() = %v an hour after the last write, want 0", got)
		}
	})
}
