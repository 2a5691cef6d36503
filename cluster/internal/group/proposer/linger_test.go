package proposer

import (
	"slices"
	"testing"
	"time"

	"phonond/redisproto/command"
	"phonond/scripts/harness/virtualtime"
)

// Each case commits an entry while ten calls are queued. The lowest latency is 1 ms.
func TestNextEntryWaitsForReturningClientsOnlyOnBusyReplicas(t *testing.T) {
	batch := func(calls int) *Proposal { return &Proposal{Calls: make([]command.Call, calls)} }
	for name, tt := range map[string]struct {
		latency            time.Duration
		answered, returned int
		want               time.Duration
	}{
		"no queueing delay":       {latency: time.Millisecond, answered: 30, returned: 0, want: 0},
		"some queueing delay":     {latency: 1500 * time.Microsecond, answered: 30, returned: 0, want: 500 * time.Microsecond},
		"a stall":                 {latency: time.Second, answered: 30, returned: 0, want: minEntrySpacing},
		"few clients":             {latency: 5 * time.Millisecond, answered: minLingerCalls - 1, returned: 0, want: 0},
		"some clients are back":   {latency: 5 * time.Millisecond, answered: 30, returned: 19, want: minEntrySpacing},
		"enough clients are back": {latency: 5 * time.Millisecond, answered: 30, returned: 20, want: 0},
	} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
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

func TestEntriesStopWaitingForClientsThatDoNotReturn(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		q, lead := newQueue()
		q.observeCommit(time.Millisecond, nil)
		var waited []int
		for entry := range 2*lingerBackoff + 2 {
			q.observeCommit(2*time.Millisecond, []*Proposal{{Calls: make([]command.Call, 30)}})
			q.add(lead, &Proposal{Calls: make([]command.Call, 1)})
			for d := q.reserve(); d > 0; d = q.reserve() {
				waited = append(waited, entry)
				time.Sleep(d)
			}
			q.take()
			q.cancelReservation()
		}
		if want := []int{0, lingerBackoff + 1}; !slices.Equal(waited, want) {
			t.Errorf("the entries %v have waited, want %v", waited, want)
		}
	})
}
