// Package cluster wires the subpackages into a [Node], one process of a phonond cluster. Command phonond and
// the test harnesses call it. A node opens its data directory and ports, joins or bootstraps its cluster, opens
// its replicas, and closes them all in reverse order. The package has no global state, so a test can run many
// nodes in one process.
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
	"phonond/cluster/audit"
	"phonond/cluster/clocksync"
	"phonond/cluster/config"
	"phonond/cluster/followerread"
	"phonond/cluster/gossip"
	"phonond/cluster/group"
	"phonond/cluster/health"
	"phonond/cluster/history"
	"phonond/cluster/httpserver"
	"phonond/cluster/httpserver/console"
	"phonond/cluster/info"
	"phonond/cluster/lockquery"
	"phonond/cluster/membership"
	"phonond/cluster/metadata"
	"phonond/cluster/metrics"
	"phonond/cluster/migration"
	"phonond/cluster/mirrortoredis"
	"phonond/cluster/pubsub"
	"phonond/cluster/rebalance"
	"phonond/cluster/replicamanager"
	"phonond/cluster/route"
	"phonond/cluster/rpc"
	"phonond/cluster/scripting"
	"phonond/cluster/sentinel"
	"phonond/cluster/settings"
	"phonond/cluster/status"
	"phonond/cluster/storage"
	"phonond/cluster/tasks"
	"phonond/cluster/transport"
	"phonond/fsm"
	"phonond/fsm/system"
	"phonond/redisproto"
)

// Config configures a [Node].
type Config struct {
	Config  *config.Config // the settings; never modified
	Version string         // version of the phonond binary
	Log     *slog.Logger
	// LogLevel is the minimum level of Log, which CONFIG SET loglevel changes. If nil, that parameter has no
	// effect.
	LogLevel *slog.LevelVar
	// Fatal is called on an unrecoverable error; see [group.Config]. It should exit the process.
	Fatal func(error)
	// CheckConfig rereads the configuration files, and returns an error if the node would not start with them.
	// It may be nil.
	CheckConfig func() error
	// LoadConfig returns the settings with which the node would restart. It may be nil.
	LoadConfig func() (*config.Config, error)

	// ClusterTLS and ClientTLS secure the cluster port and the client port. Nil means plaintext.
	ClusterTLS *tls.Config
	ClientTLS  *tls.Config
	GossipKeys [][]byte

	// Network opens the listeners and connections. Default: TCP.
	Network transport.Network
	// Gossip replaces the gossip sockets, and Lookup the DNS resolver, in tests.
	Gossip memberlist.Transport
	Lookup func(ctx context.Context, host string) ([]netip.Addr, error)
	// Wall is the wall clock. Default: [time.Now].
	Wall func() time.Time
	// Storage opens the storage of a group. Default: files under the data directory.
	Storage func(group string) (*storage.Storage, error)
	// Limits lets tests override a group's limits after they are derived from Config.
	Limits func(*group.Limits)
	// Migration lets tests override the limits of key migrations.
	Migration func(*migration.Limits)
	// Instrument lets the simulation change the configuration of a replica just before it is opened.
	Instrument func(*group.Config)
	// Space returns the free and total bytes of the disk. Default: the data directory's file system, or an
	// unlimited disk if Storage is set.
	Space func() (free, total uint64, err error)
	// Memory lets tests fake the size of the live heap. If it is nil or returns 0, the real heap is measured.
	Memory func() int64
	// Uptime is a monotonic clock that keeps running while the machine is suspended. Tests replace it.
	Uptime func() time.Duration
	// Settle is how long a voter in a group's home region must stay healthy before leadership is transferred
	// back to it. Default: 30 s.
	Settle time.Duration
	// Level caps the feature level of a new cluster. Upgrade tests lower it. Default: [system.Features].
	Level int
}

// Node is one process of the cluster.
type Node struct {
	cfg      Config
	log      *slog.Logger
	lock     *os.File // the data directory lock
	disk     *storage.SpaceMonitor
	memory   health.Memory
	replicas *replicamanager.Manager
	self     system.Node // this node's record; its Incarnation (start count) may be stale: see [Node.me]
	// incarnation is the node's start count as assigned by the cluster, after it has admitted the node with an
	// empty data directory. Unless it is 0, it overrides self.Incarnation.
	incarnation atomic.Uint64
	started     time.Time

	clock *clocksync.Monitor

	book       *gossip.AddressBook
	mux        *transport.Mux
	gossip     *gossip.Gossip
	resp       *redisproto.Server
	localConns *transport.PipeListener // listener for client connections from within the process
	http       *httpserver.Server      // nil if http.listen is off
	console    console.Console

	metrics    *metrics.Metrics
	sampler    *history.Sampler
	archive    history.Archive
	audit      audit.Trail
	tlsConfigs atomic.Pointer[health.TLSConfigs]
	reloaded   atomic.Pointer[config.Config] // the source of the current secrets; nil until [Node.Renew]

	membership   *membership.Membership
	state        metadata.State
	peers        *rpc.Peers
	survey       health.Survey
	leader       *rebalance.Leader
	table        atomic.Pointer[route.Table]
	router       atomic.Pointer[route.Router] // nil until the node has joined its cluster and opened its replicas
	fencing      metrics.FencingRejects
	localReads   *followerread.Reads
	portsOpen    atomic.Bool           // set once the cluster port is open
	mirrorTarget *mirrortoredis.Target // the Redis that mirrors keys in this region; nil without a mirror
	broker       *pubsub.Broker
	scripts      scripting.Scripts
	libraries    scripting.Commands
	settings     settings.Shared
	admin        admin.Commands
	migrator     migration.Migrator
	backup       backup.Commands
	info         info.Commands
	locks        lockquery.Commands
	sentinel     *sentinel.Sentinel
	// restoreGate rejects clients' data commands while a backup is restored into an empty cluster.
	restoreGate *backup.Gate
	probes      health.Probes

	following tasks.Mutex // serializes the application of new metadata

	ctx    context.Context // cancelled when the node stops
	cancel context.CancelFunc
	tasks  tasks.Tasks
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

// me returns this node's metadata record, with its current incarnation.
func (n *Node) me() system.Node {
	self := n.self
	self.Incarnation = cmp.Or(n.incarnation.Load(), self.Incarnation)
	return self
}

// ID returns the node's id.
func (n *Node) ID() string { return n.self.ID }

// RESPAddr returns the address that clients connect to.
func (n *Node) RESPAddr() string { return n.self.RESPAddr }

// Clients returns how many clients are connected.
func (n *Node) Clients() int { return n.resp.ClientCount() }

// MaxMemory returns the current value of max_memory in bytes, or 0 if there is no limit.
func (n *Node) MaxMemory() int64 { return n.memory.Limit.Load() }

// isRunning reports whether the node has joined its cluster and opened its replicas.
func (n *Node) isRunning() bool { return n.router.Load() != nil }

// localGroups returns the local replicas by group name, or nil until the node is running.
func (n *Node) localGroups() map[string]*group.Group {
	if n.isRunning() {
		return n.replicas.Groups()
	}
	return nil
}

// Owner returns the group to which this node would send a command on key, or "" while the node is starting.
func (n *Node) Owner(key []byte) string {
	if table := n.table.Load(); table != nil {
		return table.Region(key)
	}
	return ""
}

// Leads reports whether this node is the leader of a group and is serving its requests.
func (n *Node) Leads(name string) bool {
	g := n.localGroups()[name]
	return g != nil && g.IsLeader()
}

// Statuses returns the status of each local replica, sorted by group name.
func (n *Node) Statuses() []status.Status {
	var all []status.Status
	full, used := n.memory.Full(), n.memory.Used().Live
	for _, g := range n.localGroups() {
		s := g.Status()
		s.SlowDisk = n.leader.Slow.Recently()
		s.MemoryUsed, s.MemoryLimit, s.MemoryFull = used, n.memory.Limit.Load(), full
		if err := n.rejectsClients(); err != nil {
			s.ClientRefusal = err.Error()
		}
		all = append(all, s)
	}
	slices.SortFunc(all, func(a, b status.Status) int { return cmp.Compare(a.Group, b.Group) })
	return all
}

// Time returns the wall-clock time that a group's replicas share. ok is false unless this node leads the group
// and that time has been set.
func (n *Node) Time(group string) (at time.Time, ok bool) {
	g := n.localGroups()[group]
	if g == nil || !g.IsLeader() {
		return at, false
	}
	ms, ok := g.WallTime()
	return time.UnixMilli(ms), ok
}

// groupTimes yields the replicated wall-clock time of each group that this node leads, if it has been set.
func (n *Node) groupTimes(yield func(string, time.Time) bool) {
	for name := range n.localGroups() {
		if at, ok := n.Time(name); ok && !yield(name, at) {
			return
		}
	}
}
