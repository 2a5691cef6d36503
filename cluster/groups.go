package cluster

import (
	"phonond/cluster/group"
	"phonond/cluster/membership"
	"phonond/cluster/migration"
	"phonond/cluster/placement"
	"phonond/cluster/rebalance"
	"phonond/cluster/route"
	"phonond/fsm"
	"phonond/fsm/system"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// openGroup adds the node's services to the Raft group configuration from package replicamanager, and opens the group.
func (n *Node) openGroup(conf *group.Config, g *membership.Genesis) (*group.Group, error) {
	source := n.broker.Source(conf.Name, conf.Replica)
	events := source.Notifier(n.settings.EventClasses)
	n.setMachine(&conf.Machine, conf.Name, g.Seed)
	conf.Events, conf.Publish = events.Add, source.Publish
	conf.Limits, conf.Timers = n.limits(len(g.State.Groups)), n.timers(conf.Name)
	conf.Space, conf.MemoryFull = n.disk.Space, n.memory.Full
	if conf.Name != placement.System {
		conf.Feed = source
	}
	n.setElections(conf)
	n.setScripts(conf)
	if n.cfg.Instrument != nil {
		n.cfg.Instrument(conf)
	}
	opened, err := group.Open(*conf)
	if err == nil {
		n.tasks.Go(func() { events.Run(n.ctx) })
	}
	return opened, err
}

// setMachine configures the state machine of a group.
func (n *Node) setMachine(conf *fsm.Config, name string, seed [2]uint64) {
	conf.Group, conf.Seed, conf.Table = name, seed, systemCommands
	conf.EncodingLimits, conf.OpenBackup, conf.ParsePlan, conf.Tag = n.settings.Packing, n.backup.OpenReader, migration.ParsePlan, route.Tag
	conf.OnPanic = func(command string, p any) {
		n.log.Error("a command panicked, which is a defect; it changed nothing", "group", name, "command", command, "panic", p)
	}
	if name != placement.System { // the system group holds no client keys
		conf.Table, conf.Events = dataCommands, n.settings.WantedEvents
	}
}

// limits returns the limits of one replica, given how many groups share the disk.
func (n *Node) limits(groups int) group.Limits {
	snapshot, limits := n.cfg.Config.Snapshot, group.DefaultLimits()
	limits.SnapshotInterval = snapshot.Interval
	limits.SnapshotEntries = int64(snapshot.Entries)
	limits.SnapshotBytes = int64(snapshot.Bytes)
	if share := n.disk.LogShare(groups); share > 0 { // only a small disk restricts the size of the Raft log
		limits.TrailingBytes, limits.SnapshotBytes = min(limits.TrailingBytes, share), min(limits.SnapshotBytes, share)
		limits.CatchUpBytes = min(limits.CatchUpBytes, 2*share)
	}
	if n.cfg.Limits != nil {
		n.cfg.Limits(&limits)
	}
	return limits
}

// setElections configures a group's clocks, its connections to the other replicas, and its failover order.
func (n *Node) setElections(conf *group.Config) {
	name := conf.Name
	conf.WallTime, conf.SyncWallTime = n.clock.Clocks.Time, n.clock.Learn
	conf.CanRaiseTokens = func() bool { return name != placement.System && n.state.Supports(system.FeatureMembers) }
	if name != placement.System {
		conf.FeatureLevel = func() int { return n.state.Load().Features }
	}
	conf.Peers, conf.OnLeaderChange = n.peers.ForGroup(name), n.sentinel.LeaderChanged
	conf.FailoverOrder = func(leader string) []string { return rebalance.FailoverOrder(n.state.Load(), name, leader) }
}

// setScripts configures how a leader runs scripts and checks their commands.
func (n *Node) setScripts(conf *group.Config) {
	conf.Scripts, conf.Subscribers = n.scripts, n.broker.Subscribers
	conf.WrongGroup = func(c *command.Call) string { return n.table.Load().WrongGroup(conf.Name, c) }
	conf.CheckACL = func(user string, args [][]byte) resp.Value { return n.resp.CheckScriptCall(user, args) }
	conf.Audit = func(call command.Call, reply resp.Value, denied bool) { n.resp.AuditScript(call, reply, denied) }
	conf.CanDrain = n.canDrainSessions
	conf.CheckFeatureLevel, conf.CanChunk = n.checkFeatureLevel, func() bool { return n.state.Supports(system.FeatureChunks) }
}

// timers returns the observers of a group's write latency: the metrics, the history, and slow-disk detection.
func (n *Node) timers(name string) group.Timers {
	t := n.metrics.Timers(name)
	commits, syncs := n.sampler.Timers(name)
	t.LogWrite, t.Commit = observers{t.LogWrite, &n.disk.Writes, syncs}, observers{t.Commit, commits}
	return t
}

// observers fans each duration out to several observers.
type observers []group.Observer

func (o observers) Observe(seconds float64) {
	for _, one := range o {
		one.Observe(seconds)
	}
}
