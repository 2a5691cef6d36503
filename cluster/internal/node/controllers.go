package node

import (
	"context"
	"time"

	"phonond/cluster/internal/control/clocksync"
	"phonond/cluster/internal/control/migration"
	"phonond/cluster/internal/control/rebalance"
	"phonond/cluster/internal/observe/history"
	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/placement"
	"phonond/cluster/internal/tasks"
	"phonond/fsm"
	"phonond/redisproto/command"
)

// controllers are the loops with which a node steers the groups that it leads: their wall time, leadership, replicas
// and keys.
type controllers struct {
	clock    clocksync.Monitor
	leader   rebalance.Leader
	repairer rebalance.Repairer
	migrator migration.Migrator
}

// handlers returns the RPC handlers that the controllers call on other nodes.
func (c *controllers) handlers() []map[string]rpc.Handler {
	return []map[string]rpc.Handler{c.clock.Handlers(), c.leader.Handlers(), c.migrator.Handlers()}
}

func (c *controllers) start(tasks *tasks.Tasks) {
	for _, run := range []func(){
		c.clock.Run, c.migrator.Run, c.repairer.Run,
		c.leader.ReturnToPreferred, c.leader.TransferIfUnfit, c.leader.TransferIfDiskSlow, c.leader.TransferIfUnreachable,
		c.leader.ChangeMembers,
	} {
		tasks.Go(run)
	}
}

func (n *Node) wireControllers(clocks *clocksync.Clocks) {
	c, conf := &n.controllers, n.cfg.Config
	c.clock = clocksync.Monitor{
		Clocks:     clocks,
		Peers:      n.peers,
		Tasks:      &n.tasks,
		Log:        n.log,
		Wall:       n.cfg.Wall,
		Uptime:     n.cfg.Uptime,
		GroupTimes: n.groupTimes,
		SetTime:    n.setTime,
		CanSetTime: n.survey.CheckSetTime,
		Greet: func(ctx context.Context, node string) {
			if addr, ok := n.ports.book.Addr(node); ok {
				_, _ = n.membership.Greet(ctx, addr)
			}
		},
	}
	c.leader = rebalance.Leader{
		Node:      n.ID(),
		Region:    conf.Region,
		HomeDelay: n.cfg.Settle,
		Log:       n.log,
		Tasks:     &n.tasks,
		State:     &n.state,
		Peers:     n.peers,
		Survey:    &n.survey,
		Writes:    &n.disk.Writes,
		Space:     n.disk.Space,
		Groups:    n.localGroups,
		DialledBy: func(node string, within time.Duration) bool { return n.ports.mux.DialledBy(node, within) },
	}
	c.repairer = rebalance.Repairer{
		Node:      n.ID(),
		Delay:     conf.RepairAfter,
		Log:       n.log,
		Tasks:     &n.tasks,
		State:     &n.state,
		Survey:    &n.survey,
		HasMirror: conf.Mirror.Has,
		LastHeard: n.membership.LastHeard,
		Record: func(node, what string) {
			n.telemetry.sampler.AddEvent(history.Event{At: time.Now().UnixMilli(), Node: node, What: what})
		},
	}
	c.migrator = migration.Migrator{
		Log:         n.log,
		Tasks:       &n.tasks,
		State:       &n.state,
		Table:       &n.backend.table,
		Peers:       n.peers,
		Survey:      &n.survey,
		Router:      n.backend.router.Load,
		Groups:      n.localGroups,
		OnFinish:    n.commands.admin.AnnounceMigration,
		Limits:      migration.DefaultLimits(),
		KeyCommands: func() int64 { return n.clients.server.Meter().KeyCommands() },
	}
	if hook := n.cfg.Hooks.Migration; hook != nil {
		hook(&c.migrator.Limits)
	}
}

// groupTimes yields the replicated wall-clock time of each group that this node leads, if it has been set.
func (n *Node) groupTimes(yield func(string, time.Time) bool) {
	for name := range n.localGroups() {
		if at, ok := n.Time(name); ok && !yield(name, at) {
			return
		}
	}
}

// setTime sets a group's wall time to the time that most nodes agree on, and returns the adjustment.
func (n *Node) setTime(name string) (by time.Duration, err error) {
	table := dataCommands
	if name == placement.System {
		table = systemCommands
	}
	replies, err := n.state.Run(n.tasks.Ctx, name, []command.Call{table.Call(fsm.SetTime)})
	if err != nil {
		return 0, err
	}
	return time.Duration(replies[0].Int) * time.Millisecond, nil
}
