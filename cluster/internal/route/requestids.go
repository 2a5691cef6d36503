package route

import (
	"context"
	"sync"
	"time"

	"phonond/fsm"
	"phonond/fsm/oplog"
)

// maxInFlight bounds this node's in-flight requests per group. It is half the group's deduplication window, so
// the window never overflows.
const maxInFlight = fsm.MaxUnacked / 2

// requestIDs assigns sequence numbers to one proposer's requests to one group, and tracks which are in flight.
type requestIDs struct {
	proposer uint64 // the proposer id
	// keptFor is how long the group certainly keeps the proposer id and its cached replies after a request with that id
	// was sent and applied. The cluster clock never outruns real time, and a margin covers a retry's way into the log.
	keptFor      time.Duration
	mu           sync.Mutex
	next         uint64              // the last sequence number assigned
	acked        uint64              // all requests with lower sequence numbers are finished
	done         map[uint64]struct{} // sequence numbers of the finished requests above acked
	freed        chan struct{}       // closed when a full window gets a free slot
	registering  chan struct{}       // semaphore, held while the proposer id is being registered
	registeredAt time.Time           // time of the last registration; guarded by registering
	kept         period              // while the group certainly keeps the proposer id, by its registrations alone
}

// period is an interval of this node's time.
type period struct{ from, until time.Time }

// newRequestIDs returns the ids of a proposer. idle is [Config.ProposerIdle].
func newRequestIDs(proposer uint64, idle time.Duration) *requestIDs {
	return &requestIDs{
		proposer:    proposer,
		keptFor:     idle - idle/5,
		acked:       1,
		done:        map[uint64]struct{}{},
		freed:       make(chan struct{}),
		registering: make(chan struct{}, 1),
	}
}

// begin returns the next sequence number. It blocks while maxInFlight requests are in flight.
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

// finish records that request seq no longer needs its reply.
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

// ack returns the number below which all requests are finished. The group may discard their cached replies.
func (o *requestIDs) ack() uint64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.acked
}

// deduplicates reports whether the group would still recognize a retry of a request that was first sent at the given
// time. If not, the group may have applied the request and then dropped the proposer id, which any other request can
// have registered anew.
func (o *requestIDs) deduplicates(firstSent, now time.Time) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	expires := firstSent.Add(o.keptFor)
	return now.Before(expires) || o.kept.from.Before(expires) && now.Before(o.kept.until)
}

// noteRegistration records a registration that was applied between two times.
func (o *requestIDs) noteRegistration(sent, answered time.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if !answered.Before(o.kept.until) {
		o.kept.from = answered
	}
	o.kept.until = sent.Add(o.keptFor)
}

// everRegistered reports whether a registration has succeeded.
func (o *requestIDs) everRegistered() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return !o.kept.until.IsZero()
}

// registerProposer registers this node's proposer id with a group, unless that was done after the time began.
// So when many requests find the id unknown together, only the first registers it.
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
	req := oplog.Request{Kind: oplog.RegisterProposer, ProposerID: ids.proposer, Node: r.peers.Self}
	q := &request{group: name, body: req.Append(nil)}
	a := r.try(q)
	if _, err := r.await(ctx, q, a); err == nil {
		ids.registeredAt = time.Now()
		ids.noteRegistration(a.began, ids.registeredAt)
	}
}

// KeepRegistered refreshes the registration of slowProposer with a group. It is used only for the rare writes
// to read-everywhere keys, most of which would otherwise find the id expired and pay extra round trips.
func (r *Router) KeepRegistered(ctx context.Context, group string) {
	r.refreshRegistration(ctx, r.requestIDs(group, r.slowProposer), group, r.cfg.ProposerIdle/2)
}

// refreshRegistration registers a proposer id again, if the last registration is older than maxAge.
func (r *Router) refreshRegistration(ctx context.Context, ids *requestIDs, group string, maxAge time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, r.cfg.Timeout)
	defer cancel()
	r.registerProposer(ctx, ids, group, time.Now().Add(-maxAge))
}
