package membership

import (
	"context"
	"slices"
	"time"

	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/tasks"
)

// heardTimeout is how long a node waits for a silent one. It leaves the caller time for the reply.
const heardTimeout = rpc.Timeout / 2

// LastHeard asks every other node about the given ones, and returns how long ago any of them last heard from each.
// Nodes that nobody remembers hearing from are missing.
func (m *Membership) LastHeard(silent []string) map[string]time.Duration {
	replies := rpc.CallAll(m.Peers, func(ctx context.Context, node string) (map[string]time.Duration, error) {
		if slices.Contains(silent, node) {
			return nil, nil
		}
		return rpc.CallJSON[map[string]time.Duration](ctx, m.Peers, node, "heard", silent)
	})
	ages := map[string]time.Duration{}
	for _, reply := range replies {
		for node, age := range reply {
			keepLatest(ages, node, age)
		}
	}
	return ages
}

// handleHeard handles the "heard" RPC. It calls the nodes, and also consults Raft, whose contacts cover the time
// between two calls.
func (m *Membership) handleHeard(nodes []string) (map[string]time.Duration, error) {
	state := m.State.Load()
	nodes = slices.DeleteFunc(state.NodeIDs(), func(id string) bool { return !slices.Contains(nodes, id) })
	ctx, cancel := context.WithTimeout(m.Tasks.Ctx, heardTimeout)
	defer cancel()
	answered := tasks.Map(nodes, func(node string) bool {
		_, err := m.Peers.Call(ctx, node, "features", nil)
		return err == nil
	})

	ages := map[string]time.Duration{}
	for i, node := range nodes {
		if answered[i] {
			ages[node] = 0
		}
	}

	for _, g := range m.Groups.All() {
		for _, p := range g.Peers() {
			if slices.Contains(nodes, p.Node) {
				keepLatest(ages, p.Node, p.Contact)
			}
		}
		if leader := g.Leader(); slices.Contains(nodes, leader) {
			keepLatest(ages, leader, g.LastContact())
		}
	}
	return ages, nil
}

// keepLatest records the age of a contact, unless it is negative, which means none, or a later one is known.
func keepLatest(ages map[string]time.Duration, node string, age time.Duration) {
	if known, ok := ages[node]; age >= 0 && (!ok || age < known) {
		ages[node] = age
	}
}
