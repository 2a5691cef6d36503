package node

import (
	"phonond/cluster/internal/control/membership"
	"phonond/cluster/internal/control/migration"
	"phonond/cluster/internal/control/rebalance"
	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/scripts"
	"phonond/cluster/internal/placement"
	"phonond/cluster/internal/route"
	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
)

// openGroup adds the node's services to the Raft group configuration from package replicamanager, and opens the group.
func (n *Node) openGroup(conf *group.Config, g *membership.Genesis) (*group.Group, error) {
	source := n.backend.broker.Source(conf.Name, conf.Replica)
	events := source.Notifier(n.commands.settings.EventClasses)
	n.setMachine(&conf.Machine, conf.Name, g.Seed)
	conf.Events = events.Add
	conf.Limits, conf.Timers = n.limits(len(g.State.Groups)), n.telemetry.timers(conf.Name, &n.disk.Writes)
	conf.Space = n.disk.Space
	conf.MemoryFull = n.memory.Full
	if conf.Name != placement.System {
		conf.Feed = source
	}
	n.setElections(conf)
	conf.Scripts, conf.Features = n.scriptHost(conf.Name, source.Publish), n.features(conf.Name)
	if hook := n.cfg.Hooks.Group; hook != nil {
		hook(conf)
	}
	opened, err := group.Open(*conf)
	if err == nil {
		n.tasks.Go(func() { events.Run(n.tasks.Ctx) })
	}
	return opened, err
}

// setMachine configures the state machine of a group.
func (n *Node) setMachine(conf *fsm.Config, name string, seed [2]uint64) {
	conf.Group = name
	conf.Seed = seed
	conf.Table = systemCommands
	conf.EncodingLimits = n.commands.settings.Packing
	conf.OpenBackup = n.commands.backup.OpenReader
	conf.ParsePlan = migration.ParsePlan
	conf.Tag = route.Tag
	conf.OnPanic = func(command string, p any) {
		n.log.Error("a command panicked, which is a defect; it changed nothing", "group", name, "command", command, "panic", p)
	}
	if name != placement.System { // the system group holds no client keys
		conf.Table = dataCommands
		conf.Events = n.commands.settings.WantedEvents
	}
}

// limits returns the limits of one replica, given how many groups share the disk.
func (n *Node) limits(groups int) group.Limits {
	snapshot, limits := n.cfg.Config.Snapshot, group.DefaultLimits()
	limits.SnapshotInterval = snapshot.Interval
	limits.SnapshotEntries = int64(snapshot.Entries)
	limits.SnapshotBytes = int64(snapshot.Bytes)
	if share := n.disk.LogShare(groups); share > 0 { // only a small disk restricts the size of the Raft log
		limits.TrailingBytes = min(limits.TrailingBytes, share)
		limits.SnapshotBytes = min(limits.SnapshotBytes, share)
		limits.CatchUpBytes = min(limits.CatchUpBytes, 2*share)
	}
	return limits
}

// setElections configures a group's clocks, its connections to the other replicas, and its failover order.
func (n *Node) setElections(conf *group.Config) {
	name := conf.Name
	conf.Clocks.WallTime = n.controllers.clock.Clocks.Time
	conf.Clocks.SyncWallTime = n.controllers.clock.Learn
	conf.Peers = n.peers.ForGroup(name)
	conf.OnLeaderChange = n.sentinel.LeaderChanged
	conf.FailoverOrder = func(leader string) []string { return rebalance.FailoverOrder(n.state.Load(), name, leader) }
}

// scriptHost returns how a group's leader runs scripts and checks their commands.
func (n *Node) scriptHost(name string, publish func([]scripts.Message)) scripts.Host {
	return scripts.Host{
		Engine:            n.backend.scripts,
		Publish:           publish,
		Subscribers:       n.backend.broker.Subscribers,
		CheckFeatureLevel: n.backend.checkFeatureLevel,
		WrongGroup:        func(c *command.Call) string { return n.backend.table.Load().WrongGroup(name, c) },
		Stamp:             func(c command.Call) command.Call { return n.backend.table.Load().Stamp(c) },
		CheckACL: func(user string, args [][]byte) resp.Value {
			return n.clients.server.CheckScriptCall(user, args)
		},
		Audit: func(c command.Call, reply resp.Value, denied bool) {
			n.clients.server.AuditScript(c, reply, denied)
		},
	}
}

// features returns what a group's leader may assume of the other nodes.
func (n *Node) features(name string) group.Features {
	f := group.Features{
		CanDrain: n.canDrainSessions,
		CanChunk: func() bool { return n.state.Supports(feature.Chunks) },
	}
	if name != placement.System {
		f.CanRaiseTokens = func() bool { return n.state.Supports(feature.Members) }
		f.Level = func() int { return n.state.Load().Features }
	}
	return f
}
