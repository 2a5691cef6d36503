package route

import (
	"context"
	"fmt"

	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/peer/rpc"
)

// A node can be partitioned from the cluster while its clients still reach it. It should then fail fast,
// because another node could serve them. An election is different: the voters respond, and a leader is expected
// soon.

// errPartitioned is returned for a request that was not sent because this node cannot reach a quorum.
var errPartitioned = fmt.Errorf("%w: partitioned from the group's quorum", rpc.ErrUnreachable)

// errNoLeader is returned for a request that was not sent because no leader is known.
var errNoLeader = fmt.Errorf("%w: no leader is known", rpc.ErrUnreachable)

// isPartitioned reports whether a quorum of the group has been unreachable for half the request timeout. It
// relies on [Router.probeVoters].
func (r *Router) isPartitioned(name string) bool {
	voters := r.cfg.Metadata.Voters(name)
	lost := 0
	for _, node := range voters {
		if node != r.peers.Self && r.peers.Peer(node).LostFor(r.cfg.Timeout/2) {
			lost++
		}
	}
	quorum := len(voters)/2 + 1
	return lost > 0 && len(voters)-lost < quorum
}

// busyCause returns why too many requests to a group are in flight: it is overloaded, or they all wait for a leader.
func (r *Router) busyCause(name string) error {
	g := r.cfg.Groups.All()[name]
	leaderless := g != nil && g.Leader() == ""
	if leaderless || r.isPartitioned(name) {
		return fmt.Errorf("%w: %w", groupapi.ErrBusy, errNoLeader)
	}
	return groupapi.ErrBusy
}

// worthAsking reports whether q should go to a node although its group seems partitioned. That impression may be wrong:
// it rests on the planned voters in the metadata, and during a membership change the actual voters differ, and may have
// a quorum. So a node that responds is still asked.
func (r *Router) worthAsking(node string, q *request) bool {
	if node == "" || q.wait.heldBack() {
		return false
	}
	peer := r.peers.Peer(node)
	peer.Probe()
	return peer.Alive()
}

// servesDespitePartition reports whether a group seems partitioned, and yet answers a linearizable read. A blocking
// call asks this first, because it cannot fail fast once it has reached a replica, such as a deposed leader.
func (r *Router) servesDespitePartition(ctx context.Context, name string) bool {
	seemsPartitioned := leaderUnknown(r.cfg.Groups.All()[name]) && r.isPartitioned(name)
	return seemsPartitioned && !r.RunOne(ctx, 0, name, "DBSIZE").IsError()
}

// probeVoters pings the voters of a group in the background.
func (r *Router) probeVoters(name string) {
	for _, node := range r.cfg.Metadata.Voters(name) {
		if node != r.peers.Self {
			r.peers.Peer(node).Probe()
		}
	}
}

// abandon gives up on the attempt. It returns [rpc.ErrUnreachable] if the request was never sent, and
// [groupapi.ErrUncertain] otherwise.
func (a *attempt) abandon() error {
	if a.frame != 0 && a.peer.Withdraw(a.frame) {
		return rpc.ErrUnreachable
	}
	return groupapi.ErrUncertain
}
