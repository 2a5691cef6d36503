package route

import (
	"context"
	"errors"
	"time"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/peer/rpc"
	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/replybudget"
	"phonond/redisproto/resp"
)

// attempt is one transmission of a request to one replica.
type attempt struct {
	reply      chan rpc.Reply
	node       string          // the replica's node; "" if no leader is known
	changed    <-chan struct{} // closed when the group's leader may have changed
	began      time.Time
	generation uint64 // the number of the group's last disaster recovery when the attempt started
	peer       *rpc.Peer
	frame      uint64         // the id of the frame sent to peer, or 0
	wait       *groupapi.Wait // set for a blocking call
}

// try sends q to the presumed leader of its group.
func (r *Router) try(q *request) *attempt {
	a := &attempt{reply: make(chan rpc.Reply, 1), began: time.Now(), generation: r.cfg.Metadata.Generation(q.group)}
	if q.pinnedAddress != "" && q.pinnedAddress != r.address(q.group) {
		q.markStale()
	}
	a.wait = q.wait.forAttempt()
	req := groupapi.Request{Request: q.decoded, Encoded: q.body, Retry: q.maybeApplied, Wait: a.wait}
	req.Calls = q.calls

	g := r.cfg.Groups.All()[q.group]
	if g != nil {
		a.changed = g.LeaderChanged()
		if g.IsLeader() {
			a.node = r.peers.Self
			g.Submit(req, a.finish)
			return a
		}
	}

	// This node does not lead the group, so forward the request. The first three cases fail the attempt without sending
	// anything, which makes it certain that this attempt is not applied.
	a.node = r.target(q.group, g)
	searching := leaderUnknown(g) // any replica can supply a leader hint
	unappliedWrite := !q.readOnly && !q.maybeApplied
	switch {
	case searching && r.isPartitioned(q.group) && !r.worthAsking(a.node, q):
		a.finish(groupapi.Result{Err: errPartitioned})
	case a.node == "":
		a.finish(groupapi.Result{Err: errNoLeader})
	case g != nil && searching && unappliedWrite && !r.peers.Peer(a.node).Alive():
		// The local replica has lost its leader, so this node may be partitioned. A write sent over a connection
		// that is silently dead would have an unknown outcome.
		a.finish(groupapi.Result{Err: rpc.ErrUnreachable})
	default:
		if a.wait != nil {
			a.wait.Term = r.knownTerm(q.group, g)
		}
		a.peer = r.peers.Peer(a.node)
		req.Claim = r.forwardedClaim(q)
		a.frame = a.peer.Forward(r.address(q.group), &req, func(got rpc.Reply) { a.reply <- got })
	}
	return a
}

func (a *attempt) finish(res groupapi.Result) { a.reply <- rpc.Reply{Result: res} }

// await waits for the result of one attempt. If the client of a blocking call stops waiting, await notifies the
// leader and still waits for its reply.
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
			// A remote node may hang while the group elects a new leader. The local replica always replies, so
			// only remote attempts are abandoned.
			g := r.cfg.Groups.All()[q.group]
			if g == nil { // the local replica was removed
				return nil, groupapi.ErrUncertain
			}
			changed = g.LeaderChanged()
			if leader := g.Leader(); leader != "" && leader != a.node && a.node != r.peers.Self {
				return nil, a.abandon()
			}
		case <-ctx.Done():
			select {
			case got := <-a.reply: // prefer a reply that has just arrived
				return r.handleReply(q, a, got)
			default:
				return nil, a.abandon()
			}
		}
	}
}

// handleReply validates the reply to an attempt and returns its values or its error.
func (r *Router) handleReply(q *request, a *attempt, got rpc.Reply) ([]resp.Value, error) {
	if r.cfg.Metadata.Generation(q.group) != a.generation {
		// The group was recovered during the attempt. The reply may come from a leader that predates the
		// recovery and has not learned of it; the writes that it acknowledges are lost.
		return nil, groupapi.ErrUncertain
	}
	if a.node != r.peers.Self {
		r.noteLeader(q, a, got)
		r.noteTerm(q.group, got.Term)
	}
	got.Resolve(q.calls, q.claim)
	switch {
	case got.Err != nil:
		return nil, got.Err
	case len(got.Replies) != len(q.calls):
		return nil, groupapi.ErrUncertain // malformed reply
	}
	return fsm.CompletedReplies(got.Replies, got.Scripted)
}

// noteLeader updates the cached leader of the group from a reply.
func (r *Router) noteLeader(q *request, a *attempt, got rpc.Reply) {
	if !leaderUnknown(r.cfg.Groups.All()[q.group]) {
		return // no cache is needed: the local replica knows the leader
	}
	leader := got.Leader
	if onlyFromLeader(got.Err) {
		leader = a.node
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.leaders[q.group] = leader
}

// onlyFromLeader reports whether only a leader replies with err, which is nil for a success.
func onlyFromLeader(err error) bool {
	return err == nil ||
		errors.Is(err, replybudget.ErrNoRoom) ||
		errors.Is(err, groupapi.ErrUnknownProposer) ||
		errors.Is(err, groupapi.ErrConflict) ||
		errors.Is(err, groupapi.ErrCancelled)
}

// markStale makes a request that predates a recovery of its group fail with a conflict, because the state that
// it relies on may be lost. If an earlier attempt was applied and survived, the client still gets its replies.
func (q *request) markStale() {
	var read command.KeyVersion // the key to report as changed, to force a conflict; any key of the group will do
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
func (r *Router) address(name string) string {
	return rpc.GroupAddress(name, r.cfg.Metadata.Generation(name))
}

// target returns the node to forward to for a group that this node does not lead, or "" if there is none.
func (r *Router) target(name string, g *group.Group) string {
	var leader string
	if !leaderUnknown(g) {
		leader = g.Leader()
	} else {
		r.mu.Lock()
		leader = r.leaders[name]
		r.mu.Unlock()
		if leader == "" || r.peers.Silent(leader) { // a hint can be old, and the group may have elected another
			leader = r.anyReplica(name)
		}
	}
	if leader == r.peers.Self {
		return "" // this node is elected but not serving yet; LeaderChanged signals when it is
	}
	return leader
}

// anyReplica returns the node of a group's next replica, or "". A follower replies with a leader hint. It avoids the nodes
// that are known to be silent, unless all are.
func (r *Router) anyReplica(name string) (node string) {
	replicas := r.cfg.Metadata.LeaderCandidates(name)
	for range replicas {
		if node = replicas[r.nextReplica.Add(1)%uint64(len(replicas))]; !r.peers.Silent(node) {
			break
		}
	}
	return node
}

// leaderUnknown reports whether there is no local replica or it knows no leader. A replica that has not been
// added to the group yet, or has been removed, stays in that state for as long as an operator pauses membership
// changes.
func leaderUnknown(g *group.Group) bool { return g == nil || g.Leader() == "" }
