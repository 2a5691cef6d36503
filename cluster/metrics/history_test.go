package metrics

import (
	"slices"
	"testing"
	"time"
)

// fakeRecorder is a Recorder with a manual clock.
type hour struct {
	Recorder
	now time.Duration
}

func newHour() *hour {
	h := &hour{now: 1000 * time.Hour}
	h.Uptime = func() time.Duration { return h.now }
	return h
}

func (h *hour) wall() time.Time { return time.Unix(1_800_000_000, 0).Add(h.now) }

// record advances the clock and stores a value.
func (h *hour) note(after time.Duration, v int64) {
	h.now += after
	h.Note(h.wall(), map[Name]int64{{What: "commands"}: v})
}

func TestAnHourIsKept(t *testing.T) {
	h := newHour()
	for i := range int64(kept + 5) {
		h.note(Every, i)
	}
	got := h.Since(0)
	if len(got.Series) != 1 || len(got.Series[0].Values) != kept || got.Series[0].Values[0] != 5 || got.Series[0].Values[kept-1] != int64(kept+4) {
		t.Fatalf("history = %+v, want one series with the last hour's values", got)
	}
	if want := h.wall().Add(-time.Hour + Every).Unix(); got.From != want {
		t.Errorf("From = %d, want %d", got.From, want)
	}
	if later := h.Since(h.wall().Add(-3 * Every).Unix()); !slices.Equal(later.Series[0].Values, []int64{int64(kept + 2), int64(kept + 3), int64(kept + 4)}) {
		t.Errorf("last 30 s = %+v, want the last three values", later)
	}
}

func TestGapsStayEmpty(t *testing.T) {
	h := newHour()
	h.note(Every, 1)
	h.note(3*Every, 2)
	if got := h.Since(h.wall().Add(-4 * Every).Unix()).Series[0].Values; !slices.Equal(got, []int64{1, Missing, Missing, 2}) {
		t.Errorf("values = %d, want two Missing between 1 and 2", got)
	}
	h.now += 2 * time.Hour // the machine was suspended
	h.Note(h.wall(), map[Name]int64{{What: "memory"}: 3})
	got := h.Since(0)
	if len(got.Series) != 1 || got.Series[0].What != "memory" || slices.Max(got.Series[0].Values[:kept-1]) != Missing {
		t.Errorf("history after a suspend = %+v, want only the new value", got)
	}
}

func TestEventsOfAnHour(t *testing.T) {
	h := newHour()
	for i := range maxEvents + 10 {
		h.Tell(Event{At: h.wall().Add(time.Duration(i) * time.Millisecond).UnixMilli(), What: "x"})
	}
	h.note(Every, 1)
	if got := h.Since(0).Events; len(got) != maxEvents || got[0].At != h.wall().Add(-Every+10*time.Millisecond).UnixMilli() {
		t.Errorf("got %d events from %d on, want the newest maxEvents", len(got), got[0].At)
	}
	h.note(2*time.Hour, 1)
	if got := h.Since(0).Events; len(got) != 0 {
		t.Errorf("%d events are older than an hour", len(got))
	}
}

func TestPercentiles(t *testing.T) {
	var s Spread
	if n, middle, slow := s.Take(); n != 0 || middle != Missing || slow != Missing {
		t.Errorf("Take() without observations = %d, %d, %d; want 0 and Missing", n, middle, slow)
	}
	for us := range 1000 {
		s.Observe(float64(us+1) / 1e6)
	}
	n, middle, slow := s.Take()
	if n != 1000 || middle < 500 || middle > 563 || slow < 990 || slow > 1114 {
		t.Errorf("Take() = %d, p50 %d µs, p99 %d µs; want 1000, about 500 and about 990", n, middle, slow)
	}
	for us := range uint64(1 << 20) {
		if top := topOf(bucketOf(us)); top < int64(us) || top > int64(us+us/8) {
			t.Fatalf("upper bound for %d µs = %d, want at most an eighth more", us, top)
		}
	}
	s.Observe(1e6)
	if _, middle, _ = s.Take(); middle < 1800e6 {
		t.Errorf("p50 of a very long duration = %d µs, want at least half an hour", middle)
	}
}

// Each outage of a node is recorded once, and so is its return.
func TestNodesThatDoNotAnswer(t *testing.T) {
	h := newHour()
	s := Sampler{Recorder: Recorder{Uptime: h.Uptime}}
	at := h.wall()
	for i, silent := range [][]string{{"a"}, {"a"}, {"a", "b"}, {"b"}, nil} {
		before := [][]string{nil, {"a"}, {"a"}, {"a", "b"}, {"b"}}[i]
		s.compare(before, silent, at.Add(time.Duration(i)*time.Second))
	}
	s.Note(at, nil)
	var got []string
	for _, e := range s.Since(0).Events {
		got = append(got, e.Node+": "+e.What)
	}
	if want := []string{"a: the node does not answer", "b: the node does not answer", "a: the node answers again", "b: the node answers again"}; !slices.Equal(got, want) {
		t.Errorf("events = %q, want %q", got, want)
	}
}
