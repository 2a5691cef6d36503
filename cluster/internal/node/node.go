// Package node wires the other areas into a [Node], one process of a phonond cluster. Packages cluster and launch and
// the test harness call it. A node opens its data directory and ports, joins or bootstraps its cluster, opens
// its replicas, and closes them all in reverse order. The package has no global state, so a test can run many
// nodes in one process.
package node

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

	"phonond/cluster/config"
	"phonond/cluster/internal/commands/sentinel"
	"phonond/cluster/internal/control/health"
	"phonond/cluster/internal/control/membership"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/control/replicamanager"
	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/storage"
	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/peer/transport"
	"phonond/cluster/internal/tasks"
	"phonond/cluster/status"
	"phonond/fsm"
	"phonond/fsm/system"
)

// Config is the public cluster.Config, which documents the fields, with the addition of Hooks.
type Config struct {
	Config      *config.Config
	Version     string
	Log         *slog.Logger
	LogLevel    *slog.LevelVar
	Fatal       func(error)
	CheckConfig func() error
	LoadConfig  func() (*config.Config, error)

	ClusterTLS *tls.Config
	ClientTLS  *tls.Config
	GossipKeys [][]byte

	Network transport.Network
	Gossip  memberlist.Transport
	Lookup  func(ctx context.Context, host string) ([]netip.Addr, error)
	Wall    func() time.Time
	Space   func() (free, total uint64, err error)
	Memory  func() int64
	Uptime  func() time.Duration
	Settle  time.Duration
	Level   int

	Hooks Hooks
}

// Node is one process of the cluster. It connects its parts, and starts and stops them in order. No part holds the
// Node: each gets the parts and functions that it needs.
type Node struct {
	cfg     Config
	log     *slog.Logger
	started time.Time
	self    atomic.Pointer[system.Node] // this node's record; joining may raise its incarnation

	lock        *os.File // the data directory lock
	disk        *storage.SpaceMonitor
	memory      health.Memory
	credentials credentials
	clients     clientPorts
	ports       peerPorts

	peers       *rpc.Peers
	membership  *membership.Membership
	state       metadata.State
	following   tasks.Mutex // serializes the application of new metadata
	replicas    *replicamanager.Manager
	controllers controllers

	backend  backend
	commands localCommands
	sentinel *sentinel.Sentinel // runs even if its port is off

	survey    health.Survey
	probes    health.Probes
	telemetry telemetry

	tasks tasks.Tasks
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
func (n *Node) Clients() int { return n.clients.server.ClientCount() }

// MaxMemory returns the current value of max_memory in bytes, or 0 if there is no limit.
func (n *Node) MaxMemory() int64 { return n.memory.Limit.Load() }

// isRunning reports whether the node has joined its cluster and opened its replicas.
func (n *Node) isRunning() bool { return n.backend.isRunning() }

// localGroups returns the local replicas by group name, or nil until the node is running.
func (n *Node) localGroups() map[string]*group.Group {
	if n.isRunning() {
		return n.replicas.Groups()
	}
	return nil
}

// Owner returns the group to which this node would send a command on key, or "" while the node is starting.
func (n *Node) Owner(key []byte) string {
	if table := n.backend.table.Load(); table != nil {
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
	full := n.memory.Full()
	used := n.memory.Used().Live
	for _, g := range n.localGroups() {
		s := g.Status()
		s.SlowDisk = n.controllers.leader.Slow.Recently()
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
