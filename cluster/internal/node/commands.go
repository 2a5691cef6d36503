package node

import (
	"crypto/rand"
	"encoding/hex"
	"slices"

	"phonond/cluster/internal/commands/admin"
	"phonond/cluster/internal/commands/backup"
	"phonond/cluster/internal/commands/info"
	"phonond/cluster/internal/commands/lockquery"
	"phonond/cluster/internal/commands/scripting"
	"phonond/cluster/internal/route/sessionlease"
	"phonond/cluster/shared/bulk"
	"phonond/redisproto"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// localCommands are the commands that a node handles itself instead of routing them to a group.
type localCommands struct {
	admin     *admin.Commands
	backup    *backup.Commands
	info      *info.Commands
	locks     *lockquery.Commands
	functions *scripting.Commands
}

func (n *Node) newLocalCommands() *localCommands {
	functions := n.newFunctionCommands()
	backups := n.newBackupCommands(functions)
	return &localCommands{
		admin:     n.newAdminCommands(backups),
		backup:    backups,
		info:      n.newInfoCommands(),
		locks:     n.locks,
		functions: functions,
	}
}

// all returns the commands to register with the Redis server.
func (c *localCommands) all(b *backend) []redisproto.Command {
	sessions := sessionlease.Commands(b.sessions)
	operators := c.admin.HidePrefixes(slices.Concat(c.admin.All(), c.backup.All()))
	list := slices.Concat(sessions, operators, c.info.All(), c.locks.All())
	return b.requireRunning(append(list, c.functions.Command()))
}

// requireRunning wraps commands to reply LOADING until the node is running, except those with the Loading flag.
func (b *backend) requireRunning(list []redisproto.Command) []redisproto.Command {
	for i := range list {
		c := &list[i]
		b.requireRunning(c.Subs)
		if run := c.Run; run != nil && !c.Has(command.Loading) {
			c.Run = func(client *redisproto.Client, args [][]byte) resp.Value {
				if !b.groups.Running() {
					return b.startup.loading()
				}
				return run(client, args)
			}
		}
	}
	return list
}

func (n *Node) newFunctionCommands() *scripting.Commands {
	return &scripting.Commands{
		Scripts: n.scripts,
		State:   n.state,
		Peers:   n.peers,
		Router:  &n.late.router,
		Groups:  n.groups,
		Memory:  n.memory,
	}
}

func (n *Node) newBackupCommands(libraries backup.Libraries) *backup.Commands {
	pacer := bulk.NewPacer(bulk.Backups, bulk.CounterRate(n.reporter.requestsServed))
	return &backup.Commands{
		Readers:   backup.Readers{Pacer: pacer},
		State:     n.state,
		Table:     &n.table,
		Peers:     n.peers,
		Survey:    n.survey,
		Router:    &n.late.router,
		Groups:    n.groups,
		Libraries: libraries,
		HasMirror: n.cfg.Config.Mirror.Has,
		Server:    &n.late.server,
		Tasks:     &n.tasks,
		Log:       n.log,
	}
}

func (n *Node) newAdminCommands(backups *backup.Commands) *admin.Commands {
	return &admin.Commands{
		Config:      n.cfg.Config,
		Region:      n.cfg.Config.Region,
		Version:     n.cfg.Version,
		Started:     n.started,
		Log:         n.log,
		State:       n.state,
		Table:       &n.table,
		Peers:       n.peers,
		Survey:      n.survey,
		Clock:       n.controllers.clock,
		Migrator:    n.controllers.migrator,
		History:     &n.telemetry.sampler.Recorder,
		Archive:     n.telemetry.archive,
		Leader:      n.controllers.leader,
		Membership:  n.membership,
		Router:      &n.late.router,
		Groups:      n.groups,
		Backup:      backups,
		LocalReads:  n.localReads,
		Replicas:    &n.late.replicas,
		HasMirror:   n.cfg.Config.Mirror.Has,
		Gossip:      &n.late.gossip,
		Files:       n.newConfigFiles(),
		CheckConfig: n.cfg.CheckConfig,
	}
}

func (n *Node) newInfoCommands() *info.Commands {
	runID := make([]byte, 20)
	rand.Read(runID) // never fails
	return &info.Commands{
		Version:    n.cfg.Version,
		Config:     n.cfg.Config,
		Started:    n.started,
		RunID:      hex.EncodeToString(runID),
		State:      n.state,
		Table:      &n.table,
		Peers:      n.peers,
		Survey:     n.survey,
		Router:     &n.late.router,
		Server:     &n.late.server,
		Groups:     n.groups,
		Membership: n.membership,
		Gate:       n.restoreGate,
		Disk:       n.dir.disk,
		Mirror:     n.groups,
		Broker:     n.broker,
		Fencing:    &n.fencing,
		Memory:     n.memory,
	}
}
