// Package groupapi defines what is exchanged with a replica of a Raft group: requests, results, errors and heartbeats.
// Package group serves them, package rpc carries them between nodes, and package route retries them.
package groupapi

import (
	"time"

	"phonond/cluster/status"
	"phonond/fsm"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/replybudget"
	"phonond/redisproto/resp"
)

// Request is one attempt to execute a batch of calls on the leader.
type Request struct {
	oplog.Request        // the request ID and calls; a read-only request sets only Calls
	Encoded       []byte // the encoded oplog.Request, copied into the log as is; nil if the request is read-only
	Retry         bool   // an earlier attempt may have been applied
	Wait          *Wait  // set for a blocking call; the pointer identifies this attempt when the client stops waiting
	// Claim limits the replies of a forwarded read. The leader's own reads get theirs in [Result.Resolve].
	Claim replybudget.Claim
}

// Wait is one attempt of a blocking call. If its node gets no reply, it resends the call with the same ID, to
// the same leader or the next one. Once it is submitted, only the leader may access its fields.
type Wait struct {
	ProposerID, Seq uint64 // the request ID
	// Sequence numbers of earlier calls whose replies the node has received: see [oplog.Request].
	Done  []uint64
	Call  *fsm.BlockingCall
	Since time.Time // when the client started waiting
	// Ended is true if the client has stopped waiting. The call then gets the reply of an earlier attempt that
	// was served, or else is tried once, or else fails with ErrCancelled.
	Ended bool
	// Term is the latest term in which the sender knew of a leader, or 0 if the call was not delayed on its way. The
	// leader of a later term rejects the call. Another leader may have answered it since, and the state machine keeps
	// no trace of a blocking call once its reply is acknowledged, so it would run again.
	Term uint64
}

// Result is the outcome of a [Request].
type Result struct {
	Replies []resp.Value // one reply per call of the request
	Err     error
	// Scripted is set if the request ran scripts. Their error replies are arbitrary text and must not be
	// interpreted as redirects.
	Scripted bool
	// Deferred is set instead of Replies for a read that the leader has confirmed, and that awaits [Result.Resolve].
	Deferred Deferred
}

// Deferred is a read that the leader has confirmed. Read may be repeated after it has failed with
// [replybudget.ErrNoRoom]. If it stops early, the remaining replies are zero.
type Deferred interface {
	Read(calls []command.Call, claim replybudget.Claim) ([]resp.Value, error)
}

// Resolve executes a deferred read on the calling goroutine, so that reads run concurrently. It does nothing
// for other results.
func (r *Result) Resolve(calls []command.Call, claim replybudget.Claim) {
	if r.Deferred != nil {
		r.Replies, r.Err = r.Deferred.Read(calls, claim)
		r.Deferred = nil
	}
}

// Peers carries a replica's RPCs, other than Raft's own, to the other replicas of its group. The methods do not block
// and call done exactly once, with an error if there is no reply.
type Peers interface {
	// Heartbeat asks a replica for its term, clock and disk space. With lease, it also requests a lease grant.
	Heartbeat(replica string, lease bool, done func(HeartbeatResponse, error))
	// Send delivers a read-lease message (package everywhere) to a replica.
	Send(replica string, message []byte, done func(reply []byte, err error))
}

// HeartbeatResponse is a replica's reply to [Peers.Heartbeat].
type HeartbeatResponse struct {
	// Term is the replica's Raft term, read after the heartbeat arrived. A voter raises its term before it
	// votes, so if Term equals the leader's, the voter had not voted for a successor at that point.
	Term uint64
	// Clock is the replica's estimate of the cluster clock, in ms. Index is its last applied index.
	Clock int64
	Index uint64
	// Space is the free space on the replica's disk.
	Space status.Space
	// LeaseGrant is how long the replica promises not to vote for another leader. It is 0 if the leader asked for no
	// such promise, or the replica could not give one.
	LeaseGrant time.Duration
	// Capacity is the memory that the replica's node has for the group.
	Capacity Capacity
}

// Capacity is the memory that a node has for the data of one group, in the state machine's estimated bytes. The zero
// value means no limit.
type Capacity struct {
	Bytes   int64 // max_memory less the data of the node's other groups; it may be negative
	Reserve int64 // what commands that run on a full node may add to all groups together
	Groups  int64 // the number of data groups on the node, which compete for the room
}

// Observer records durations in seconds. A Prometheus histogram implements it.
type Observer interface{ Observe(seconds float64) }

// ObserveSince records the time since began, unless o is nil.
func ObserveSince(o Observer, began time.Time) {
	if o != nil {
		o.Observe(time.Since(began).Seconds())
	}
}
