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
		{what: "a young request", retried: 7, want: true},
		{what: "an old request", retried: 8, want: false},
		{
			what:          "regular registrations",
			registrations: [][2]int{{0, 0}, {6, 6}, {12, 12}, {18, 18}},
			retried:       25,
			want:          true,
		},
		{what: "they have stopped", registrations: [][2]int{{0, 0}, {6, 6}}, retried: 14, want: false},
		{
			what:          "another request has registered the expired id",
			registrations: [][2]int{{0, 0}, {12, 12}},
			retried:       12,
			want:          false,
		},
		{what: "a registration was delayed", registrations: [][2]int{{0, 0}, {7, 12}}, retried: 12, want: false},
		{
			what:          "the gap was before the request",
			registrations: [][2]int{{0, 0}, {20, 20}, {26, 26}},
			sent:          15,
			retried:       30,
			want:          true,
		},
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
