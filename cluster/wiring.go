package cluster

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"net"
	"slices"
	"time"

	"phonond/cluster/admin"
	"phonond/cluster/admin/backup"
	"phonond/cluster/followerread"
	"phonond/cluster/gossip"
	"phonond/cluster/group"
	"phonond/cluster/health"
	"phonond/cluster/info"
	"phonond/cluster/lockquery"
	"phonond/cluster/metadata"
	"phonond/cluster/metrics"
	"phonond/cluster/migration"
	"phonond/cluster/mirrortoredis"
	"phonond/cluster/placement"
	"phonond/cluster/pubsub"
	"phonond/cluster/rpc"
	"phonond/cluster/scripting"
	"phonond/cluster/sessionlease"
	"phonond/cluster/settings"
	"phonond/cluster/status"
	"phonond/cluster/transport"
	"phonond/fsm/system"
	"phonond/redisproto"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// commands returns the commands that the node handles itself instead of routing them to a group.
func (n *Node) commands() []redisproto.Command {
	sessions := sessionlease.Commands(func() *sessionlease.Sessions { return n.router.Load().Sessions })
	return n.requireRunning(slices.Concat(sessions, n.admin.All(), n.backup.All(), n.info.All(), n.locks.All(), []redisproto.Command{n.libraries.Command()}))
}

// requireRunning wraps commands to reply LOADING until the node is running, except those with the Loading flag.
func (n *Node) requireRunning(list []redisproto.Command) []redisproto.Command {
	for i := range list {
		c := &list[i]
		n.requireRunning(c.Subs)
		if run := c.Run; run != nil && !c.Has(command.Loading) {
			c.Run = func(client *redisproto.Client, args [][]byte) resp.Value {
				if !n.isRunning() {
					return n.loading()
				}
				return run(client, args)
			}
		}
	}
	return list
}

// wireServices connects the node's services to each other.
func (n *Node) wireServices() {
	n.survey = health.Survey{
		Peers: n.peers, State: &n.state, Local: n.Statuses, Gated: n.restoreGate.Err, Paused: func() error { return n.resp.Paused() },
		Report: func() health.NodeReport {
			return health.NodeReport{
				Uptime: time.Since(n.started), Links: n.failedLinks(), Relays: n.cfg.Config.Cluster.Relay, Unready: n.probes.Unready(),
				Passwords: n.passwordDigests(),
			}
		},
		Starting: func(ctx context.Context, node string) string { return health.AskStartup(ctx, n.mux, node) },
	}
	n.membership.Peers, n.membership.Survey = n.peers, &n.survey
	n.clock.Peers, n.state.Peers, n.state.Log, n.state.Follow = n.peers, n.peers, n.log, n.follow
	n.state.Local = func() *group.Group { return n.localGroups()[placement.System] }
	// Busy delays this node's confirmation of a metadata change while requests that the change forbids are
	// running: PHONON.RESTORE LOAD of a stopped restore, or any client request once a restore has shut clients
	// out. They could otherwise race with the restore's next step, such as a FLUSHALL.
	n.state.Busy = func(s *system.State) bool {
		return n.backup.HasStaleLoads(s) || s.Settings[backup.RestoreSetting] != "" && !n.restoreGate.Drained()
	}
	n.probes = health.Probes{
		Tasks: &n.tasks, Survey: &n.survey, Running: n.isRunning, Groups: n.localGroups,
		Complete: n.replicas.CheckComplete, Essential: n.essentialGroups, RejectsClients: n.rejectsClients,
	}
	n.wireLeader()
	n.wireSentinel()
	gossipMembers := func() []gossip.Member { return n.gossip.Members() }
	run := make([]byte, 20)
	rand.Read(run) // never fails
	n.info = info.Commands{
		Source: n.metricsSource(), Config: n.cfg.Config, Started: n.started, RunID: hex.EncodeToString(run),
		State: &n.state, Table: &n.table, Peers: n.peers, Survey: &n.survey, Router: n.router.Load, Nodes: n.membership.Nodes,
		Process: func() (now redisproto.Memory, peak, limit int64) {
			return n.memory.Used(), n.memory.Peak.Load(), n.memory.Limit.Load()
		},
	}
	n.locks = lockquery.Commands{State: &n.state, Table: &n.table, Router: n.router.Load}
	n.backup = backup.Commands{State: &n.state, Table: &n.table, Peers: n.peers, Survey: &n.survey, Router: n.router.Load, Groups: n.localGroups, Libraries: n.libraries.Parse, Tasks: &n.tasks, Log: n.log}
	n.backup.ConfigValues, n.backup.HasMirror, n.backup.Server = settings.Stored, n.cfg.Config.Mirror.Has, func() *redisproto.Server { return n.resp }
	n.backup.Readers.Served = n.requestsServed
	n.migrator = migration.Migrator{
		Log: n.log, Tasks: &n.tasks, State: &n.state, Table: &n.table, Peers: n.peers, Survey: &n.survey, Router: n.router.Load, Groups: n.localGroups,
		OnFinish: n.admin.AnnounceMigration, KeyCommands: func() int64 { return n.resp.KeyCommands() }, Limits: migration.DefaultLimits(),
	}
	if n.cfg.Migration != nil {
		n.cfg.Migration(&n.migrator.Limits)
	}
	n.libraries = scripting.Commands{
		Scripts: n.scripts, State: &n.state, Peers: n.peers, Router: n.router.Load, Groups: n.localGroups,
		Supported: func() int { return n.membership.Supported("") }, MemoryFull: n.memory.Full,
	}
	n.admin = admin.Commands{
		Config: n.cfg.Config, Region: n.self.Region, Version: n.cfg.Version, Started: n.started, Log: n.log,
		State: &n.state, Table: &n.table, Peers: n.peers, Survey: &n.survey, Clock: n.clock, Migrator: &n.migrator, History: &n.sampler.Recorder, Archive: &n.archive, Leader: n.leader,
		Membership: n.membership, Router: n.router.Load, Groups: n.localGroups, LocalReads: n.localReads.Answered, EverywhereReads: n.localReads.AnsweredLatest,
		Mirror:    func() mirrortoredis.Mirror { return n.replicas.Mirror },
		HasMirror: n.cfg.Config.Mirror.Has, Gossip: gossipMembers,
		FileWarnings: n.fileWarnings, CheckConfig: n.cfg.CheckConfig,
	}
}

// requestsServed returns the number of client commands that this node has handled plus the requests that its
// replicas have applied.
func (n *Node) requestsServed() int64 {
	total := n.resp.Stats().Commands.Load()
	for _, s := range n.Statuses() {
		total += s.Requests
	}
	return total
}

// openPeers creates the RPC endpoint and the services on top of it.
func (n *Node) openPeers() {
	n.peers = rpc.New(rpc.Config{
		Self: n.self.ID, Ctx: n.ctx, Nodes: func() []string { return n.state.Load().NodeIDs() },
		Started: n.isRunning, Commands: dataCommands, System: systemCommands, Log: n.log,
		Replica: func(name string) (rpc.Replica, bool) {
			g, ok := n.localGroups()[name]
			return g, ok
		},
		Dial: func(ctx context.Context, node string) (net.Conn, error) {
			return n.mux.DialNode(ctx, node, transport.Link, "", 0)
		},
		OnRecovery: func(text []byte) {
			if n.state.Load() != nil { // otherwise the node has not joined yet, and gets the metadata in a hello
				n.follow(resp.Str(string(text)))
			}
		},
		Outdated: func(group string, number uint64) bool { return metadata.NumberOutdated(n.state.Load(), group, number) },
	})
	n.broker = pubsub.New(pubsub.Config{
		Peers: n.peers, Groups: n.localGroups, State: &n.state, Tasks: &n.tasks, Uptime: n.cfg.Uptime, Server: func() *redisproto.Server { return n.resp },
	})
	n.localReads = followerread.New(followerread.Node{
		Region: n.self.Region, MaxAge: n.cfg.Config.MaxStaleness, Uptime: n.cfg.Uptime,
		Peers: n.peers, Groups: n.localGroups, State: &n.state, Tasks: &n.tasks, Router: n.router.Load, Restoring: n.restoreGate.Load,
	})
}

// metricsSource returns the accessors behind the metrics and INFO.
func (n *Node) metricsSource() metrics.Source {
	return metrics.Source{
		Node: n.self.ID, Region: n.self.Region, Version: n.cfg.Version,
		Serves:    func() error { return n.probes.Serving(n.ctx, "") },
		Ready:     func() error { return n.ReadyNow(n.ctx, "") },
		Gated:     n.restoreGate.Err,
		Restoring: func() bool { s := n.state.Load(); return s != nil && backup.Restoring(s.Settings) },
		Server:    func() *redisproto.Server { return n.resp },
		Groups:    n.localGroups,
		State:     n.state.Load,
		Links:     n.failedLinks,
		Mirrors: func() []mirrortoredis.Status {
			if n.isRunning() && n.replicas.Mirror != nil {
				return n.replicas.Mirror.Status()
			}
			return nil
		},
		Disk:          func() (status.Space, bool) { return n.disk.Space(), n.disk.Enabled() },
		Memory:        func() (used, limit int64) { return n.memory.Used().Heap, n.memory.Limit.Load() },
		MemoryFull:    n.memory.Full,
		Certificates:  func() map[string]time.Time { return n.tlsConfigs.Load().Expiry() },
		Backup:        func() time.Time { return backup.LastBackup(n.state.Load()) },
		Clocks:        n.clock.Clocks.Comparison,
		Deadlocks:     n.countDeadlocks,
		TracksRecords: func() bool { return n.state.Supports(system.FeatureJobs) },
		LocalReads:    n.localReads.Answered, EverywhereReads: n.localReads.AnsweredLatest,
		FencingRejects: n.fencing.Load, MessagesLost: n.broker.Lost.Load, EventsDropped: n.broker.Dropped.Load,
	}
}

// failedLinks returns this node's failed links, or nil until it is running.
func (n *Node) failedLinks() []transport.FailedLink {
	if !n.isRunning() {
		return nil
	}
	return n.mux.FailedLinks()
}

// deadlockTimeout bounds how long a scrape waits for the groups' wait-for graphs.
const deadlockTimeout = time.Second

// countDeadlocks returns the number of deadlocks in the cluster. Only the system group's leader checks.
func (n *Node) countDeadlocks() (count int, ok bool) {
	if !n.isRunning() || !n.Leads(placement.System) {
		return 0, false
	}
	ctx, cancel := context.WithTimeout(n.ctx, deadlockTimeout)
	defer cancel()
	cycles, errReply := n.locks.Deadlocks(ctx)
	return len(cycles), !errReply.IsError()
}

// unreachableNodes returns the nodes that do not respond. Only the system group's leader checks; ok is false on
// other nodes.
func (n *Node) unreachableNodes() (nodes []string, ok bool) {
	if !n.Leads(placement.System) {
		return nil, false
	}
	answers := n.survey.Nodes()
	return slices.DeleteFunc(n.state.Load().NodeIDs(), func(id string) bool { _, up := answers[id]; return up }), true
}
