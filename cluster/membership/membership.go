// Package membership is how the nodes of a cluster meet: how they make or join it, keep their seats, and leave it.
package membership

import (
	"cmp"
	"log/slog"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"phonond/cluster/clock"
	"phonond/cluster/config"
	"phonond/cluster/gossip"
	"phonond/cluster/group"
	"phonond/cluster/health"
	"phonond/cluster/metadata"
	"phonond/cluster/rpc"
	"phonond/cluster/tasks"
	"phonond/cluster/transport"
	"phonond/fsm/system"
)

// Membership is what a node does as one of its cluster.
type Membership struct {
	Config *config.Config
	// Level is the highest feature level at which a new cluster starts, 0 for all that this release has.
	Level int
	// Users are the users with which this node would begin a cluster.
	Users  map[string]string
	Log    *slog.Logger
	Fatal  func(error)          // called when the node cannot go on
	Uptime func() time.Duration // a clock that goes on while the machine sleeps

	Tasks     *tasks.Tasks
	Mux       *transport.Mux
	Book      *gossip.AddressBook
	Clocks    *clock.Clocks
	Positions *Positions
	State     *metadata.State
	Peers     *rpc.Peers
	Survey    *health.Survey

	Self     func() system.Node             // this node's description of itself
	Running  func() bool                    // whether this node has opened its groups
	Groups   func() map[string]*group.Group // its replicas, by the names of their groups
	Clock    func() clock.Report            // this node's clock
	DiskFull func() bool

	// Waits says why other nodes have not given this one a seat yet, and Refusals why nodes that the configuration lists
	// refuse this one, by their addresses.
	Waits    atomic.Pointer[[]string]
	Refusals atomic.Pointer[map[string]string]
	// Genesis is nil until the node has found its cluster.
	Genesis atomic.Pointer[Genesis]
}

// Answers has what this node answers other nodes.
func (m *Membership) Answers() map[string]rpc.Handler {
	return map[string]rpc.Handler{
		// the feature level that this node supports
		"features": func([]byte) ([]byte, error) { return strconv.AppendInt(nil, system.Features, 10), nil },
		// where the log of a replica ends
		"end": m.endOf,
		// stores the position that the other node reports
		"position": rpc.Action(func(s statement) error {
			m.Positions.note(s)
			m.catchUp(s)
			return nil
		}),
	}
}

// Learn stores the addresses that a node reports of itself.
func (m *Membership) Learn(s system.Node) {
	if s.ID != m.Self().ID {
		m.Book.Learn(Member(s))
	}
}

// Member returns what gossip says of a node.
func Member(s system.Node) gossip.Member {
	return gossip.Member{
		ID: s.ID, Region: s.Region, ClusterAddr: s.ClusterAddr, RESPAddr: s.RESPAddr, GossipAddr: s.GossipAddr,
		Version: s.Version, Incarnation: s.Incarnation,
	}
}

// Nodes returns the nodes of the cluster, sorted by region and id, with the last address that is known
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
			list[i].ClusterAddr, list[i].RESPAddr, list[i].GossipAddr = known.ClusterAddr, known.RESPAddr, known.GossipAddr
			list[i].Version, list[i].Incarnation = known.Version, known.Incarnation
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
