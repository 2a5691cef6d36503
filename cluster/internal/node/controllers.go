package node

import (
	"phonond/cluster/internal/control/clocksync"
	"phonond/cluster/internal/control/migration"
	"phonond/cluster/internal/control/rebalance"
	"phonond/cluster/internal/tasks"
)

// controllers are the loops with which a node steers the groups that it leads: their wall time, leadership, replicas
// and keys.
type controllers struct {
	clock    *clocksync.Monitor
	leader   *rebalance.Leader
	repairer *rebalance.Repairer
	standbys *rebalance.Standbys
	migrator *migration.Migrator
}

func (n *Node) newControllers() *controllers {
	return &controllers{
		clock:    n.newClockMonitor(),
		leader:   n.newLeader(),
		repairer: n.newRepairer(),
		standbys: n.newStandbys(),
		migrator: n.newMigrator(),
	}
}

func (c *controllers) start(tasks *tasks.Tasks) {
	tasks.Go(c.clock.Run)
	tasks.Go(c.migrator.Run)
	tasks.Go(c.repairer.Run)
	tasks.Go(c.standbys.Run)
	tasks.Go(c.leader.ReturnToPreferred)
	tasks.Go(c.leader.TransferIfUnfit)
	tasks.Go(c.leader.TransferIfDiskSlow)
	tasks.Go(c.leader.TransferIfUnreachable)
	tasks.Go(c.leader.ChangeMembers)
}

func (n *Node) newClockMonitor() *clocksync.Monitor {
	return &clocksync.Monitor{
		Clocks:  n.clocks,
		Peers:   n.peers,
		Tasks:   &n.tasks,
		Log:     n.log,
		Uptime:  n.cfg.Uptime,
		Local:   n.localClock,
		Greeter: n.membership,
		State:   n.state,
	}
}

func (n *Node) newLeader() *rebalance.Leader {
	return &rebalance.Leader{
		Node:      n.ID(),
		Region:    n.cfg.Config.Region,
		HomeDelay: n.cfg.Settle,
		Log:       n.log,
		Tasks:     &n.tasks,
		State:     n.state,
		Peers:     n.peers,
		Survey:    n.survey,
		Disk:      n.dir.disk,
		Slow:      &n.slowDisk,
		Groups:    n.groups,
		Mux:       &n.late.mux,
	}
}

func (n *Node) newRepairer() *rebalance.Repairer {
	return &rebalance.Repairer{
		Node:      n.ID(),
		Delay:     n.cfg.Config.RepairAfter,
		Log:       n.log,
		Tasks:     &n.tasks,
		State:     n.state,
		Survey:    n.survey,
		HasMirror: n.cfg.Config.Mirror.Has,
		Witnesses: n.membership,
		History:   &n.telemetry.sampler.Recorder,
	}
}

func (n *Node) newStandbys() *rebalance.Standbys {
	return &rebalance.Standbys{
		Log:       n.log,
		Tasks:     &n.tasks,
		State:     n.state,
		Peers:     n.peers,
		Survey:    n.survey,
		HasMirror: n.cfg.Config.Mirror.Has,
		Members:   n.membership,
		History:   &n.telemetry.sampler.Recorder,
	}
}

func (n *Node) newMigrator() *migration.Migrator {
	limits := migration.DefaultLimits()
	if hook := n.cfg.Hooks.Migration; hook != nil {
		hook(&limits)
	}
	return &migration.Migrator{
		Log:    n.log,
		Tasks:  &n.tasks,
		State:  n.state,
		Table:  &n.table,
		Peers:  n.peers,
		Survey: n.survey,
		Router: &n.late.router,
		Groups: n.groups,
		Server: &n.late.server,
		Limits: limits,
	}
}
