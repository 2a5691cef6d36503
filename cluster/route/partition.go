package route

import (
	"fmt"

	"phonond/cluster/group"
	"phonond/cluster/rpc"
)

// A node can be cut off from the others while its clients still reach it. Then it should say so soon, because another
// node could serve them. An election is no such case: the voters answer, and a leader is expected any moment.

// errPartitioned is returned for a request that was not sent, because this node does not reach a majority of the voters.
var errPartitioned = fmt.Errorf("%w: this node is cut off from most voters of the group", rpc.ErrUnreachable)

// errNoLeader is returned for a request that was not sent, because no leader is known.
var errNoLeader = fmt.Errorf("%w: no leader is known", rpc.ErrUnreachable)

// isPartitioned reports whether this node has not reached a majority of a group's voters for half of the time that a request may
// take. [Router.probeVoters] finds that out.
func (r *Router) isPartitioned(name string) bool {
	voters := r.cfg.Voters(name)
	lost := 0
	for _, node := range voters {
		if node != r.peers.Self && r.peers.Peer(node).LostFor(r.cfg.Timeout/2) {
			lost++
		}
	}
	return lost > 0 && len(voters)-lost < len(voters)/2+1
}

// probeVoters asks the voters of a group for a sign of life. It does not wait for them.
func (r *Router) probeVoters(name string) {
	for _, node := range r.cfg.Voters(name) {
		if node != r.peers.Self {
			r.peers.Peer(node).Probe()
		}
	}
}

// abandon ends the waiting for the answer of an attempt. It returns [rpc.ErrUnreachable] if the attempt never left this node.
func (a *attempt) abandon() error {
	if a.frame != 0 && a.peer.Withdraw(a.frame) {
		return rpc.ErrUnreachable
	}
	return group.ErrUncertain
}
