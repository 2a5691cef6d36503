// Package cluster is a node: one process of a phonond cluster. A [Node] opens its storage, finds or
// makes its cluster, and opens its groups, the router to other nodes and the port for clients; it
// closes them in reverse order. It has no global state, so a test can run ten nodes in one process.
package cluster

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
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
	"phonond/cluster/placement"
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
	"phonond/redisproto/resp"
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
	running    atomic.Pointer[running] // nil until the node has found its cluster and opened its groups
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

// Start starts a node. It returns once the ports are open. The node then looks for its cluster in the
// background; until it has found it, clients get LOADING errors. [Node.Ready] waits for that.
//
// While the disk is full, only the port for clients is open. The node opens the rest when there is
// room.
func Start(cfg Config) (_ *Node, err error) {
	if cfg.Network == nil {
		cfg.Network = transport.TCP()
	}
	if cfg.Wall == nil {
		cfg.Wall = time.Now
	}
	if cfg.Uptime == nil {
		cfg.Uptime = clock.Uptime
	}
	if cfg.Settle == 0 {
		cfg.Settle = 30 * time.Second
	}
	n := &Node{cfg: cfg, log: cfg.Log, started: time.Now(), failed: make(chan error, 1)}
	n.restoring = backup.NewGate()
	n.memory.Measure = cfg.Memory
	n.memory.Limit.Store(int64(cfg.Config.MaxMemory))
	n.scripts = scripting.New(cfg.Config.Scripts, n.log, func(user string, args [][]byte) (allowed, known bool) { return n.resp.MayCall(user, args) }, n.refreshState)
	n.ctx, n.cancel = context.WithCancel(context.Background())
	n.tasks.Ctx = n.ctx
	defer func() {
		if err != nil {
			n.Kill()
		}
	}()
	if err := n.findMirror(); err != nil {
		return nil, err
	}
	n.certified.Store(&health.TLSConfigs{Clients: cfg.ClientTLS, Nodes: cfg.ClusterTLS})
	if n.target != nil {
		n.certified.Load().Mirror = n.target.TLS
	}
	if err := n.openData(); err != nil {
		return nil, err
	}
	n.openPeers()
	n.metrics = metrics.New(n.source())
	n.hour = metrics.NewSampler(metrics.SampleSource{
		Server: func() *redisproto.Server { return n.resp }, Groups: n.groupsHere, Memory: func() int64 { return n.memory.Used().Heap }, Silent: n.silent,
	}, n.cfg.Uptime)
	n.audit.Log, n.audit.History = n.log, &n.hour.Recorder
	n.openCommands()
	if n.disk.Space().Level == storage.SpaceFull {
		if err := n.openResp(); err != nil {
			return nil, err
		}
		n.starting.Go(func() {
			err := n.disk.WaitForSpace(n.ctx)
			if err == nil {
				err = n.openPorts()
			}
			n.comeUp(err)
		})
		return n, nil
	}
	if err := n.openPorts(); err != nil {
		return nil, err
	}
	n.starting.Go(func() { n.comeUp(nil) })
	return n, nil
}

// openPorts saves the count of starts, and opens the ports that are not open yet.
func (n *Node) openPorts() error {
	steps := []func() error{func() error { return n.replicas.RecordStart(n.self.Incarnation) }}
	if n.resp == nil {
		steps = append(steps, n.openResp)
	}
	steps = append(steps, n.openMux) // after openResp, because answers to hellos name the first users
	if membership.InCluster(n.cfg.Config.DataDir) {
		steps = append(steps, n.openGossip)
	}
	for _, step := range steps {
		if err := step(); err != nil {
			return err
		}
	}
	n.ports.Store(true)
	n.tasks.Go(func() { n.disk.Run(n.ctx) })
	n.tasks.Go(n.watchCertificates)
	n.tasks.Go(func() { n.hour.Run(n.ctx) })
	n.tasks.Go(func() { n.hour.Watch(n.ctx) })
	n.tasks.Go(func() { n.audit.Run(n.ctx) })
	return nil
}

// comeUp finds the cluster and opens this node's part of it. err is the error of an earlier step of the
// start, if there was one.
func (n *Node) comeUp(err error) {
	if err == nil {
		err = n.findAndJoin()
	}
	if err != nil && n.ctx.Err() == nil {
		n.failed <- err
		n.cfg.Fatal(err)
	}
}

func (n *Node) findAndJoin() error {
	g, id, err := n.membership.Find(n.ctx)
	if err != nil {
		return err
	}
	state, err := membership.LastState(n.cfg.Config.DataDir, g)
	if err != nil {
		n.log.Warn("cannot use the last state of the system group, and begins with the first one", "error", err)
	}
	for _, text := range membership.IgnoredSettings(n.cfg.Config, state) {
		n.log.Warn(text)
	}
	if err := n.takeSeat(g); err != nil {
		return err
	}
	if n.gossip == nil { // only now the number of starts is known, which gossip sends
		if err := n.openGossip(); err != nil {
			return err
		}
	}
	n.mux.SetCluster(id)
	n.membership.Enter(g)
	if err := n.setState(state); err != nil {
		return err
	}
	r := &running{Node: n}
	if err := r.open(g); err != nil {
		return err
	}
	n.run(r)
	return nil
}

// setState applies a state of the system group: where keys live, where nodes are, and the settings of
// all nodes.
func (n *Node) setState(s *system.State) error {
	table, err := rebalance.Table(s, n.table.Load())
	if err != nil {
		return err
	}
	for _, node := range s.Nodes {
		n.membership.Learn(node)
	}
	n.settings.Apply(n.ctx, s.Settings, n.log)
	n.resp.SetNode(membership.ClientIDPrefix(s.Nodes, n.self.ID), n.started)
	n.resp.SetUsers(s.Users)
	n.scripts.Follow(s.Libraries)
	n.invalidateReplicas(s)
	n.restoring.Set(s.Settings[backup.Setting] != "")
	n.membership.Positions.Forget(s.Revoked)
	n.clock.Clocks.SetNodes(s.NodeIDs())
	n.state.Store(s)
	n.table.Store(table)
	for name, g := range n.groupsHere() {
		if spec := s.Group(name); spec != nil {
			g.SetElectionTimeout(n.replicas.Timing(spec.Home).Election)
		}
	}
	return nil
}

// The commands that the log of a group may contain: dataCommands in regions' groups, systemCommands in
// the system group.
var (
	dataCommands   = fsm.DataCommands()
	systemCommands = system.Commands()
)

// Ready waits until every group has a leader that this node can reach. If the node could not start, it
// returns the reason.
func (n *Node) Ready(ctx context.Context) error {
	for {
		err := n.allLed(ctx)
		if err == nil {
			return nil
		}
		select {
		case err := <-n.failed:
			n.failed <- err
			return err
		case <-ctx.Done():
			return errors.Join(ctx.Err(), err)
		case <-time.After(20 * time.Millisecond):
		}
	}
}

func (n *Node) allLed(ctx context.Context) error {
	r := n.running.Load()
	if r == nil {
		return metadata.ErrNotUp
	}
	text, err := r.state.Read(ctx)
	if err != nil {
		return err
	}
	if text.Kind != resp.Bulk {
		return metadata.ErrNotUp // the system group has a leader, but no state yet
	}
	n.follow(text)
	for _, name := range r.regionNames() {
		if _, err := r.router.Run(ctx, name, fsm.Call("DBSIZE")); err != nil {
			return cmp.Or(n.replicas.CheckComplete(), err)
		}
	}
	return n.replicas.CheckComplete()
}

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
func (n *Node) isRunning() bool { return n.running.Load() != nil }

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

// silent returns the nodes that do not answer. The leader of the group system notes them.
func (n *Node) silent() (nodes []string, mine bool) {
	if !n.Leads(placement.System) {
		return nil, false
	}
	answers := n.survey.Nodes()
	return slices.DeleteFunc(n.state.Load().NodeIDs(), func(id string) bool { _, up := answers[id]; return up }), true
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
