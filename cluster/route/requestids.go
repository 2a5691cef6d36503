package route

import (
	"context"
	"sync"
	"time"

	"phonond/fsm"
)

// maxInFlight is how many requests this node may have in progress in one group. It is half of the
// number that the group remembers, so that the group never refuses one.
const maxInFlight = fsm.MaxUnacked / 2

// requestIDs numbers this node's requests to one group, and knows which of them still wait for
// their replies.
type requestIDs struct {
	proposer     uint64 // the origin of these requests
	mu           sync.Mutex
	next         uint64              // the last number that was used
	acked        uint64              // all requests with lower numbers are done
	done         map[uint64]struct{} // requests from acked on that are done
	freed        chan struct{}       // closed when another request may begin
	registering  chan struct{}       // holds a token while the origin is being registered with the group
	registeredAt time.Time           // when the origin was last registered; guarded by registering
}

func newRequestIDs(proposer uint64) *requestIDs {
	return &requestIDs{proposer: proposer, acked: 1, done: map[uint64]struct{}{}, freed: make(chan struct{}), registering: make(chan struct{}, 1)}
}

// begin returns the number of a new request. It waits while too many are in progress.
func (o *requestIDs) begin(ctx context.Context) (seq uint64, err error) {
	for {
		o.mu.Lock()
		if o.next+1-o.acked < maxInFlight {
			o.next++
			seq = o.next
			o.mu.Unlock()
			return seq, nil
		}
		freed := o.freed
		o.mu.Unlock()
		select {
		case <-freed:
		case <-ctx.Done():
			return 0, ctx.Err()
		}
	}
}

// finish records that a request does not wait for its reply any more.
func (o *requestIDs) finish(seq uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if seq != o.acked {
		o.done[seq] = struct{}{}
		return
	}
	full := o.next+1-o.acked >= maxInFlight
	o.acked++
	for {
		if _, ok := o.done[o.acked]; !ok {
			break
		}
		delete(o.done, o.acked)
		o.acked++
	}
	if full {
		close(o.freed)
		o.freed = make(chan struct{})
	}
}

// ack returns the number below which all requests are done. The group may forget their replies.
func (o *requestIDs) ack() uint64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.acked
}

// registerProposer registers this run of the node with a group. Many requests may find out together
// that the group does not know the origin. The first one registers it; the others see that this
// happened after their attempt began.
func (r *Router) registerProposer(ctx context.Context, ids *requestIDs, name string, began time.Time) {
	select {
	case ids.registering <- struct{}{}:
		defer func() { <-ids.registering }()
	case <-ctx.Done():
		return
	}
	if ids.registeredAt.After(began) {
		return
	}
	req := fsm.Request{Kind: fsm.RegisterProposer, ProposerID: ids.proposer, Node: r.peers.Self}
	q := &request{group: name, body: req.Append(nil)}
	if _, err := r.await(ctx, q, r.try(q)); err == nil {
		ids.registeredAt = time.Now()
	}
}

// KeepRegistered makes sure that a group knows the origin of the writes that may wait for an intent. These are rare, so
// most of them would otherwise find it forgotten, and take further round trips.
func (r *Router) KeepRegistered(ctx context.Context, group string) {
	ctx, cancel := context.WithTimeout(ctx, r.cfg.Timeout)
	defer cancel()
	r.registerProposer(ctx, r.requestIDs(group, r.slowProposer), group, time.Now().Add(-fsm.ProposerIdleTimeout*time.Millisecond/2))
}
