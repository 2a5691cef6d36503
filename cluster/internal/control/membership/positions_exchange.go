package membership

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"phonond/cluster/internal/placement"
	"phonond/cluster/internal/tasks"
	"phonond/fsm/system"
	"phonond/redisproto/resp"
)

// exchangeTimeout is how long a starting node waits for its peers to send their records of its log positions. A
// late peer is queried again before any Raft message.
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
	m.meet(h)
}

// ExchangeAllPositions asks all other nodes concurrently for the last position that this node reported to them,
// and waits for their replies.
func (m *Membership) ExchangeAllPositions(g *Genesis) { m.greetPeers(&g.State) }

// greetPeers exchanges hellos with all other nodes concurrently.
func (m *Membership) greetPeers(s *system.State) {
	ctx, cancel := context.WithTimeout(m.Tasks.Ctx, exchangeTimeout)
	defer cancel()
	var wg sync.WaitGroup
	for _, addr := range m.peerAddrs(s) {
		wg.Go(func() { _, _ = m.Greet(ctx, addr) })
	}
	wg.Wait()
}

// peerAddrs returns the addresses of the other configured nodes and of the other members of s.
func (m *Membership) peerAddrs(s *system.State) []string {
	addrs := map[string]bool{}
	for _, r := range m.Config.Regions {
		for _, addr := range r.Hosts {
			addrs[addr] = true
		}
	}
	// Add the members' last known addresses, which may differ from the configured ones.
	for _, node := range s.Nodes {
		if addr, ok := m.Book.Addr(node.ID); ok {
			addrs[addr] = true
		}
	}
	delete(addrs, m.Self().ClusterAddr)
	return slices.Sorted(maps.Keys(addrs))
}

// ExchangePositions ensures that the given peer has sent its record of this node's log positions since this
// process started. Until then the two exchange no Raft messages, because this node may be running on an old
// copy of its data directory, without votes and entries that it has acknowledged.
func (m *Membership) ExchangePositions(ctx context.Context, node string) error {
	if m.Positions.hasMet(node) {
		return nil
	}
	addr, _ := m.Book.Addr(node)
	if _, err := m.Greet(ctx, addr); err != nil {
		return err
	}
	if !m.Positions.hasMet(node) {
		return fmt.Errorf("expected node %s at %s, but another node replied", node, addr)
	}
	return nil
}

// catchUp fetches the metadata from the sender of a position report if the sender's version is newer. This node
// may have been partitioned or down while groups were recovered.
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

const (
	// reportInterval is how often a node sends its Raft log positions to the other nodes, if they have changed.
	reportInterval = time.Second
	// saveInterval is how often a node saves the log positions reported by other nodes.
	saveInterval = 10 * time.Second
	// finalReportTimeout bounds the last position report of a stopping node.
	finalReportTimeout = 500 * time.Millisecond
)

// ReportPositions periodically sends this node's Raft log positions to the other nodes and saves theirs, until
// the node stops.
func (m *Membership) ReportPositions() {
	confirmed := map[string]nodePosition{}
	saved := time.Now()
	for m.Tasks.Pause(reportInterval, false) {
		m.report(m.Tasks.Ctx, confirmed)
		if time.Since(saved) < saveInterval || m.diskFull() {
			continue
		}
		saved = time.Now()
		m.savePositions()
	}
}

// ReportFinalPosition sends a stopping node's last Raft log positions to the other nodes.
func (m *Membership) ReportFinalPosition(ctx context.Context) {
	if ctx.Err() != nil {
		return // the node was killed
	}
	ctx, cancel := context.WithTimeout(ctx, finalReportTimeout)
	defer cancel()
	m.report(ctx, map[string]nodePosition{})
	m.savePositions()
}

func (m *Membership) savePositions() {
	if err := m.Positions.save(); err != nil {
		m.Log.Warn("failed to save the positions of the other nodes", "error", err)
	}
}

// report sends this node's position to every node that has not confirmed it yet. confirmed holds the last
// position that each node confirmed.
func (m *Membership) report(ctx context.Context, confirmed map[string]nodePosition) {
	now := nodePosition{}
	for name, g := range m.Groups.All() {
		if at, ok := g.Position(); ok {
			now[placement.ReplicaDir(name, g.Replica())] = at
		}
	}
	m.Positions.advanceLocal(now)
	state := m.State.Load()
	text, err := json.Marshal(positionReport{Identity: m.Self().Identity, Position: now, Version: state.Version()})
	if err != nil {
		panic(err) // this type always encodes
	}

	ctx, cancel := context.WithTimeout(ctx, reportInterval)
	defer cancel()
	behind := slices.DeleteFunc(state.NodeIDs(), func(id string) bool {
		return id == m.Self().ID || maps.Equal(confirmed[id], now)
	})
	errs := tasks.Map(behind, func(id string) error {
		_, err := m.Peers.Call(ctx, id, "position", text)
		return err
	})
	for i, id := range behind {
		if errs[i] == nil {
			confirmed[id] = now
		}
	}
}

// positionReport is the request of the "position" RPC.
type positionReport struct {
	Identity       string       `json:"seat"`
	Position       nodePosition `json:"reach"`
	system.Version              // version of the sender's cluster metadata
}
