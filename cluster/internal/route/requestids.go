package route

import (
	"context"
	"sync"
	"time"

	"phonond/fsm"
	"phonond/fsm/oplog"
)

// The id of a write request consists of a proposer id, which this process chooses at random, and a sequence number. A
// group caches the replies by id, and answers a retry from that cache instead of applying it again. Each request also
// acknowledges the finished ones, whose replies the group can then discard. A proposer id must be registered with the
// group before use, and the group drops it, with its replies, once it has been idle for [Config.ProposerIdle].

// maxInFlight bounds this node's in-flight requests per group. It is half the group's deduplication window, so
// the window never overflows.
const maxInFlight = fsm.MaxUnacked / 2

// requestIDs assigns sequence numbers to one proposer's requests to one group, and tracks which are in flight.
type requestIDs struct {
	proposer uint64 // the proposer id
	// keptFor is how long after sending a request it is safe to retry it. If the group has applied the request, it
	// keeps the reply for the idle timeout, measured on the cluster clock, which never runs faster than real time.
	// keptFor is a fifth shorter, which leaves the retry time to reach the log.
	keptFor      time.Duration
	mu           sync.Mutex
	next         uint64          // the last sequence number assigned
	acked        uint64          // all requests with lower sequence numbers are finished
	done         map[uint64]bool // the finished requests above acked, and whether an acknowledgement has listed them
	freed        chan struct{}   // closed when a full window gets a free slot
	backlog      backlog
	registering  chan struct{} // semaphore, held while the proposer id is being registered
	registeredAt time.Time     // time of the last registration; guarded by registering
	kept         period        // the latest unbroken period in which registrations keep the id from expiring
}

// period is an interval of this node's time.
type period struct{ from, until time.Time }

// newRequestIDs returns the ids of a proposer. idle is [Config.ProposerIdle].
func newRequestIDs(proposer uint64, idle time.Duration) *requestIDs {
	return &requestIDs{
		proposer:    proposer,
		keptFor:     idle - idle/5,
		acked:       1,
		done:        map[uint64]bool{},
		freed:       make(chan struct{}),
		registering: make(chan struct{}, 1),
	}
}

// begin returns the next sequence number. It blocks while maxInFlight requests are in flight.
func (ids *requestIDs) begin(ctx context.Context) (seq uint64, err error) {
	for {
		ids.mu.Lock()
		if ids.next+1-ids.acked < maxInFlight {
			ids.next++
			seq = ids.next
			ids.mu.Unlock()
			return seq, nil
		}
		freed := ids.freed
		ids.mu.Unlock()
		select {
		case <-freed:
		case <-ctx.Done():
			return 0, ctx.Err()
		}
	}
}

// finish records that request seq no longer needs its reply.
func (ids *requestIDs) finish(seq uint64) {
	ids.mu.Lock()
	defer ids.mu.Unlock()
	if seq != ids.acked {
		ids.done[seq] = false
		return
	}
	full := ids.next+1-ids.acked >= maxInFlight
	ids.acked++
	for {
		if _, ok := ids.done[ids.acked]; !ok {
			break
		}
		delete(ids.done, ids.acked)
		ids.acked++
	}
	if full {
		close(ids.freed)
		ids.freed = make(chan struct{})
	}
}

// ack returns the number below which all requests are finished. The group may discard their cached replies.
func (ids *requestIDs) ack() uint64 {
	ids.mu.Lock()
	defer ids.mu.Unlock()
	return ids.acked
}

// deduplicates reports whether the group would still recognize a retry of a request that was first sent at the given
// time. If not, the group may have applied the request and then dropped the proposer id, which any other request can
// have registered anew.
func (ids *requestIDs) deduplicates(firstSent, now time.Time) bool {
	ids.mu.Lock()
	defer ids.mu.Unlock()
	expires := firstSent.Add(ids.keptFor)
	// The request itself keeps the proposer id alive until expires. A later retry is safe only if registrations took
	// over before then, and have left no gap since.
	keptByRegistrations := ids.kept.from.Before(expires) && now.Before(ids.kept.until)
	return now.Before(expires) || keptByRegistrations
}

// noteRegistration records a registration that the group applied at an unknown moment between sent and answered. The id
// is thus certain to exist from answered until keptFor after sent. If the previous period ended before the answer, the
// id may have expired in between, so a new period begins.
func (ids *requestIDs) noteRegistration(sent, answered time.Time) {
	ids.mu.Lock()
	defer ids.mu.Unlock()
	if !answered.Before(ids.kept.until) {
		ids.kept.from = answered
	}
	ids.kept.until = sent.Add(ids.keptFor)
}

// everRegistered reports whether a registration has succeeded.
func (ids *requestIDs) everRegistered() bool {
	ids.mu.Lock()
	defer ids.mu.Unlock()
	return !ids.kept.until.IsZero()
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
