package route

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"phonond/cluster/group"
	"phonond/cluster/placement"
	"phonond/cluster/rpc"
	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// request is calls that one group executes together, in their order.
type request struct {
	group         string
	calls         []command.Call
	at            []int // the places of their replies in a pipeline
	full          bool  // no further call may join
	readOnly      bool
	kind          fsm.RequestKind
	watched       []command.KeyVersion
	pinnedAddress string // if not "", the request is void unless this is still the [Router.address] of the group
	wait          *wait  // of a blocking call, else nil

	ids          *requestIDs // the source of the request id; nil for reads
	decoded      fsm.Request // what is sent; zero for reads
	body         []byte      // the same, encoded; nil for reads
	maybeApplied bool        // an attempt may have been applied

	replies []resp.Value // to the first calls
	err     error        // why the others have none: an [Error] or [fsm.WrongGroup], or nil if their replies had no room
}

// Run executes calls of one group in order, as one request, and returns their replies. Calls that
// only read see everything that was acknowledged before.
func (r *Router) Run(ctx context.Context, groupName string, calls []command.Call) ([]resp.Value, error) {
	ctx, cancel := context.WithTimeout(ctx, r.cfg.Timeout)
	defer cancel()
	return r.runOnce(ctx, &request{group: groupName, calls: calls, readOnly: readOnly(calls)})
}

// runOnce delivers a request that has to get all its replies.
func (r *Router) runOnce(ctx context.Context, q *request) ([]resp.Value, error) {
	r.deliver(ctx, q)
	switch {
	case q.err != nil:
		return nil, q.err
	case len(q.replies) < len(q.calls):
		return nil, &Error{Group: q.group, Cause: rpc.ErrTooLarge}
	}
	return q.replies, nil
}

// RunOne executes one call in a group. The reply is an error if the group has not answered.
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

// attempt is a request that was sent to one replica.
type attempt struct {
	reply      chan rpc.Reply
	node       string          // the replica's node, "" if none is known
	changed    <-chan struct{} // closed when the group's leader may have changed
	began      time.Time
	generation uint64 // of the group, as far as this node knew
	peer       *rpc.Peer
	frame      uint64      // the id of the frame sent to peer, or 0
	wait       *group.Wait // set for a blocking call
}

// The pauses between attempts grow from the first to the longest. A node with a replica tries again
// as soon as there is a leader; any other node has only the pauses.
const (
	minBackoff = 5 * time.Millisecond
	maxBackoff = 100 * time.Millisecond
)

// deliver sends a request until its outcome is known or ctx ends, each time with the same id. So the group executes it once,
// whatever the number of attempts.
func (r *Router) deliver(ctx context.Context, q *request) {
	if ctx.Err() != nil { // nobody would wait for the outcome of an attempt
		q.err = &Error{Group: q.group, Cause: group.ErrNotLeader}
		return
	}
	if !q.readOnly && q.ids == nil { // a blocking call already has its id
		if q.err = r.assignID(ctx, q); q.err != nil {
			return
		}
		defer q.ids.finish(q.decoded.Seq)
	}
	backoff := minBackoff
	registered := false // just before
	for {
		a := r.try(q)
		var err error
		q.replies, err = r.await(ctx, q, a)
		is := completed
		if err != nil {
			is = classify(err)
		}
		if is == completed {
			if q.err = err; q.wait != nil {
				r.waitIDs.finish(q.group, q.wait, err == nil && !q.replies[0].IsError())
			}
			return
		}
		q.recordFailure(is)
		if leaderUnknown(r.peers.Groups()[q.group]) && is != permanent {
			r.probeVoters(q.group)
		}
		if ctx.Err() != nil || is == permanent || is == conflict || is == partitioned && !q.maybeApplied {
			q.err = q.failure(ctx, err)
			return
		}
		if is == unregistered && !registered {
			registered = true
			r.registerProposer(ctx, cmp.Or(q.ids, r.requestIDs(q.group, r.proposer)), q.group, a.began)
		} else {
			registered = false
			t := time.NewTimer(backoff/2 + rand.N(backoff/2))
			select {
			case <-ctx.Done():
			case <-t.C:
			case <-a.changed:
			}
			t.Stop()
			backoff = min(backoff*2, maxBackoff)
		}
		if ctx.Err() != nil { // nobody would wait for the outcome of another attempt
			q.err = q.failure(ctx, err)
			return
		}
		if q.wait != nil {
			q.wait.Ended = q.wait.client.Err() != nil
		}
	}
}

// assignID gives a request its id and encodes it.
func (r *Router) assignID(ctx context.Context, q *request) error {
	proposer := r.proposer
	if r.cfg.MayWait != nil && q.group != placement.System && slices.ContainsFunc(q.calls, r.cfg.MayWait) {
		proposer = r.slowProposer
	}
	ids := r.requestIDs(q.group, proposer)
	seq, err := ids.begin(ctx)
	if err != nil {
		return &Error{Group: q.group, Cause: group.ErrBusy}
	}
	q.ids = ids
	q.decoded = fsm.Request{Kind: cmp.Or(q.kind, fsm.Run), ProposerID: proposer, Seq: seq, Acked: ids.ack(), Reads: q.watched, Calls: q.calls}
	q.body = q.decoded.Append(make([]byte, 0, 64*len(q.calls)+32))
	return nil
}

// recordFailure records after a failed attempt whether the request may have been applied.
func (q *request) recordFailure(is outcome) {
	// A blocking call that reached a replica may be queued there, whatever this attempt returned.
	q.maybeApplied = q.maybeApplied || is == unknown && !q.readOnly || q.wait != nil && is != unsent && is != partitioned
	if is == conflict && (len(q.watched) > 0 || q.pinnedAddress != "") {
		q.maybeApplied = false // if an earlier attempt had been applied, this one would have got its replies
	}
}

// failure returns the error of a request that gets no replies.
func (q *request) failure(ctx context.Context, err error) *Error {
	// A leader that rejects a blocking call has checked that no earlier attempt was served.
	maybe := q.maybeApplied && (q.wait == nil || ctx.Err() != nil)
	return &Error{Group: q.group, Maybe: maybe, Request: q.decoded.Seq, Cause: err}
}

// await waits for the replies of one attempt. An error says why another attempt is needed. When
// the client of a blocking call waits no longer, outcome notifies the replica and returns its answer.
func (r *Router) await(ctx context.Context, q *request, a *attempt) ([]resp.Value, error) {
	ended, changed := q.wait.stopped(), a.changed
	for {
		select {
		case got := <-a.reply:
			return r.handleReply(q, a, got)
		case <-ended:
			ended = nil
			r.endWait(q, a)
		case <-changed:
			// The node of the attempt may hang, and the group have a new leader. The replica of
			// this node always answers.
			g := r.peers.Groups()[q.group]
			if g == nil { // the replica was removed from this node
				return nil, group.ErrUncertain
			}
			changed = g.LeaderChanged()
			if leader := g.Leader(); leader != "" && leader != a.node && a.node != r.peers.Self {
				return nil, a.abandon()
			}
		case <-ctx.Done():
			select {
			case got := <-a.reply: // at the last moment
				return r.handleReply(q, a, got)
			default:
				return nil, a.abandon()
			}
		}
	}
}

// handleReply returns the replies of an answer, or its error.
func (r *Router) handleReply(q *request, a *attempt, got rpc.Reply) ([]resp.Value, error) {
	if r.cfg.Generation(q.group) != a.generation {
		// The group was recovered meanwhile. A link that was cut may have taken the request to a leader of its earlier life, which
		// did not know that yet. What that has acknowledged is lost.
		return nil, group.ErrUncertain
	}
	if a.node != r.peers.Self {
		r.noteLeader(q, a, got)
	}
	switch got.Resolve(q.calls); {
	case got.Err != nil:
		return nil, got.Err
	case len(got.Replies) != len(q.calls):
		return nil, group.ErrUncertain // not an answer to this
	}
	return fsm.CompletedReplies(got.Replies, got.Scripted)
}

// noteLeader notes which node leads the group, as far as an answer shows it.
func (r *Router) noteLeader(q *request, a *attempt, got rpc.Reply) {
	if !leaderUnknown(r.peers.Groups()[q.group]) {
		return // the replica of this node knows the leader
	}
	leader := got.Leader
	if got.Err == nil || errors.Is(got.Err, group.ErrUnknownProposer) || errors.Is(got.Err, group.ErrConflict) || errors.Is(got.Err, group.ErrCancelled) {
		leader = a.node // only a leader answers so
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.leaders[q.group] = leader
}

// try sends the request to the node that is thought to lead the group.
func (r *Router) try(q *request) *attempt {
	a := &attempt{reply: make(chan rpc.Reply, 1), began: time.Now(), generation: r.cfg.Generation(q.group)}
	if q.pinnedAddress != "" && q.pinnedAddress != r.address(q.group) {
		q.markStale()
	}
	req := group.Request{Request: q.decoded, Encoded: q.body, Retry: q.maybeApplied}
	req.Calls = q.calls
	if q.wait != nil {
		a.wait = new(q.wait.Wait)
		req.Wait = a.wait
	}
	g := r.peers.Groups()[q.group]
	if g != nil {
		a.changed = g.LeaderChanged()
		if g.IsLeader() {
			a.node = r.peers.Self
			g.Submit(req, a.finish)
			return a
		}
	}
	a.node = r.target(q.group, g)
	searching := leaderUnknown(g) // any replica may be asked who leads
	switch {
	case searching && r.isPartitioned(q.group):
		a.finish(group.Result{Err: errPartitioned})
	case a.node == "":
		a.finish(group.Result{Err: errNoLeader})
	case g != nil && searching && !q.readOnly && !q.maybeApplied && !r.peers.Peer(a.node).Alive():
		// The local replica has lost its leader, so this node may be partitioned. A write sent over a connection
		// that is silently dead would have an unknown outcome.
		a.finish(group.Result{Err: rpc.ErrUnreachable})
	default:
		a.peer = r.peers.Peer(a.node)
		a.frame = a.peer.Forward(r.address(q.group), &req, func(got rpc.Reply) { a.reply <- got })
	}
	return a
}

func (a *attempt) finish(res group.Result) { a.reply <- rpc.Reply{Result: res} }

// markStale makes a request fail that was made for an earlier life of its group: what it relies on may be lost. If an earlier attempt
// was applied, and is not lost, the client still gets its replies.
func (q *request) markStale() {
	var read command.KeyVersion // of any key that the group has
	if len(q.watched) > 0 {
		read = q.watched[0]
	} else if keys, _ := q.calls[0].Spec.Keys(nil, q.calls[0].Args); len(keys) > 0 {
		read = command.KeyVersion{DB: q.calls[0].DB, Key: keys[0]}
	}
	read.Version = fsm.Outdated
	q.decoded.Reads = []command.KeyVersion{read}
	q.body = q.decoded.Append(nil)
}

// address returns the [rpc.GroupAddress] of a group.
func (r *Router) address(name string) string { return rpc.GroupAddress(name, r.cfg.Generation(name)) }

// target returns the node to send requests to for a group that this node does not lead, "" for none.
func (r *Router) target(name string, g *group.Group) string {
	var leader string
	if !leaderUnknown(g) {
		leader = g.Leader()
	} else {
		r.mu.Lock()
		leader = r.leaders[name]
		r.mu.Unlock()
	}
	if leader == "" {
		// Any replica will do: a follower answers with the name of the leader.
		if replicas := r.cfg.Replicas(name); len(replicas) > 0 {
			leader = replicas[r.nextReplica.Add(1)%uint64(len(replicas))]
		}
	}
	if leader == r.peers.Self {
		return "" // this node is elected, but does not serve yet; LeaderChanged reports when it does
	}
	return leader
}

// leaderUnknown reports whether this node's replica does not know who leads the group: there is none, the group
// has not taken it in yet, or has removed it. The last two may last for as long as an operator has paused
// such changes.
func leaderUnknown(g *group.Group) bool { return g == nil || g.Leader() == "" }
