package node

import (
	"context"
	"net"
	"slices"
	"time"

	"phonond/cluster/internal/commands/backup"
	"phonond/cluster/internal/commands/pubsub"
	"phonond/cluster/internal/commands/scripting"
	"phonond/cluster/internal/commands/sentinel"
	"phonond/cluster/internal/control/clocksync"
	"phonond/cluster/internal/control/health"
	"phonond/cluster/internal/control/membership"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/control/replicamanager"
	"phonond/cluster/internal/group"
	"phonond/cluster/internal/mirrortoredis"
	"phonond/cluster/internal/peer/gossip"
	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/peer/transport"
	"phonond/cluster/internal/placement"
	"phonond/cluster/internal/route/followerread"
	"phonond/cluster/status"
	"phonond/fsm/system"
	"phonond/redisproto/resp"
)

// wire creates the parts of a node and connects them. It starts nothing.
func (n *Node) wire(id membership.Identity, positions *membership.Positions, mirror *mirrortoredis.Target) {
	conf, clocks := n.cfg.Config, clocksync.New(id.Node, n.cfg.Uptime)
	n.clients = clientPorts{network: n.cfg.Network, log: n.log, tasks: &n.tasks}
	n.wirePeers()
	n.wireBackend()
	n.membership = &membership.Membership{
		Config:    conf,
		Level:     n.cfg.Level,
		Log:       n.log,
		Fatal:     n.cfg.Fatal,
		Uptime:    n.cfg.Uptime,
		Tasks:     &n.tasks,
		Peers:     n.peers,
		Book:      n.ports.book,
		Clocks:    clocks,
		Positions: positions,
		State:     &n.state,
		Survey:    &n.survey,
		Self:      n.me,
		Running:   n.isRunning,
		Groups:    n.localGroups,
		Clock:     n.controllers.clock.Local,
		DiskFull:  func() bool { return n.disk.Space().Level == status.SpaceFull },
	}
	n.replicas = replicamanager.NewManager(replicamanager.Config{
		Settings:     conf,
		Log:          n.log,
		Fatal:        n.cfg.Fatal,
		Uptime:       n.cfg.Uptime,
		Tasks:        &n.tasks,
		State:        &n.state,
		Survey:       &n.survey,
		Membership:   n.membership,
		MirrorTarget: mirror,
		OpenStorage:  n.cfg.Hooks.Storage,
		OpenGroup:    n.openGroup,
		OnRetire:     n.probes.Reset,
	}, id)
	n.wireHealth()
	n.wireControllers(clocks)
	n.wireTelemetry()
	n.wireCommands()
	n.sentinel = sentinel.New(sentinel.Config{
		Settings: conf,
		Log:      n.log,
		Tasks:    &n.tasks,
		Peers:    n.peers,
		State:    &n.state,
		Survey:   &n.survey,
		Groups:   n.localGroups,
		Nodes:    n.membership.Nodes,
		Region:   conf.Region,
		Started:  n.started,
		Dial:     n.cfg.Network.Dial,
		Transfer: n.controllers.leader.Failover,
	})
}

// wirePeers creates the RPC endpoint, and the copy of the metadata that it keeps current.
func (n *Node) wirePeers() {
	n.peers = rpc.New(rpc.Config{
		Self:     n.ID(),
		Ctx:      n.tasks.Ctx,
		Nodes:    func() []string { return n.state.Load().NodeIDs() },
		Started:  n.isRunning,
		Commands: dataCommands,
		System:   systemCommands,
		Log:      n.log,
		Replica: func(name string) (rpc.Replica, bool) {
			g, ok := n.localGroups()[name]
			return g, ok
		},
		Dial: func(ctx context.Context, node string) (net.Conn, error) {
			return n.ports.mux.DialNode(ctx, node, transport.Link, "")
		},
		Heard: func(node string) bool { return n.ports.mux.DialledBy(node, transport.InboundWindow) },
		OnRecovery: func(text []byte) {
			if n.state.Load() != nil { // otherwise the node has not joined yet, and gets the metadata in a hello
				n.follow(resp.Str(string(text)))
			}
		},
		Outdated: func(group string, number uint64) bool {
			return metadata.NumberOutdated(n.state.Load(), group, number)
		},
	})
	n.state.Peers = n.peers
	n.state.Log = n.log
	n.state.Follow = n.follow
	n.state.Local = func() *group.Group { return n.localGroups()[placement.System] }
	// Busy delays this node's confirmation of a metadata change while requests that the change forbids are
	// running: PHONON.RESTORE LOAD of a stopped restore, or any client request once a restore has shut clients
	// out. They could otherwise race with the restore's next step, such as a FLUSHALL.
	n.state.Busy = func(s *system.State) bool {
		return n.commands.backup.HasStaleLoads(s) || s.Settings[metadata.RestoreSetting] != "" && !n.backend.restoreGate.Drained()
	}
}

func (n *Node) wireBackend() {
	b := &n.backend
	*b = backend{
		log:         n.log,
		state:       &n.state,
		memory:      &n.memory,
		leads:       n.Leads,
		loading:     n.loading,
		restoreGate: backup.NewGate(),
	}
	b.broker = pubsub.New(pubsub.Config{
		Peers:  n.peers,
		Groups: n.localGroups,
		State:  &n.state,
		Tasks:  &n.tasks,
		Uptime: n.cfg.Uptime,
		Server: n.clients.Server,
		Alive: func(node string) bool {
			return slices.ContainsFunc(n.ports.gossip.Members(), func(m gossip.Member) bool {
				return m.ID == node && m.Alive
			})
		},
	})
	b.everywhere = followerread.Node{
		Region:    n.cfg.Config.Region,
		MaxAge:    n.cfg.Config.MaxStaleness,
		Uptime:    n.cfg.Uptime,
		Peers:     n.peers,
		Groups:    n.localGroups,
		State:     &n.state,
		Tasks:     &n.tasks,
		Router:    b.router.Load,
		Restoring: b.restoreGate.Load,
	}
	b.localReads = followerread.New(b.everywhere)
	mayCall := func(user string, args [][]byte) (allowed, known bool) { return n.clients.server.MayCall(user, args) }
	b.scripts = scripting.New(n.cfg.Config.Scripts, n.log, mayCall, n.refreshState)
}

func (n *Node) wireHealth() {
	n.survey = health.Survey{
		Peers:  n.peers,
		State:  &n.state,
		Local:  n.Statuses,
		Gated:  n.backend.restoreGate.Err,
		Paused: func() error { return n.clients.server.Paused() },
		Report: func() health.NodeReport {
			return health.NodeReport{
				Uptime:    time.Since(n.started),
				Links:     n.failedLinks(),
				Relays:    n.cfg.Config.Cluster.Relay,
				Unready:   n.probes.Unready(),
				Passwords: health.PasswordDigests(n.state.Load().ID, n.credentials.Load().resp.Passwords()),
			}
		},
		Starting: func(ctx context.Context, node string) string { return health.AskStartup(ctx, n.ports.mux, node) },
	}
	n.probes = health.Probes{
		Tasks:          &n.tasks,
		Survey:         &n.survey,
		Running:        n.isRunning,
		Groups:         n.localGroups,
		Complete:       n.replicas.CheckComplete,
		Essential:      n.essentialGroups,
		RejectsClients: n.rejectsClients,
	}
}

// failedLinks returns this node's failed links, or nil until it is running.
func (n *Node) failedLinks() []transport.FailedLink {
	if !n.isRunning() {
		return nil
	}
	return n.ports.mux.FailedLinks()
}
