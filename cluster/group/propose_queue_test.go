package group

import (
	"errors"
	"strings"
	"testing"

	"phonond/cluster/group/answer"
	"phonond/cluster/groupapi"
)

// sized returns a proposal of n bytes whose Done appends its error to outcomes.
func sized(n int, outcomes *[]error) *proposal {
	return &proposal{Request: make([]byte, n), Done: func(a answer.Answer) { *outcomes = append(*outcomes, a.Err()) }}
}

func TestClosedQueueFailsItsRequests(t *testing.T) {
	var outcomes []error
	q := newQueue(Limits{}.withDefaults())
	for range 2 {
		must(t, q.addProposal(sized(500, &outcomes)))
	}
	if err := q.addRead(func(err error) { outcomes = append(outcomes, err) }); err != nil {
		t.Errorf("addRead: %v", err)
	}
	q.fail(groupapi.ErrNotLeader)
	if len(outcomes) != 3 {
		t.Errorf("%d requests were failed, want 3", len(outcomes))
	}
	if err := q.addProposal(sized(1000, &outcomes)); err != nil {
		t.Errorf("addProposal after fail: %v", err)
	}
	q.close(groupapi.ErrStopped)
	if err := q.addProposal(sized(1, &outcomes)); !errors.Is(err, groupapi.ErrStopped) {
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
			q := newQueue(Limits{}.withDefaults())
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
			done := n.send(n.request(call("APPEND", "k", strings.Repeat("x", 500))), false)
			select {
			case out := <-done:
				if !errors.Is(out.err, groupapi.ErrBusy) {
					t.Errorf("request above the limit = %v, want ErrBusy", out.err)
				}
				rejected++
			default:
				waiting = append(waiting, done)
			}
		}
		if rejected < 80 || rejected > 82 {
			t.Errorf("%d of 100 requests were rejected, want all but the 18 to 20 that fill the budget", rejected)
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
