package cluster

import (
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/config"
	"phonond/cluster/group"
	"phonond/cluster/membership"
	"phonond/cluster/placement"
	"phonond/cluster/rebalance"
	"phonond/cluster/route"
	"phonond/fsm"
	"phonond/fsm/system"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// openGroup opens this node's replica of a group. A replica without a number is one of those with which
// the group began.
func (n *running) openGroup(g *membership.Genesis, spec system.Group, number uint64) error {
	name := placement.ReplicaName(n.self.ID, number)
	dir := placement.ReplicaDir(spec.Name, name)
	storage, err := n.storage(dir)
	if err != nil {
		return err
	}
	events := newNotifier(n.eventClasses, n.bus.spread, &n.bus.dropped)
	conf := group.Config{
		Name: spec.Name, Node: n.self.ID, Replica: name, Opening: n.ctx, Storage: storage, Servers: firstMembers(spec, name),
		Admit:   func(found group.Position) error { return n.membership.Positions.Admit(dir, found) },
		Machine: n.machine(spec.Name, g.Seed), Events: events.add, Limits: n.limits(len(g.State.Groups)),
		Space: n.disk.space, MemoryFull: n.memory.full, Timers: n.timers(spec.Name), Fatal: n.cfg.Fatal, Log: n.log,
	}
	if spec.Name != placement.System {
		conf.Feed = n.feed
	}
	n.setElections(&conf, spec.Home)
	n.setScripts(&conf)
	stream := n.newStream(spec.Name, name)
	conf.Stream = stream
	opened, err := group.Open(conf)
	if err != nil {
		stream.Close()
		return err
	}
	n.groups[spec.Name] = opened
	if changes := conf.Machine.Changes; changes != nil {
		n.mirror.Add(mirrorSource{opened, n.Node, time.Now()}, changes)
	}
	n.tasks.Go(func() { events.run(n.ctx) })
	return nil
}

// firstMembers returns the members with which a group began, as an empty replica has to know them. There are none for a replica
// that came later: the group's leader will add it.
func firstMembers(spec system.Group, replica string) (servers []raft.Server) {
	add := func(suffrage raft.ServerSuffrage, names []string) {
		for _, name := range names {
			servers = append(servers, raft.Server{Suffrage: suffrage, ID: raft.ServerID(name), Address: raft.ServerAddress(name)})
		}
	}
	switch {
	case placement.ReplicaNumber(replica) == 0:
		add(raft.Voter, spec.Voters)
		add(raft.Nonvoter, spec.Learners)
	case slices.Contains(spec.First, replica):
		add(raft.Voter, spec.First)
	}
	return servers
}

// machine configures the state machine of a group.
func (n *running) machine(name string, seed [2]uint64) fsm.Config {
	conf := fsm.Config{
		Group: name, Seed: seed, Table: systemCommands, Packing: n.packing.sizes, OpenBackup: n.backup.Keep, Places: rebalance.ParsePlaces, Tag: route.Tag,
		OnPanic: func(command string, p any) {
			n.log.Error("a command panicked, which is a defect; it changed nothing", "group", name, "command", command, "panic", p)
		},
	}
	if name != placement.System { // which holds no keys of clients
		conf.Table, conf.Events, conf.Changes = dataCommands, n.wantedEvents, n.changes()
	}
	return conf
}

// limits returns the limits of a replica, which shares the disk with those of the other groups.
func (n *Node) limits(groups int) group.Limits {
	snapshot, limits := n.cfg.Config.Snapshot, group.DefaultLimits()
	limits.SnapshotInterval = snapshot.Interval
	limits.SnapshotEntries = int64(snapshot.Entries)
	limits.SnapshotBytes = int64(snapshot.Bytes)
	n.disk.fit(&limits, groups)
	if n.cfg.Limits != nil {
		n.cfg.Limits(&limits)
	}
	return limits
}

// setElections sets the timeouts of elections, the clocks that a leader goes by, and how it asks the other voters. home is the home
// region of the group.
func (n *Node) setElections(conf *group.Config, home string) {
	name := conf.Name
	conf.Timing, conf.Promise, conf.Promised, conf.Uptime = n.timing(home), n.promise(), n.promised, n.cfg.Uptime
	conf.Wall, conf.LearnTime = n.clocks.Time, n.learnTime
	conf.Peers = n.peers.ForGroup(name)
	conf.Heirs = func(leader string) []string { return rebalance.Heirs(n.state.Load(), name, leader) }
}

// setScripts configures how a leader runs scripts, and what they may do.
func (n *Node) setScripts(conf *group.Config) {
	conf.Scripts, conf.Elsewhere, conf.Publish = n.scripts, n.elsewhere(conf.Name), n.publishScripts
	conf.Denies = func(user string, args [][]byte) resp.Value { return n.resp.Denies(user, args) }
	conf.Audit = func(call command.Call, reply resp.Value, denied bool) { n.resp.AuditScript(call, reply, denied) }
	conf.Drains = n.drains
	conf.RefuseRecent, conf.Pieces = n.refuseRecent, func() bool { return n.supports(system.FeatureRepair) }
}

// timing returns the timeouts of a replica here. home is the home region of its group.
func (n *Node) timing(home string) group.Timing {
	return group.DefaultTiming().At(n.cfg.Config.Raft.ElectionTimeout, n.self.Region == home)
}

// promise returns for how long the replicas here promise not to help to elect another leader. All election timeouts are
// longer than that.
func (n *Node) promise() time.Duration {
	if n.cfg.Config.Reads != config.ReadsLease {
		return 0
	}
	return n.timing(n.self.Region).Lease
}

// timers measures the writes of a group for the metrics, and for the judgement on this node's disk.
func (n *Node) timers(name string) group.Timers {
	t := n.metrics.Timers(name)
	commits, syncs := n.hour.Timers(name)
	t.LogWrite, t.Commit = observers{t.LogWrite, &n.disk.writes, syncs}, observers{t.Commit, commits}
	return t
}

// observers get the same durations.
type observers []group.Observer

func (o observers) Observe(seconds float64) {
	for _, one := range o {
		one.Observe(seconds)
	}
}
