// Package cluster is a node: one process of a phonond cluster. A [Node] opens its storage, finds or
// makes its cluster, and opens its groups, the router to other nodes and the port for clients; it
// closes them in reverse order. It has no global state, so a test can run ten nodes in one process.
package cluster

import (
	"cmp"
	"context"
	"crypto/tls"
	"log/slog"
	"net/netip"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"phonond/cluster/admin"
	"phonond/cluster/admin/backup"
	"phonond/cluster/clock"
	"phonond/cluster/config"
	"phonond/cluster/console"
	"phonond/cluster/console/httpserver"
	"phonond/cluster/gossip"
	"phonond/cluster/group"
	"phonond/cluster/health"
	"phonond/cluster/localread"
	"phonond/cluster/membership"
	"phonond/cluster/metadata"
	"phonond/cluster/metrics"
	"phonond/cluster/mirror"
	"phonond/cluster/pubsub"
	"phonond/cluster/rebalance"
	"phonond/cluster/replica"
	"phonond/cluster/route"
	"phonond/cluster/rpc"
	"phonond/cluster/scripting"
	"phonond/cluster/storage"
	"phonond/cluster/tasks"
	"phonond/cluster/transport"
	"phonond/fsm"
	"phonond/fsm/system"
	"phonond/redisproto"
)

// Config is what a node is made from.
type Config struct {
	Config  *config.Config // the settings; not changed
	Version string         // of the program
	Log     *slog.Logger
	// LogLevel is the lowest level of the messages that Log writes. CONFIG SET changes it. Default: one that has no effect.
	LogLevel *slog.LevelVar
	// Fatal is called when the node cannot go on; see [group.Config]. It should end the process.
	Fatal func(error)
	// CheckConfig reads the configuration again, and returns an error if the node would not start with it. It may be nil.
	CheckConfig func() error

	// ClusterTLS and ClientTLS protect the two ports. Nil means plain.
	ClusterTLS *tls.Config
	ClientTLS  *tls.Config
	GossipKeys [][]byte

	// Network opens the listeners and connections. Default: TCP.
	Network transport.Network
	// Gossip replaces the sockets of gossip, and Lookup the resolver, in tests.
	Gossip memberlist.Transport
	Lookup func(ctx context.Context, host string) ([]netip.Addr, error)
	// Wall is the wall clock. Default: [time.Now].
	Wall func() time.Time
	// Storage opens the storage of a group. Default: files below the data directory.
	Storage func(group string) (*storage.Storage, error)
	// Limits changes the limits of a group after they were set from Config, in tests.
	Limits func(*group.Limits)
	// Space returns the free and the total bytes of the disk. Default: those of the data directory's
	// file system. With Storage, the default is a disk that always has room.
	Space func() (free, total uint64, err error)
	// Memory returns the bytes of live heap, in tests. If it is nil or returns 0, the process is measured.
	Memory func() int64
	// Uptime is a clock that goes on while the machine sleeps. It is replaced in tests.
	Uptime func() time.Duration
	// Settle is how long a voter of the home region must have been healthy before it gets the
	// leadership back. Default: 30 s.
	Settle time.Duration
	// Level is the highest feature level at which a new cluster starts. Tests that play an upgrade set a lower one.
	// Default: [system.Features].
	Level int
}

// Node is one process of the cluster.
type Node struct {
	cfg      Config
	log      *slog.Logger
	lock     *os.File // held while the node uses its data directory
	disk     *storage.SpaceMonitor
	memory   health.Memory
	replicas *replica.Manager
	self     system.Node // use [Node.me] for the whole of it
	// incarnation replaces that of self if the cluster has given the seat of a lost data directory to
	// this node, else it is 0.
	incarnation atomic.Uint64
	started     time.Time

	clock *clock.Monitor

	book    *gossip.AddressBook
	mux     *transport.Mux
	gossip  *gossip.Gossip
	resp    *redisproto.Server
	inside  *transport.PipeListener // for connections from within the process
	web     *httpserver.Server      // nil without http.listen
	console *console.Console

	metrics   *metrics.Metrics
	hour      *metrics.Sampler
	audit     metrics.Audit
	certified atomic.Pointer[health.TLSConfigs]

	membership *membership.Membership
	state      metadata.State
	peers      *rpc.Peers
	survey     health.Survey
	lead       *rebalance.Lead
	table      atomic.Pointer[route.Table]
	router     atomic.Pointer[route.Router] // nil until the node has found its cluster and opened its groups
	fencing    metrics.FencingRejects
	near       *localread.Reads
	ports      atomic.Bool    // set when mux and gossip are open
	target     *mirror.Target // this region's Redis; nil without a mirror
	broker     *pubsub.Broker
	scripts    scripting.Scripts
	libraries  scripting.Commands
	settings   admin.SharedSettings
	operate    admin.Commands
	moves      rebalance.Moves
	backup     backup.Commands
	inform     admin.InfoCommands
	// restoring is set while a backup is restored: commands on data are rejected.
	restoring *backup.Gate
	probes    health.Probes

	following sync.Mutex // held while a new state of the system group is applied

	ctx    context.Context // ends when the node stops
	cancel context.CancelFunc
	tasks  tasks.Tasks
	// starting runs until the node has started or failed. A stop waits for it, because until then more
	// may be opened.
	starting sync.WaitGroup
	failed   chan error // has the reason if the start failed
}

// The commands that the log of a group may contain: dataCommands in regions' groups, systemCommands in
// the system group.
var (
	dataCommands   = fsm.DataCommands()
	systemCommands = system.Commands()
)

// me returns the description of this node.
func (n *Node) me() system.Node {
	self := n.self
	self.Incarnation = cmp.Or(n.incarnation.Load(), self.Incarnation)
	return self
}

// ID returns the node's id.
func (n *Node) ID() string { return n.self.ID }

// RESPAddr returns the address for clients.
func (n *Node) RESPAddr() string { return n.self.RESPAddr }

// Clients returns how many clients are connected.
func (n *Node) Clients() int { return n.resp.ClientCount() }

// isRunning reports whether the node has found its cluster and opened its replicas.
func (n *Node) isRunning() bool { return n.router.Load() != nil }

// groupsHere returns the replicas on this node by the names of their groups: none until the node runs.
func (n *Node) groupsHere() map[string]*group.Group {
	if n.isRunning() {
		return n.replicas.Groups()
	}
	return nil
}

// Leads reports whether this node leads a group and serves it.
func (n *Node) Leads(name string) bool {
	g := n.groupsHere()[name]
	return g != nil && g.IsLeader()
}

// Statuses returns the state of each replica on this node, sorted by the names of the groups.
func (n *Node) Statuses() []group.Status {
	var all []group.Status
	full, used := n.memory.Full(), n.memory.Used().Live
	for _, g := range n.groupsHere() {
		s := g.Status()
		s.SlowDisk = n.lead.Slow.Lately()
		s.MemoryUsed, s.MemoryLimit, s.MemoryFull = used, n.memory.Limit.Load(), full
		if err := n.rejectsClients(); err != nil {
			s.ClientRefusal = err.Error()
		}
		all = append(all, s)
	}
	slices.SortFunc(all, func(a, b group.Status) int { return cmp.Compare(a.Group, b.Group) })
	return all
}

// Time returns the time of day in a group that this node leads. ok is false if it does not, or if the group has no time
// yet.
func (n *Node) Time(group string) (at time.Time, ok bool) {
	g := n.groupsHere()[group]
	if g == nil || !g.IsLeader() {
		return at, false
	}
	ms, ok := g.WallTime()
	return time.UnixMilli(ms), ok
}

// groupTimes yields the cluster wall time of each group that this node leads and that has one.
func (n *Node) groupTimes(yield func(string, time.Time) bool) {
	for name := range n.groupsHere() {
		if at, ok := n.Time(name); ok && !yield(name, at) {
			return
		}
	}
}
