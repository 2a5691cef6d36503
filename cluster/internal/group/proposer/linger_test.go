package proposer

import (
	"testing"
	"testing/synctest"
	"time"

	"phonond/redisproto/command"
)

// Each case commits an entry while ten calls are queued. The lowest latency is 1 ms.
func TestNextEntryWaitsForReturningClientsOnlyOnBusyReplicas(t *testing.T) {
	batch := func(calls int) *Proposal { return &Proposal{Calls: make([]command.Call, calls)} }
	for name, tt := range map[string]struct {
		latency            time.Duration
		answered, returned int
		want               time.Duration
	}{
		"no queueing delay":       {time.Millisecond, 30, 0, 0},
		"some queueing delay":     {1500 * time.Microsecond, 30, 0, 500 * time.Microsecond},
		"a stall":                 {time.Second, 30, 0, minEntrySpacing},
		"few clients":             {5 * time.Millisecond, minLingerCalls - 1, 0, 0},
		"some clients are back":   {5 * time.Millisecond, 30, 19, minEntrySpacing},
		"enough clients are back": {5 * time.Millisecond, 30, 20, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				q, lead := newQueue()
				q.observeCommit(time.Millisecond, nil)
				q.add(lead, batch(10))
				q.observeCommit(tt.latency, []*Proposal{batch(tt.answered)})
				q.add(lead, batch(tt.returned))
				if got := q.reserve(); got != tt.want {
					t.Fatalf("the next entry waits for %v, want %v", got, tt.want)
				}
				time.Sleep(tt.want)
				if tt.want > 0 && q.reserve() != 0 {
					t.Fatal("the entry still waits after its deadline")
				}
				q.take()
				q.cancelReservation()
				q.add(lead, batch(1))
				if q.reserve() != 0 || q.queuedCalls != 1 {
					t.Errorf("the entry after it waits too, with %d queued calls; want no wait and 1", q.queuedCalls)
				}
			})
		})
	}
}
