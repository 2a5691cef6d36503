package membership

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"phonond/redisproto/resp"
)

// exchangeTimeout is how long a starting node waits for the others' positions. A node that misses it is queried
// again before the two exchange Raft messages.
const exchangeTimeout = time.Second

// onHello processes another node's hello. It exits the process if the hello shows that this data directory is
// stale.
func (m *Membership) onHello(h hello) {
	if h.Replaced && !m.removed(cmp.Or(h.Latest, m.State.Load())) {
		m.Fatal(fmt.Errorf("%w: %s", ErrReplaced, h.Rejected))
	}
	if s := m.State.Load(); s != nil && h.Latest != nil && h.Cluster == s.ID {
		m.State.Follow(resp.Str(h.Latest.Encode()))
	}
	if err := m.Positions.merge(h.Node.ID, h.Positions); err != nil {
		m.Fatal(err)
	}
}

// ExchangeAllPositions asks all other nodes concurrently for the last position that this node reported to them,
// and waits for their replies.
func (m *Membership) ExchangeAllPositions(g *Genesis) {
	ctx, cancel := context.WithTimeout(m.Tasks.Ctx, exchangeTimeout)
	defer cancel()
	addrs := map[string]bool{}
	for _, r := range m.Config.Regions {
		for _, addr := range r.Hosts {
			addrs[addr] = true
		}
	}
	for _, node := range g.State.Nodes { // their addresses may differ from the configuration
		if addr, ok := m.Book.Addr(node.ID); ok {
			addrs[addr] = true
		}
	}
	delete(addrs, m.Self().ClusterAddr)
	var wg sync.WaitGroup
	for addr := range addrs {
		wg.Go(func() { _, _ = m.Greet(ctx, addr) })
	}
	wg.Wait()
}

// ExchangePositions ensures that, since this process started, node has sent the last position it has on record
// for this node. Until then the two exchange no Raft messages: on a stale copy of its data directory, this node
// would have forgotten votes and acknowledged entries.
func (m *Membership) ExchangePositions(ctx context.Context, node string) error {
	if m.Positions.hasMet(node) {
		return nil
	}
	addr, _ := m.Book.Addr(node)
	if _, err := m.Greet(ctx, addr); err != nil {
		return err
	}
	if !m.Positions.hasMet(node) {
		return fmt.Errorf("node %s is not at %s", node, addr)
	}
	return nil
}

// catchUp fetches the metadata from the reporting node if that has a newer version. This node may have been
// partitioned or down while groups were recovered.
func (m *Membership) catchUp(with positionReport) {
	s := m.State.Load()
	if !with.After(s.Version()) {
		return
	}
	for _, node := range s.Nodes {
		if addr, ok := m.Book.Addr(node.ID); ok && node.Identity == with.Identity {
			m.Tasks.Go(func() { m.Greet(m.Tasks.Ctx, addr) })
		}
	}
}
