package node

import (
	"context"
	"time"

	"phonond/cluster/internal/commands/backup"
	"phonond/cluster/internal/commands/lockquery"
	"phonond/cluster/internal/commands/pubsub"
	"phonond/cluster/internal/commands/scripting"
	"phonond/cluster/internal/commands/sentinel"
	"phonond/cluster/internal/control/clocksync"
	"phonond/cluster/internal/control/health"
	"phonond/cluster/internal/control/membership"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/control/replicamanager"
	"phonond/cluster/internal/late"
	"phonond/cluster/internal/mirrortoredis"
	"phonond/cluster/internal/peer/gossip"
	"phonond/cluster/internal/peer/transport"
	"phonond/cluster/internal/route"
	"phonond/cluster/internal/route/followerread"
	"phonond/cluster/internal/tasks"
	"phonond/fsm/system"
	"phonond/redisproto"
)

// lateParts are the parts that do not exist yet when some of their users are constructed.
type lateParts struct {
	// newNode sets these, so they are never seen empty. Each closes a dependency cycle.
	state    late.Value[*metadata.State]         // makes RPCs, and tells the RPC endpoint who the nodes are
	probes   late.Value[*health.Probes]          // use the survey, which reports their result
	replicas late.Value[*replicamanager.Manager] // opens replicas with the parts that use them
	follower late.Value[metadata.Follower]       // applies metadata to the parts that change it

	// Startup sets these, in this order.
	users  late.Value[map[string]string]  // openClientPorts, unless the node has saved metadata
	server late.Value[*redisproto.Server] // openClientPorts
	mux    late.Value[*transport.Mux]     // openPeerPorts
	gossip late.Value[*gossip.Gossip]     // openPeerPorts for a member, otherwise join
	router late.Value[*route.Router]      // run
}

// newNode constructs the parts of a node, and starts nothing. Each part may use those above it, and [lateParts].
func newNode(cfg Config, started time.Time, dir *dataDir, creds *credentials, mirror *mirrortoredis.Target) *Node {
	ctx, cancel := context.WithCancel(context.Background())
	n := &Node{
		cfg:         cfg,
		log:         dir.log,
		started:     started,
		dir:         dir,
		credentials: creds,
		tasks:       tasks.Tasks{Ctx: ctx, Cancel: cancel},
		failed:      make(chan error, 1),
	}
	n.calls, n.endCalls = context.WithCancel(context.Background())
	n.self.Store(nodeRecord(cfg, dir.identity))

	// What the node knows by itself.
	n.memory = health.NewMemory(int64(cfg.Config.MaxMemory), cfg.Memory)
	n.memory.Nodes = int64(cfg.NodesInProcess)
	n.replies = n.newReplyBudget()
	n.memory.Replies = n.replies
	n.memory.Buffers = n.clientBuffers
	n.restoreGate = backup.NewGate()
	n.groups = &localReplicas{router: &n.late.router, manager: &n.late.replicas}
	n.memory.Watched = n.groups.watchBytes
	n.clocks = clocksync.New(n.ID(), cfg.Uptime)
	n.localClock = &clocksync.Reader{Wall: cfg.Wall, Groups: n.groups}

	// The network, and the metadata that arrives through it.
	n.clients = n.newClientPorts()
	n.ports = n.newPeerPorts()
	n.links = peerLinks{mux: &n.late.mux, groups: n.groups}
	n.peers = n.newPeers()
	n.state = n.newState()
	n.late.state.Set(n.state)

	// Health and membership.
	n.home = n.newHomeGroups()
	n.reporter = n.newReporter()
	n.survey = n.newSurvey()
	n.probes = n.newProbes()
	n.late.probes.Set(n.probes)
	n.membership = n.newMembership()
	n.startup = n.newStartupStatus()

	// The path of client commands.
	n.broker = n.newBroker()
	n.everywhere = n.newEverywhere()
	n.localReads = followerread.New(n.everywhere)
	n.scripts = scripting.New(cfg.Config.Scripts, n.memoryScale, n.log, &n.late.server, n.state)
	n.backend = n.newBackend()

	// Observing and steering the cluster.
	n.locks = &lockquery.Commands{State: n.state, Table: &n.table, Router: &n.late.router}
	n.telemetry = n.newTelemetry()
	n.controllers = n.newControllers()
	n.commands = n.newLocalCommands()
	n.sentinel = n.newSentinel()

	// Replicas and new metadata involve nearly all of the above.
	n.replicas = n.newReplicaManager(mirror)
	n.late.replicas.Set(n.replicas)
	n.follower = n.newMetadataFollower()
	n.late.follower.Set(n.follower)
	return n
}

// nodeRecord returns the node's entry in the cluster metadata.
func nodeRecord(cfg Config, id membership.Identity) *system.Node {
	return &system.Node{
		ID:          id.Node,
		Region:      id.Region,
		Identity:    id.Mark,
		Incarnation: id.Incarnation,
		Version:     cfg.Version,
		ClusterAddr: cfg.Config.ClusterAddr(),
		RESPAddr:    cfg.Config.RESPAddr(),
		GossipAddr:  cfg.Config.GossipAddr(),
	}
}

func (n *Node) newState() *metadata.State {
	return &metadata.State{
		Router:   &n.late.router,
		Follower: &n.late.follower,
		Groups:   n.groups,
		Peers:    n.peers,
		Log:      n.log,
		Dev:      n.cfg.Dev,
	}
}

func (n *Node) newSurvey() *health.Survey {
	return &health.Survey{
		Peers:  n.peers,
		State:  n.state,
		Local:  n.reporter,
		Gate:   n.restoreGate,
		Server: &n.late.server,
		Mux:    &n.late.mux,
	}
}

func (n *Node) newProbes() *health.Probes {
	return &health.Probes{
		Tasks:      &n.tasks,
		Survey:     n.survey,
		Groups:     n.groups,
		Server:     &n.late.server,
		Assignment: n.groups,
		Placement:  n.home,
	}
}

func (n *Node) newMembership() *membership.Membership {
	return &membership.Membership{
		Config:    n.cfg.Config,
		Level:     n.cfg.Level,
		Users:     &n.late.users,
		Log:       n.log,
		Fatal:     n.cfg.Fatal,
		Uptime:    n.cfg.Uptime,
		Tasks:     &n.tasks,
		Mux:       &n.late.mux,
		Book:      n.dir.book,
		Clocks:    n.clocks,
		Positions: n.dir.positions,
		State:     n.state,
		Peers:     n.peers,
		Survey:    n.survey,
		Record:    &n.self,
		Groups:    n.groups,
		Clock:     n.localClock,
		Disk:      n.dir.disk,
	}
}

func (n *Node) newBroker() *pubsub.Broker {
	return pubsub.New(pubsub.Config{
		Peers:  n.peers,
		Groups: n.groups,
		State:  n.state,
		Tasks:  &n.tasks,
		Uptime: n.cfg.Uptime,
		Server: &n.late.server,
	})
}

func (n *Node) newEverywhere() *followerread.Node {
	return &followerread.Node{
		Region: n.cfg.Config.Region,
		MaxAge: n.cfg.Config.MaxStaleness,
		Uptime: n.cfg.Uptime,
		Peers:  n.peers,
		Groups: n.groups,
		State:  n.state,
		Tasks:  &n.tasks,
		Router: &n.late.router,
		Gate:   n.restoreGate,
	}
}

func (n *Node) newSentinel() *sentinel.Sentinel {
	return sentinel.New(sentinel.Config{
		Settings:   n.cfg.Config,
		Region:     n.cfg.Config.Region,
		Started:    n.started,
		Log:        n.log,
		Tasks:      &n.tasks,
		Peers:      n.peers,
		State:      n.state,
		Groups:     n.groups,
		Membership: n.membership,
		Leadership: n.controllers.leader,
		Network:    n.cfg.Network,
	})
}
