package node

import (
	"cmp"
	"context"
	"crypto/tls"
	"log/slog"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"phonond/cluster/config"
	"phonond/cluster/internal/commands/backup"
	"phonond/cluster/internal/commands/lockquery"
	"phonond/cluster/internal/commands/pubsub"
	"phonond/cluster/internal/commands/scripting"
	"phonond/cluster/internal/commands/sentinel"
	"phonond/cluster/internal/commands/settings"
	"phonond/cluster/internal/control/clocksync"
	"phonond/cluster/internal/control/health"
	"phonond/cluster/internal/control/membership"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/control/rebalance"
	"phonond/cluster/internal/control/replicamanager"
	"phonond/cluster/internal/observe/metrics"
	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/peer/transport"
	"phonond/cluster/internal/route"
	"phonond/cluster/internal/route/followerread"
	"phonond/cluster/internal/tasks"
	"phonond/cluster/status"
	"phonond/fsm"
	"phonond/fsm/system"
	"phonond/redisproto/replybudget"
)

// Config is the public cluster.Config, which documents the first fields, and from Network on what tests replace.
type Config struct {
	Config          *config.Config
	Version         string
	Log             *slog.Logger
	LogLevel        *slog.LevelVar
	DroppedLogLines func() int64
	Fatal           func(error)
	CheckConfig     func() error
	LoadConfig      func() (*config.Config, error)

	ClusterTLS *tls.Config
	ClientTLS  *tls.Config
	GossipKeys [][]byte

	Wall func() time.Time

	// Network opens the listeners and connections. Default: TCP.
	Network transport.Network
	// Gossip replaces the gossip sockets, and Lookup the DNS resolver.
	Gossip memberlist.Transport
	Lookup func(ctx context.Context, host string) ([]netip.Addr, error)
	// Space returns the free and total bytes of the disk. Default: the data directory's file system.
	Space func() (free, total uint64, err error)
	// Memory fakes the size of the live heap. If it is nil or returns 0, the real heap is measured.
	Memory func() int64
	// Uptime is a monotonic clock that keeps running while the machine is suspended.
	Uptime func() time.Duration
	// Settle is how long a voter in a group's home region must stay healthy before leadership is transferred
	// back to it. Default: 30 s.
	Settle time.Duration
	// Level caps the feature level of a new cluster. Default: the highest.
	Level int

	Hooks Hooks

	// NodesInProcess is the number of nodes that share the heap, as in "phonond dev". 0 stands for 1.
	NodesInProcess int
	// Dev is set for the nodes of "phonond dev": see [metadata.State.Identity].
	Dev bool
}

func (cfg Config) withDefaults() Config {
	if cfg.Network == nil {
		cfg.Network = transport.TCP()
	}
	if cfg.Wall == nil {
		cfg.Wall = time.Now
	}
	if cfg.Uptime == nil {
		cfg.Uptime = clocksync.Uptime
	}
	cfg.Settle = cmp.Or(cfg.Settle, 30*time.Second)
	return cfg
}

// Node is one process of the cluster. It owns the parts, and starts and stops them in order.
type Node struct {
	cfg         Config
	log         *slog.Logger
	started     time.Time
	dir         *dataDir
	credentials *credentials

	// State that several parts share.
	self     atomic.Pointer[system.Node] // this node's record; joining may raise its incarnation
	table    atomic.Pointer[route.Table] // nil until the node has joined its cluster
	shared   settings.Shared             // what CONFIG SET has stored for all nodes
	slowDisk rebalance.SlowDisk
	fencing  metrics.FencingRejects
	late     lateParts

	// The parts, in the order in which newNode constructs them.
	memory      *health.Memory
	replies     *replybudget.Budget
	restoreGate *backup.Gate
	groups      *localReplicas
	clocks      *clocksync.Clocks
	localClock  *clocksync.Reader

	clients *clientPorts
	ports   *peerPorts
	links   peerLinks
	peers   *rpc.Peers
	state   *metadata.State

	home       *homeGroups
	reporter   *reporter
	survey     *health.Survey
	probes     *health.Probes
	membership *membership.Membership
	startup    *startupStatus

	broker     *pubsub.Broker
	everywhere *followerread.Node
	localReads *followerread.Reads
	scripts    scripting.Scripts
	backend    *backend

	locks       *lockquery.Commands
	telemetry   *telemetry
	controllers *controllers
	commands    *localCommands
	sentinel    *sentinel.Sentinel // runs even if its port is off

	replicas *replicamanager.Manager
	follower *metadataFollower

	tasks tasks.Tasks
	// calls bounds the node's RPCs and reads of metadata. It outlasts tasks, because the clients' last commands need them.
	calls    context.Context
	endCalls context.CancelFunc
	// starting is done when startup has succeeded or failed. A stop waits for it, because startup may still
	// open resources.
	starting sync.WaitGroup
	failed   chan error // holds the error if startup failed
}

// The commands that may appear in the log of a data group and of the system group.
var (
	dataCommands   = fsm.DataCommands()
	systemCommands = system.Commands()
)

// me returns this node's metadata record.
func (n *Node) me() system.Node { return *n.self.Load() }

// ID returns the node's id.
func (n *Node) ID() string { return n.self.Load().ID }

// RESPAddr returns the address that clients connect to.
func (n *Node) RESPAddr() string { return n.self.Load().RESPAddr }

// Clients returns how many clients are connected.
func (n *Node) Clients() int { return n.late.server.Get().ClientCount() }

// MaxMemory returns the current value of max_memory in bytes, or 0 if there is no limit.
func (n *Node) MaxMemory() int64 { return n.memory.Limit.Load() }

// WritingSnapshot reports whether a replica on this node is writing a snapshot.
func (n *Node) WritingSnapshot() bool {
	for _, g := range n.groups.All() {
		if g.WritingSnapshot() {
			return true
		}
	}
	return false
}

// Owner returns the group to which this node would send a command on key, or "" while the node is starting.
func (n *Node) Owner(key []byte) string {
	if table := n.table.Load(); table != nil {
		return table.Region(key)
	}
	return ""
}

// Generation returns a group's recovery generation according to this node, or 0 while the node is starting.
func (n *Node) Generation(group string) uint64 {
	if n.state.Load() == nil {
		return 0
	}
	return n.state.Generation(group)
}

// Leads reports whether this node is the leader of a group and is serving its requests.
func (n *Node) Leads(name string) bool { return n.groups.leads(name) }

// Statuses returns the status of each local replica, sorted by group name.
func (n *Node) Statuses() []status.Status { return n.reporter.Statuses() }

// Time returns the wall-clock time that a group's replicas share. ok is false unless this node leads the group
// and that time has been set.
func (n *Node) Time(group string) (at time.Time, ok bool) { return n.localClock.GroupTime(group) }
