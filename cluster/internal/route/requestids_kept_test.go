package route

import (
	"testing"
	"time"
)

func TestRetryIsDeduplicatedOnlyIfTheProposerIDWasKeptThroughout(t *testing.T) {
	start := time.Now()
	minute := func(n int) time.Time { return start.Add(time.Duration(n) * time.Minute) }
	for _, tt := range []struct {
		what          string
		registrations [][2]int // the minutes in which each was sent and answered
		sent, retried int
		want          bool
	}{
		{"a young request", nil, 0, 7, true},
		{"an old request", nil, 0, 8, false},
		{"regular registrations", [][2]int{{0, 0}, {6, 6}, {12, 12}, {18, 18}}, 0, 25, true},
		{"they have stopped", [][2]int{{0, 0}, {6, 6}}, 0, 14, false},
		{"another request has registered the expired id", [][2]int{{0, 0}, {12, 12}}, 0, 12, false},
		{"a registration was delayed", [][2]int{{0, 0}, {7, 12}}, 0, 12, false},
		{"the gap was before the request", [][2]int{{0, 0}, {20, 20}, {26, 26}}, 15, 30, true},
	} {
		ids := newRequestIDs(1, 10*time.Minute)
		for _, r := range tt.registrations {
			ids.noteRegistration(minute(r[0]), minute(r[1]))
		}
		if got := ids.deduplicates(minute(tt.sent), minute(tt.retried)); got != tt.want {
			t.Errorf("%s: got %v, want %v", tt.what, got, tt.want)
		}
	}
}
