package route

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/placement"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/replybudget"
	"phonond/redisproto/resp"
)

// request is a batch of calls that one group executes together, in order.
type request struct {
	group         string
	calls         []command.Call
	at            []int // the index of each call in the pipeline
	watched       []command.KeyVersion
	pinnedAddress string // if set, the request fails if the group was recovered since it had this [Router.address]
	wait          *wait  // set for a blocking call; request_blocking.go has what that changes

	claim replybudget.Claim // what the replies are charged to
	// awaitsMemory makes a read wait until its replies have room. Otherwise that is up to the caller.
	awaitsMemory bool
	full         bool // no more calls may be added
	readOnly     bool
	maybeApplied bool // some attempt may have been applied
	kind         oplog.RequestKind

	ids     *requestIDs   // the source of the request id; nil for reads
	decoded oplog.Request // the request to send; zero for reads
	body    []byte        // the encoding of the field decoded; nil for reads

	generation uint64       // the group's recovery generation when it replied
	replies    []resp.Value // replies to the first len(replies) calls
	// Why the other calls have no reply: an [Error], a redirect, or nil if the size limit was reached.
	err error
}

// Run executes calls in one group, in order and as one request, and returns their replies. Reads are
// linearizable.
func (r *Router) Run(ctx context.Context, groupName string, calls []command.Call) ([]resp.Value, error) {
	ctx, cancel := context.WithTimeout(ctx, r.cfg.Timeout)
	defer cancel()
	q := &request{group: groupName, calls: calls, readOnly: readOnly(calls), awaitsMemory: true}
	if q.readOnly && groupName != placement.System { // clients can cause large listings, but the metadata must not wait
		q.claim.Hold = r.cfg.Replies.NewHold(len(calls))
		defer q.claim.Hold.Release()
	}
	return r.runOnce(ctx, q)
}

// runOnce delivers q and fails unless every call gets a reply.
func (r *Router) runOnce(ctx context.Context, q *request) ([]resp.Value, error) {
	r.deliver(ctx, q)
	switch {
	case q.err != nil:
		return nil, q.err
	case q.postponed():
		return nil, &Error{Group: q.group, Cause: groupapi.ErrBusy}
	case len(q.replies) < len(q.calls):
		return nil, &Error{Group: q.group, Cause: rpc.ErrTooLarge}
	}
	return q.replies, nil
}

// RunOne executes one command in a group. Routing failures are returned as error replies.
func (r *Router) RunOne(ctx context.Context, db int, groupName string, args ...string) resp.Value {
	c := r.cfg.Commands.Call(args...)
	c.DB = db
	replies, err := r.Run(ctx, groupName, []command.Call{c})
	if err != nil {
		return ErrorReply(err)
	}
	return replies[0]
}

func readOnly(calls []command.Call) bool {
	return !slices.ContainsFunc(calls, func(c command.Call) bool { return c.Spec.Has(command.Write) })
}

// Bounds of the exponential backoff between attempts. A node with a replica also retries as soon as the leader
// changes.
const (
	minBackoff = 5 * time.Millisecond
	maxBackoff = 100 * time.Millisecond
)

// deliver retries q until its outcome is known or ctx is done. All attempts use the same id, so the group
// executes the request at most once.
func (r *Router) deliver(ctx context.Context, q *request) {
	if ctx.Err() != nil { // do not start an attempt whose outcome would be ignored
		q.err = &Error{Group: q.group, Cause: groupapi.ErrNotLeader}
		return
	}

	defer r.acknowledgeIfNeeded(q)   // after its id is finished
	if !q.readOnly && q.ids == nil { // a blocking call already has its id
		q.err = r.assignID(ctx, q)
		if q.err != nil {
			return
		}
		defer q.ids.finish(q.decoded.Seq)
	}
	q.replies, q.err = r.retryWithinBudget(ctx, q)
}

// retry makes attempts until the group replies, or until another attempt would be useless or unsafe.
func (r *Router) retry(ctx context.Context, q *request) ([]resp.Value, error) {
	firstSent := time.Now()
	generation := r.cfg.Metadata.Generation(q.group)
	_, finished := r.cfg.Metadata.Migrations()
	pace := pacing{backoff: minBackoff}
	for {
		r.probeBeforeWait(ctx, q)
		a := r.try(q)
		replies, err := r.await(ctx, q, a)

		result := classify(err)
		if a.generation != generation && q.mayRepeatEffect() && r.rejectedAfterMigration(err, finished) {
			// A rejection normally proves that the request was not applied. But the replicas lost in the recovery may
			// have applied an earlier attempt, and then migrated the changed key. Following a redirect, or a client's
			// retry of an aborted transaction, would apply the request a second time.
			return nil, q.uncertain(groupapi.ErrUncertain)
		}
		if result == completed {
			q.generation = a.generation
			r.finishWait(q, replies, err)
			return replies, err
		}

		q.recordFailure(result)
		if leaderUnknown(r.cfg.Groups.All()[q.group]) && result != permanent {
			r.probeVoters(q.group)
		}
		if ctx.Err() != nil || !q.worthRetrying(result) {
			return replies, q.failure(ctx, err)
		}
		if result == partitioned {
			q.reportStall(err)
		}

		r.prepareRetry(ctx, q, a, result, &pace)
		if ctx.Err() != nil { // do not start an attempt whose outcome would be ignored
			return replies, q.failure(ctx, err)
		}
		// A group remembers request ids only for a limited time. After that, it would take a retry for a new request.
		if q.mayRepeatEffect() && !q.ids.deduplicates(firstSent, time.Now()) {
			return replies, q.uncertain(err)
		}
		q.wait.noteEnded()
	}
}

// pacing spaces out the attempts of one request.
type pacing struct {
	backoff        time.Duration // the longest that the next pause may be
	justRegistered bool          // the previous attempt was followed by a registration instead of a pause
}

// prepareRetry follows the failed attempt a. It registers the proposer id if the group lacks it, and otherwise backs
// off. It never registers twice without a pause, because a registration can fail at once.
func (r *Router) prepareRetry(ctx context.Context, q *request, a *attempt, result outcome, pace *pacing) {
	if result == unregistered && !pace.justRegistered {
		pace.justRegistered = true
		ids := cmp.Or(q.ids, r.requestIDs(q.group, r.proposer))
		r.registerProposer(ctx, ids, q.group, a.began)
		return
	}

	pace.justRegistered = false
	select {
	case <-ctx.Done():
	case <-time.After(jitter(pace.backoff)):
	case <-a.changed:
	}
	pace.backoff = min(pace.backoff*2, maxBackoff)
}

// jitter returns between half and all of a backoff.
func jitter(backoff time.Duration) time.Duration { return backoff/2 + rand.N(backoff/2) }

// assignID assigns a sequence number to q and encodes it.
func (r *Router) assignID(ctx context.Context, q *request) error {
	proposer := r.proposer
	if r.cfg.MayWait != nil && q.group != placement.System && slices.ContainsFunc(q.calls, r.cfg.MayWait) {
		proposer = r.slowProposer
	}
	ids := r.requestIDs(q.group, proposer)
	seq, err := ids.begin(ctx)
	if err != nil {
		return &Error{Group: q.group, Cause: r.busyCause(q.group)}
	}
	q.ids = ids
	q.decoded = oplog.Request{
		Kind:       cmp.Or(q.kind, oplog.Run),
		ProposerID: proposer,
		Seq:        seq,
		Acked:      ids.ack(),
		Reads:      q.watched,
		Calls:      q.calls,
	}
	const header = 32 // bytes
	q.body = q.decoded.Append(make([]byte, 0, header+oplog.CallsSize(q.calls)))
	return nil
}

// recordFailure records after a failed attempt whether the request may have been applied.
func (q *request) recordFailure(result outcome) {
	switch {
	case result == conflict && q.conditional():
		// If an earlier attempt had been applied, the group would have returned its cached replies.
		q.maybeApplied = false
	case q.mayHaveApplied(result):
		q.maybeApplied = true
	}
}

// mayHaveApplied reports whether an attempt that failed with the given result may take effect nevertheless.
func (q *request) mayHaveApplied(result outcome) bool {
	unansweredWrite := result == unknown && !q.readOnly
	return unansweredWrite || q.wait.mayBeQueued(result)
}

// conditional reports whether the group applies q only if the state that it relies on is unchanged.
func (q *request) conditional() bool { return len(q.watched) > 0 || q.pinnedAddress != "" }

// worthRetrying reports whether q should get another attempt after one that failed with the given result.
func (q *request) worthRetrying(result outcome) bool {
	switch result {
	case permanent, conflict:
		return false
	case partitioned: // fail fast, unless the outcome of an earlier attempt is still to be learned
		return q.maybeApplied
	}
	return true
}

// mayRepeatEffect reports whether only the group's deduplication keeps another attempt from being applied twice.
func (q *request) mayRepeatEffect() bool {
	return q.maybeApplied && !q.wait.onlyReads()
}

// failure returns the final error of a request that gets no replies.
func (q *request) failure(ctx context.Context, err error) *Error {
	maybe := q.maybeApplied && !q.wait.rejectedByLeader(ctx)
	return &Error{Group: q.group, Maybe: maybe, Request: q.decoded.Seq, Cause: err}
}

// uncertain returns the error of a request that may or may not be applied.
func (q *request) uncertain(cause error) *Error {
	return &Error{Group: q.group, Maybe: true, Request: q.decoded.Seq, Cause: cause}
}
