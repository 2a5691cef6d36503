package transport

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"phonond/cluster/internal/tasks"
)

// FailedLink describes a direct link from this node to a peer that does not work.
type FailedLink struct {
	Peer string `json:"peer"`
	// Via is the node that relays the connections to Peer, or "" if none can: the peer is down or partitioned.
	Via string `json:"via,omitempty"`
	// For is how long the link has been down.
	For time.Duration `json:"for"`
	// DropsLarge is set if small packets arrive and large ones do not, as with a wrong MTU.
	DropsLarge bool `json:"drops_large,omitempty"`
	// OneWay is set if no path leads to Peer, although the connections that Peer dials work.
	OneWay bool `json:"one_way,omitempty"`
}

// InboundWindow is how long a peer that can dial this node may be silent. It reads this node's clock twice in that time.
const InboundWindow = 10 * time.Second

// FailedLinks returns this node's failed links, sorted by peer. A relayed link stays in the list until it has
// worked for long enough to be used again.
func (m *Mux) FailedLinks() (failed []FailedLink) {
	for _, l := range m.allLinks() {
		if r := l.route.Load(); r.failed() {
			oneWay := r.down && r.oneWay && !r.dropsLarge && m.DialledBy(l.peer, InboundWindow)
			failed = append(failed, FailedLink{
				Peer:       l.peer,
				Via:        r.via,
				For:        time.Since(r.since),
				DropsLarge: r.dropsLarge,
				OneWay:     oneWay,
			})
		}
	}
	return failed
}

// Down reports whether the latest check has found a node's port open on no path, and the node has no connection to this
// one that is in use. No path leads to a node that is not a member.
func (m *Mux) Down(node string) bool {
	if l := m.link(node); l != nil {
		if r := l.route.Load(); !r.down || r.listening {
			l.requestCheck() // the node may have stopped since
			return false
		}
	}
	return !m.DialledBy(node, InboundWindow)
}

// DialledBy reports whether an open connection that a node has dialled, on any path, has made progress in the last d.
func (m *Mux) DialledBy(node string, d time.Duration) bool {
	return m.heardAt(node) > max(m.ticks.Load()-int64(d/tick), 0)
}

// heardAt returns the tick of the last progress on the connections accepted from a node, or 0.
func (m *Mux) heardAt(node string) (at int64) {
	m.eachAccepted(node, func(c *conn) { at = max(at, c.flow.heardAt.Load()) })
	return at
}

// eachAccepted calls f for each open connection from a node, except probes. f must not block.
func (m *Mux) eachAccepted(node string, f func(*conn)) {
	m.mu.Lock()
	listeners := slices.Collect(maps.Values(m.services))
	m.mu.Unlock()
	for _, l := range listeners {
		l.mu.Lock()
		for c := range l.conns {
			if c.peer.From == node && c.peer.Service != Probe {
				f(c)
			}
		}
		l.mu.Unlock()
	}
}

// SetMembers sets the cluster's members, as regions by node id. Only links to members are watched, and only members
// relay and are relayed.
func (m *Mux) SetMembers(regions map[string]string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	var links []*link
	for _, node := range slices.Sorted(maps.Keys(regions)) {
		if l := m.link(node); l != nil && l.region == regions[node] {
			links = append(links, l)
		} else if node != m.cfg.Self.Node {
			links = append(links, newLink(m, node, regions[node]))
		}
	}
	m.links.Store(&links)
}

// allLinks returns the links to all other members, sorted by peer. The caller must not change the slice.
func (m *Mux) allLinks() []*link { return *m.links.Load() }

// link returns the link to a node, or nil if that is no other member.
func (m *Mux) link(node string) *link {
	links := m.allLinks()
	i, ok := slices.BinarySearchFunc(links, node, func(l *link, node string) int {
		return cmp.Compare(l.peer, node)
	})
	if ok {
		return links[i]
	}
	return nil
}

// linkAt returns the link to the member with the given address, or nil.
func (m *Mux) linkAt(addr string) *link {
	for _, l := range m.allLinks() {
		if known, ok := m.resolve(l.peer); ok && known == addr {
			return l
		}
	}
	return nil
}

// watchLinks counts the ticks and starts the probes that are due, until the Mux is closed. It sends nothing while
// all connections get their answers.
func (m *Mux) watchLinks() {
	for range tasks.Ticks(m.ctx, tick) {
		m.ticks.Add(1)
		for _, l := range m.allLinks() {
			l.onTick()
		}
	}
}
