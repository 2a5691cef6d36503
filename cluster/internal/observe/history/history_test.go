package history

import (
	"slices"
	"testing"
	"time"
)

// fakeRecorder is a Recorder with a manual clock.
type fakeRecorder struct {
	Recorder
	now time.Duration
}

func newFakeRecorder() *fakeRecorder {
	h := &fakeRecorder{now: 1000 * time.Hour}
	h.Uptime = func() time.Duration { return h.now }
	return h
}

func (h *fakeRecorder) wall() time.Time { return time.Unix(1_800_000_000, 0).Add(h.now) }

// record advances the clock and stores a value.
func (h *fakeRecorder) record(after time.Duration, v int64) {
	h.now += after
	h.Record(h.wall(), map[Name]int64{{What: "commands"}: v})
}

func TestRecorderKeepsOneHourOfSamples(t *testing.T) {
	h := newFakeRecorder()
	for i := range int64(kept + 5) {
		h.record(SampleInterval, i)
	}
	got := h.Since(0)
	if len(got.Series) != 1 || len(got.Series[0].Values) != kept || got.Series[0].Values[0] != 5 || got.Series[0].Values[kept-1] != int64(kept+4) {
		t.Fatalf("history = %+v, want one series with the last hour's values", got)
	}
	if want := h.wall().Add(-time.Hour + SampleInterval).Unix(); got.From != want {
		t.Errorf("From = %d, want %d", got.From, want)
	}
	later := h.Since(h.wall().Add(-3 * SampleInterval).Unix())
	if !slices.Equal(later.Series[0].Values, []int64{int64(kept + 2), int64(kept + 3), int64(kept + 4)}) {
		t.Errorf("last 30 s = %+v, want the last three values", later)
	}
}

func TestRecorderMarksSkippedSamplesAsMissing(t *testing.T) {
	h := newFakeRecorder()
	h.record(SampleInterval, 1)
	h.record(3*SampleInterval, 2)
	if got := h.Since(h.wall().Add(-4 * SampleInterval).Unix()).Series[0].Values; !slices.Equal(got, []int64{1, Missing, Missing, 2}) {
		t.Errorf("values = %d, want two Missing between 1 and 2", got)
	}
	h.now += 2 * time.Hour // the machine was suspended
	h.Record(h.wall(), map[Name]int64{{What: "memory"}: 3})
	got := h.Since(0)
	if len(got.Series) != 1 || got.Series[0].What != "memory" || slices.Max(got.Series[0].Values[:kept-1]) != Missing {
		t.Errorf("history after a suspend = %+v, want only the new value", got)
	}
}

func TestRecorderBoundsEventsByCountAndAge(t *testing.T) {
	h := newFakeRecorder()
	for i := range MaxEvents + 10 {
		h.AddEvent(Event{At: h.wall().Add(time.Duration(i) * time.Millisecond).UnixMilli(), What: "x"})
	}
	h.record(SampleInterval, 1)
	if got := h.Since(0).Events; len(got) != MaxEvents || got[0].At != h.wall().Add(-SampleInterval+10*time.Millisecond).UnixMilli() {
		t.Errorf("got %d events from %d on, want the newest MaxEvents", len(got), got[0].At)
	}
	h.record(2*time.Hour, 1)
	if got := h.Since(0).Events; len(got) != 0 {
		t.Errorf("got %d events older than an hour, want none", len(got))
	}
}

func TestLatencyPercentileErrorIsAtMostOneEighth(t *testing.T) {
	var s Percentiles
	if n, p50, p99 := s.Take(); n != 0 || p50 != Missing || p99 != Missing {
		t.Errorf("Take() without observations = %d, %d, %d; want 0 and Missing", n, p50, p99)
	}
	for us := range 1000 {
		s.Observe(float64(us+1) / 1e6)
	}
	n, p50, p99 := s.Take()
	if n != 1000 || p50 < 500 || p50 > 563 || p99 < 990 || p99 > 1114 {
		t.Errorf("Take() = %d, p50 %d µs, p99 %d µs; want 1000, about 500 and about 990", n, p50, p99)
	}
	for us := range uint64(1 << 20) {
		if top := upperBound(bucketOf(us)); top < int64(us) || top > int64(us+us/8) {
			t.Fatalf("upper bound for %d µs = %d, want at most an eighth more", us, top)
		}
	}
	s.Observe(1e6)
	_, p50, _ = s.Take()
	if p50 < 1800e6 {
		t.Errorf("p50 of a very long duration = %d µs, want at least half an hour", p50)
	}
}
