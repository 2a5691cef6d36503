package membership

import (
	"cmp"
	"log/slog"
	"net"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/internal/control/clocksync"
	"phonond/cluster/internal/control/health"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/storage"
	"phonond/cluster/internal/late"
	"phonond/cluster/internal/peer/gossip"
	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/peer/transport"
	"phonond/cluster/internal/tasks"
	"phonond/cluster/status"
	"phonond/fsm/system"
	"phonond/redisproto/feature"
)

// Membership is one node's side of the membership protocol.
type Membership struct {
	Config *config.Config
	// Level caps the feature level of a new cluster, for tests; 0 means this release's highest.
	Level int
	// Users are the initial ACL users if this node bootstraps a cluster.
	Users  *late.Value[map[string]string]
	Log    *slog.Logger
	Fatal  func(error)          // called on an unrecoverable error
	Uptime func() time.Duration // a monotonic clock that keeps running during suspend

	Tasks     *tasks.Tasks
	Mux       *late.Value[*transport.Mux]
	Book      *gossip.AddressBook
	Clocks    *clocksync.Clocks
	Positions *Positions
	State     *metadata.State
	Peers     *rpc.Peers
	Survey    *health.Survey

	Record *atomic.Pointer[system.Node] // this node's record; joining may raise its incarnation
	Groups group.Local
	Clock  *clocksync.Reader
	Disk   *storage.SpaceMonitor

	// Waits holds the reasons why the cluster has not admitted this node yet. Rejections holds, by address, the
	// reasons why configured nodes reject it.
	Waits      atomic.Pointer[[]string]
	Rejections atomic.Pointer[map[string]string]
	// Genesis is the cluster's bootstrap record, or nil until the node has joined.
	Genesis atomic.Pointer[Genesis]

	proceeds atomic.Bool // see [Membership.AwaitsRegion]
}

// Self returns this node's current record.
func (m *Membership) Self() system.Node { return *m.Record.Load() }

func (m *Membership) diskFull() bool { return m.Disk.Space().Level == status.SpaceFull }

// Handlers returns the RPC handlers of this package by method name.
func (m *Membership) Handlers() map[string]rpc.Handler {
	return map[string]rpc.Handler{
		// returns the highest feature level that this node supports
		"features": func([]byte) ([]byte, error) { return strconv.AppendInt(nil, feature.Highest, 10), nil },
		// returns the last log position of a local replica
		"end": m.handleLogEnd,
		// returns how long ago this node last heard from each of the given nodes
		"heard": rpc.JSON(m.handleHeard),
		// records the log positions and votes that the calling node reports
		"position": rpc.Action(func(s positionReport) error {
			m.Positions.record(s)
			m.catchUp(s)
			return nil
		}),
	}
}

// Learn records a node's addresses in the address book.
func (m *Membership) Learn(s system.Node) {
	if s.ID != m.Self().ID {
		m.Book.Learn(GossipMember(s))
	}
}

// GossipMember converts a node record for package gossip.
func GossipMember(s system.Node) gossip.Member {
	return gossip.Member{
		ID:          s.ID,
		Region:      s.Region,
		ClusterAddr: s.ClusterAddr,
		RESPAddr:    s.RESPAddr,
		GossipAddr:  s.GossipAddr,
		Version:     s.Version,
		Incarnation: s.Incarnation,
	}
}

// Nodes returns the nodes of the cluster, sorted by region and id, with the last known address
// of each.
func (m *Membership) Nodes() []system.Node {
	state := m.State.Load()
	list := slices.Clone(state.Nodes)
	heard := map[string]int{}
	for i, node := range list {
		heard[node.ID] = i
	}
	for _, known := range m.Book.All() {
		if i, ok := heard[known.ID]; ok && known.Incarnation >= list[i].Incarnation {
			list[i].ClusterAddr = known.ClusterAddr
			list[i].RESPAddr = known.RESPAddr
			list[i].GossipAddr = known.GossipAddr
			list[i].Version = known.Version
			list[i].Incarnation = known.Incarnation
		}
	}
	if i, ok := heard[m.Self().ID]; ok {
		list[i] = m.Self()
	}

	order := map[string]int{}
	for i, r := range m.Config.Regions.Names() {
		order[r] = i
	}
	slices.SortFunc(list, func(a, b system.Node) int {
		if a.Region != b.Region {
			return order[a.Region] - order[b.Region]
		}
		return cmp.Compare(a.ID, b.ID)
	})
	return list
}

// HTTPAddrs returns the HTTP address of each member. Nodes do not announce it, so it assumes this node's port.
func (m *Membership) HTTPAddrs() (addrs []string) {
	if !m.Groups.Running() {
		return nil
	}
	_, port, _ := net.SplitHostPort(m.Config.HTTP.Listen) // the settings are validated
	for _, id := range m.State.Load().NodeIDs() {
		addr, _ := m.Book.Addr(id)
		if id == m.Self().ID {
			addr = m.Self().ClusterAddr
		}
		if host, _, err := net.SplitHostPort(addr); err == nil {
			addrs = append(addrs, net.JoinHostPort(host, port))
		}
	}
	return addrs
}
