package proposer

import (
	"slices"
	"testing"
	"time"

	"phonond/cluster/internal/group/answer"
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/leadership"
	"phonond/cluster/internal/group/leadertest"
	"phonond/cluster/internal/group/raftshim"
	"phonond/fsm"
)

const entryRequests = 4096

// newQueue returns a queue and its leadership.
func newQueue() (*Queue, *leadership.Period) {
	l := leadertest.New(fsm.Config{})
	return NewQueue(QueueConfig{
		State: &l.State, Lead: l.Lead, Admission: l.Admission, Wake: make(chan struct{}, 1),
		EntryBytes: MaxEntryBytes, EntryRequests: entryRequests,
	}), l.Lead.Current()
}

// sized returns a proposal of n bytes whose Done appends its error to outcomes.
func sized(n int, outcomes *[]error) *Proposal {
	return &Proposal{Request: make([]byte, n), Done: func(a answer.Answer) { *outcomes = append(*outcomes, a.Err()) }}
}

func TestQueueAnswersEveryRequestThatItDoesNotPropose(t *testing.T) {
	var got []error
	q, lead := newQueue()
	q.Propose(lead, sized(500, &got), nil)
	q.AfterNextEntry(func(err error) { got = append(got, err) })
	q.fail(groupapi.ErrNoSpace)
	q.Propose(&leadership.Period{Term: lead.Term}, sized(1, &got), nil)
	q.Propose(lead, sized(1000, &got), nil)
	q.Close(groupapi.ErrStopped)
	q.Submit(sized(1, &got))
	want := []error{groupapi.ErrNoSpace, groupapi.ErrNoSpace, groupapi.ErrNotLeader, groupapi.ErrStopped, groupapi.ErrStopped}
	if !slices.Equal(got, want) {
		t.Errorf("outcomes = %v, want %v", got, want)
	}
}

// Scripts and waiters hold their own requests, so the queue is empty while they wait for the entry in flight.
func TestRequestedEntryWakesProposerOnceItIsItsTurn(t *testing.T) {
	q, _ := newQueue()
	q.reserve()
	q.entryProposed(1)
	q.RequestEntry(false)
	if len(q.cfg.Wake) > 0 {
		t.Fatal("the proposer was woken while an entry is in flight")
	}
	q.entryDone(1)
	if len(q.cfg.Wake) == 0 {
		t.Error("the proposer was not woken after the entry")
	}
}

func TestEntrySizeAndRequestCountAreBounded(t *testing.T) {
	for _, tc := range []struct {
		name     string
		calls    int
		size     int
		requests int // expected number of requests in the first entry
	}{
		{name: "small", calls: 100, size: 100, requests: 100},
		{name: "many", calls: 2*entryRequests + 5, size: 1, requests: entryRequests},
		{name: "large", calls: 100, size: MaxEntryBytes / 10, requests: 10},
		{name: "huge", calls: 3, size: 2 * MaxEntryBytes, requests: 1},
	} {
		t.Run(tc.name, func(t *testing.T) {
			q, lead := newQueue()
			for range tc.calls {
				p := sized(tc.size, new([]error))
				p.Waiter = struct{}{} // a blocking call is never chunked
				q.Propose(lead, p, nil)
			}
			left := tc.calls
			for first := true; left > 0; first = false {
				select {
				case <-q.cfg.Wake:
				default:
					t.Fatalf("%d requests are queued, but the proposer was not woken", left)
				}
				calls, _ := q.take()
				if first && len(calls) != tc.requests || len(calls) == 0 || len(calls) > tc.requests {
					t.Fatalf("entry has %d requests, want %d", len(calls), tc.requests)
				}
				left -= len(calls)
			}
			if q.bytes != 0 {
				t.Errorf("empty queue still counts %d bytes", q.bytes)
			}
		})
	}
}

func TestChunkSizeIsBoundedByEntryAndMessageSize(t *testing.T) {
	for trip, want := range map[time.Duration]int{
		time.Millisecond: MaxEntryBytes, 62500 * time.Microsecond: 1 << 20, time.Minute: raftshim.MaxMessageBytes,
	} {
		q, _ := newQueue()
		q.NoteRoundTrip("near", trip)
		q.NoteRoundTrip("far", time.Hour)
		q.SizeChunks([]string{"far", "near"})
		if q.chunkSize() != want {
			t.Errorf("chunk size at a round trip of %v = %d, want %d", trip, q.chunkSize(), want)
		}
	}
}
