package group

import (
	"errors"
	"strings"
	"testing"

	"phonond/redisproto/resp"
)

// sized returns a proposal of n bytes whose Done appends its error to outcomes.
func sized(n int, outcomes *[]error) *proposal {
	return &proposal{Request: make([]byte, n), Done: func(_ []resp.Value, err error) { *outcomes = append(*outcomes, err) }}
}

func TestProposalQueueRejectsRequestsAboveByteLimit(t *testing.T) {
	var outcomes []error
	q := newQueue(1000)
	for i, step := range []struct {
		size int
		want error
	}{
		{5000, nil}, // an empty queue accepts a request of any size
		{1, ErrBusy},
	} {
		if err := q.addProposal(sized(step.size, &outcomes)); !errors.Is(err, step.want) {
			t.Errorf("step %d: unexpected addProposal result %v", i, err)
		}
	}
	q.take()
	for i, want := range []error{nil, nil, ErrBusy} {
		if err := q.addProposal(sized(500, &outcomes)); !errors.Is(err, want) {
			t.Errorf("request %d: unexpected addProposal result %v", i, err)
		}
	}
	if err := q.addRead(func(err error) { outcomes = append(outcomes, err) }); err != nil {
		t.Errorf("addRead on a full queue: %v", err)
	}
	q.fail(ErrNotLeader)
	if len(outcomes) != 3 {
		t.Errorf("%d requests were failed, want 3", len(outcomes))
	}
	if err := q.addProposal(sized(1000, &outcomes)); err != nil {
		t.Errorf("failed requests still count as queued: %v", err)
	}
	q.close(ErrStopped)
	if err := q.addProposal(sized(1, &outcomes)); !errors.Is(err, ErrStopped) {
		t.Errorf("addProposal on a closed queue = %v, want ErrStopped", err)
	}
	if len(outcomes) != 4 {
		t.Errorf("%d requests were failed, want 4", len(outcomes))
	}
}

func TestEntrySizeAndRequestCountAreBounded(t *testing.T) {
	for _, tc := range []struct {
		name     string
		calls    int
		size     int
		requests int // expected number of requests in the first entry
	}{
		{"small", 100, 100, 100},
		{"many", 2*maxEntryRequests + 5, 1, maxEntryRequests},
		{"large", 100, maxEntryBytes / 10, 10},
		{"huge", 3, 2 * maxEntryBytes, 1},
	} {
		t.Run(tc.name, func(t *testing.T) {
			q := newQueue(1 << 30)
			for range tc.calls {
				must(t, q.addProposal(sized(tc.size, new([]error))))
			}
			left := tc.calls
			for first := true; left > 0; first = false {
				select {
				case <-q.wake:
				default:
					t.Fatalf("%d requests are queued, but the proposer was not woken", left)
				}
				calls, _, _ := q.take()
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

// The test stalls the disk, so that the queue fills up.
func TestRequestRejectedAsBusyIsNotApplied(t *testing.T) {
	runGroup(t, func(r *harness) {
		r.config = func(c *Config) { c.Limits.QueueBytes = 10_000 }
		n := r.open("v")
		r.leader()
		n.must("SET", "k", "")
		r.disks["v"].stall()
		var waiting []<-chan result
		rejected := 0
		for range 100 {
			done := n.submit(n.request(call("APPEND", "k", strings.Repeat("x", 500))))
			select {
			case out := <-done:
				if !errors.Is(out.err, ErrBusy) {
					t.Errorf("request above the limit = %v, want ErrBusy", out.err)
				}
				rejected++
			default:
				waiting = append(waiting, done)
			}
		}
		// The queue holds at most 20 requests, and so does each of the two entries in flight.
		if rejected < 40 || rejected > 85 {
			t.Errorf("%d of 100 requests were rejected, want 40 to 85", rejected)
		}
		r.disks["v"].repair()
		for _, done := range waiting {
			if out := <-done; out.err != nil {
				t.Errorf("accepted request failed: %v", out.err)
			}
		}
		if v := n.must("STRLEN", "k"); v.Int != int64(500*len(waiting)) {
			t.Errorf("STRLEN = %d, want 500 for each of the %d accepted requests", v.Int, len(waiting))
		}
	}, "v")
}
