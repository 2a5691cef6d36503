package membership

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"phonond/redisproto/resp"
)

// meetTime is how long a starting node waits for the answers of the other nodes. A node that does
// not answer in that time is asked again before the two exchange messages of Raft.
const meetTime = time.Second

// heard stores what another node reported in its hello. The process ends if that shows that this data
// directory is an old copy.
func (m *Membership) heard(h hello) {
	if h.Replaced && !m.removed(cmp.Or(h.Latest, m.State.Load())) {
		m.Fatal(fmt.Errorf("%w: %s", ErrReplaced, h.Refused))
	}
	if s := m.State.Load(); s != nil && h.Latest != nil && h.Cluster == s.ID {
		m.State.Follow(resp.Str(h.Latest.Encode()))
	}
	if err := m.Positions.hear(h.Node.ID, h.Positions); err != nil {
		m.Fatal(err)
	}
}

// MeetAll asks all other nodes at once for the last position that this node reported to them, and waits
// for the answers.
func (m *Membership) MeetAll(g *Genesis) {
	ctx, cancel := context.WithTimeout(m.Tasks.Ctx, meetTime)
	defer cancel()
	addrs := map[string]bool{}
	for _, r := range m.Config.Regions {
		for _, addr := range r.Hosts {
			addrs[addr] = true
		}
	}
	for _, node := range g.State.Nodes { // whose addresses may have changed
		if addr, ok := m.Book.Addr(node.ID); ok {
			addrs[addr] = true
		}
	}
	delete(addrs, m.Self().ClusterAddr)
	var asking sync.WaitGroup
	for addr := range addrs {
		asking.Go(func() { _, _ = m.Greet(ctx, addr) })
	}
	asking.Wait()
}

// Acquaint makes sure that the other node has reported, since this process started, which position it
// knows of this node. Until then the two exchange no messages of Raft: with an old copy of its data
// directory, this node would have forgotten votes and acknowledged entries.
func (m *Membership) Acquaint(ctx context.Context, node string) error {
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

// catchUp asks another node for the state of the system group if that has a later one. This node may have been cut off, or
// down, while groups were recovered.
func (m *Membership) catchUp(with statement) {
	s := m.State.Load()
	if !with.After(s.Version()) {
		return
	}
	for _, node := range s.Nodes {
		if addr, ok := m.Book.Addr(node.ID); ok && node.Identity == with.Seat {
			m.Tasks.Go(func() { m.Greet(m.Tasks.Ctx, addr) })
		}
	}
}
