package node

import (
	"log/slog"
	"math"
	"sync/atomic"

	"phonond/cluster/internal/commands/backup"
	"phonond/cluster/internal/commands/pubsub"
	"phonond/cluster/internal/commands/scripting"
	"phonond/cluster/internal/commands/sentinel"
	"phonond/cluster/internal/commands/settings"
	"phonond/cluster/internal/control/clocksync"
	"phonond/cluster/internal/control/health"
	"phonond/cluster/internal/control/membership"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/control/migration"
	"phonond/cluster/internal/control/rebalance"
	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/scripts"
	"phonond/cluster/internal/group/storage"
	"phonond/cluster/internal/late"
	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/placement"
	"phonond/cluster/internal/route"
	"phonond/cluster/internal/tasks"
	"phonond/fsm"
	"phonond/redisproto"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// groupOpener connects each replica that the replica manager opens to the node's services.
type groupOpener struct {
	cfg       *Config
	log       *slog.Logger
	tasks     *tasks.Tasks
	state     *metadata.State
	table     *atomic.Pointer[route.Table]
	server    *late.Value[*redisproto.Server]
	peers     *rpc.Peers
	groups    *localReplicas
	disk      *storage.SpaceMonitor
	memory    *health.Memory
	clock     *clocksync.Monitor
	shared    *settings.Shared
	scripts   scripting.Scripts
	broker    *pubsub.Broker
	backend   *backend
	backup    *backup.Commands
	telemetry *telemetry
	sentinel  *sentinel.Sentinel
}

func (n *Node) newGroupOpener() *groupOpener {
	return &groupOpener{
		cfg:       &n.cfg,
		log:       n.log,
		tasks:     &n.tasks,
		state:     n.state,
		table:     &n.table,
		server:    &n.late.server,
		peers:     n.peers,
		groups:    n.groups,
		disk:      n.dir.disk,
		memory:    n.memory,
		clock:     n.controllers.clock,
		shared:    &n.shared,
		scripts:   n.scripts,
		broker:    n.broker,
		backend:   n.backend,
		backup:    n.commands.backup,
		telemetry: n.telemetry,
		sentinel:  n.sentinel,
	}
}

// OpenGroup adds the node's services to the Raft group configuration from package replicamanager, and opens the group.
func (o *groupOpener) OpenGroup(conf *group.Config, g *membership.Genesis) (*group.Group, error) {
	o.setMachine(&conf.Machine, conf.Name, g.Seed)
	conf.Limits = o.limits(len(g.State.Groups))
	conf.Timers = o.telemetry.timers(conf.Name, &o.disk.Writes)
	conf.Space = o.disk.Space
	conf.MemoryFull = o.memory.Full
	conf.WatchBudget = o.watchBudget
	if conf.Name != placement.System {
		conf.FeatureLevel = func() int { return o.state.Load().Features }
		conf.SpareBytes = o.spareBytes // the system group's state is small, and the node cannot do without it
		conf.Capacity = o.capacityFor(conf.Name)
		conf.WatchGrowth = o.memory.WatchGrowth
		source := o.broker.Source(conf.Name, conf.Replica)
		conf.Feed = source
		conf.Outbox = source.Outbox(o.shared.EventClasses)
	}
	o.setElections(conf)
	conf.Scripts = o.scriptHost(conf.Name)
	if hook := o.cfg.Hooks.Group; hook != nil {
		hook(conf)
	}
	return group.Open(*conf)
}

// The reserve above max_memory for commands that run on a full node, such as XREADGROUP, is a fraction of it, but at
// least minReserve bytes.
const (
	reserveDivisor = 16
	minReserve     = 4 << 20
)

// capacityFor returns [group.Config.Capacity] for a data group. It counts estimated data rather than the heap, which
// lags by a collection, and in which a follower's passing garbage or buffers would stop the whole group.
func (o *groupOpener) capacityFor(name string) func() groupapi.Capacity {
	return func() groupapi.Capacity {
		limit := o.memory.Limit.Load()
		if limit == 0 {
			return groupapi.Capacity{}
		}
		c := groupapi.Capacity{Bytes: limit, Reserve: max(limit/reserveDivisor, minReserve), Groups: 1}
		for other, g := range o.groups.All() {
			if other != name && other != placement.System {
				c.Bytes -= g.DataBytes()
				c.Groups++
			}
		}
		return c
	}
}

// watchBudget implements [group.Config.WatchBudget]. During a migration, a group may receive all registrations of
// another at once. A small budget would then drop those of open transactions.
func (o *groupOpener) watchBudget() int64 {
	s := o.state.Load()
	if s.Migration != nil {
		return fsm.MaxWatchBytes
	}
	return o.memory.WatchBudget(len(s.Groups) - 1) // the system group has no watched keys
}

// spareBytes implements [group.Config.SpareBytes]. The new states may fill max_memory, so the old ones of all groups
// together get only an eighth on top of it.
func (o *groupOpener) spareBytes() int64 {
	limit := o.memory.Limit.Load()
	if limit == 0 {
		return math.MaxInt64
	}
	dataGroups := 1
	if s := o.state.Load(); s != nil {
		dataGroups = max(len(s.Groups)-1, 1)
	}
	return limit / 8 / int64(dataGroups)
}

// setMachine configures the state machine of a group.
func (o *groupOpener) setMachine(conf *fsm.Config, name string, seed [2]uint64) {
	conf.Group = name
	conf.Seed = seed
	conf.Table = systemCommands
	conf.EncodingLimits = o.shared.Packing
	conf.OpenBackup = o.backup.OpenReader
	conf.ParsePlan = migration.ParsePlan
	conf.Tag = route.Tag
	conf.MakeRoom = o.memory.MakeRoom
	conf.OnPanic = func(command string, p any) {
		o.log.Error("a command panicked, which is a defect; it changed nothing",
			"group", name, "command", command, "panic", p)
	}
	if name != placement.System { // the system group holds no client keys
		conf.Table = dataCommands
		conf.Events = o.shared.WantedEvents
	}
}

// limits returns the limits of one replica, given how many groups share the disk.
func (o *groupOpener) limits(groups int) group.Limits {
	snapshot := o.cfg.Config.Snapshot
	limits := group.DefaultLimits()
	limits.SnapshotInterval = snapshot.Interval
	limits.SnapshotEntries = int64(snapshot.Entries)
	limits.SnapshotBytes = int64(snapshot.Bytes)
	if share := o.disk.LogShare(groups); share > 0 { // only a small disk restricts the size of the Raft log
		limits.TrailingBytes = min(limits.TrailingBytes, share)
		limits.SnapshotBytes = min(limits.SnapshotBytes, share)
		limits.CatchUpBytes = min(limits.CatchUpBytes, 2*share)
	}
	return limits
}

// setElections configures a group's clocks, its connections to the other replicas, and its failover order.
func (o *groupOpener) setElections(conf *group.Config) {
	name := conf.Name
	conf.Clocks.WallTime = o.clock.Clocks.Time
	conf.Clocks.SyncWallTime = o.clock.Learn
	conf.Peers = o.peers.ForGroup(name)
	conf.OnLeaderChange = o.sentinel.LeaderChanged
	conf.FailoverOrder = func(leader string) []string { return rebalance.FailoverOrder(o.state.Load(), name, leader) }
}

// scriptHost returns how a group's leader runs scripts and checks their commands.
func (o *groupOpener) scriptHost(name string) scripts.Host {
	return scripts.Host{
		Engine:            o.scripts,
		Subscribers:       o.broker.Subscribers,
		CheckFeatureLevel: o.backend.checkFeatureLevel,
		WrongGroup:        func(c *command.Call) string { return o.table.Load().WrongGroup(name, c) },
		Stamp:             func(c command.Call) command.Call { return o.table.Load().Stamp(c) },
		CheckACL: func(user string, args [][]byte) resp.Value {
			return o.server.Get().CheckScriptCall(user, args)
		},
		CheckLengths: func(spec *command.Spec, args [][]byte) resp.Value {
			return redisproto.CheckLengths(spec, args, int(o.cfg.Config.RESP.MaxKey))
		},
		Audit: func(c command.Call, reply resp.Value, denied bool) {
			o.server.Get().AuditScript(c, reply, denied)
		},
	}
}
