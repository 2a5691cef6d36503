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
	"phonond/cluster/internal/commands/settings"
	"phonond/cluster/internal/mirrortoredis"
	"phonond/cluster/internal/peer/gossip"
	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/route/sessionlease"
	"phonond/cluster/shared/bulk"
	"phonond/redisproto"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// localCommands are the commands that a node handles itself instead of routing them to a group.
type localCommands struct {
	admin     admin.Commands
	backup    backup.Commands
	info      info.Commands
	locks     lockquery.Commands
	functions scripting.Commands
	settings  settings.Shared // what CONFIG SET has stored for all nodes
}

// all returns the commands to register with the Redis server.
func (c *localCommands) all(b *backend) []redisproto.Command {
	sessions := sessionlease.Commands(func() *sessionlease.Sessions { return b.router.Load().Sessions })
	list := slices.Concat(sessions, c.admin.All(), c.backup.All(), c.info.All(), c.locks.All())
	return b.requireRunning(append(list, c.functions.Command()))
}

// handlers returns the RPC handlers that the commands call on other nodes.
func (c *localCommands) handlers() []map[string]rpc.Handler {
	return []map[string]rpc.Handler{c.admin.Handlers(), c.backup.Handlers(), c.functions.Handlers()}
}

// requireRunning wraps commands to reply LOADING until the node is running, except those with the Loading flag.
func (b *backend) requireRunning(list []redisproto.Command) []redisproto.Command {
	for i := range list {
		c := &list[i]
		b.requireRunning(c.Subs)
		if run := c.Run; run != nil && !c.Has(command.Loading) {
			c.Run = func(client *redisproto.Client, args [][]byte) resp.Value {
				if !b.isRunning() {
					return b.loading()
				}
				return run(client, args)
			}
		}
	}
	return list
}

func (n *Node) wireCommands() {
	c := &n.commands
	b := &n.backend
	conf := n.cfg.Config
	run := make([]byte, 20)
	rand.Read(run) // never fails
	c.info = info.Commands{
		Source:  n.metricsSource(),
		Config:  conf,
		Started: n.started,
		RunID:   hex.EncodeToString(run),
		Memory:  &n.memory,
		State:   &n.state,
		Table:   &b.table,
		Peers:   n.peers,
		Survey:  &n.survey,
		Router:  b.router.Load,
		Nodes:   n.membership.Nodes,
	}
	c.locks = lockquery.Commands{State: &n.state, Table: &b.table, Router: b.router.Load}
	c.functions = scripting.Commands{
		Scripts:    b.scripts,
		State:      &n.state,
		Peers:      n.peers,
		Router:     b.router.Load,
		Groups:     n.localGroups,
		Supported:  func() int { return n.membership.Supported("") },
		MemoryFull: n.memory.Full,
	}
	c.backup = backup.Commands{
		State:     &n.state,
		Table:     &b.table,
		Peers:     n.peers,
		Survey:    &n.survey,
		Router:    b.router.Load,
		Groups:    n.localGroups,
		Libraries: c.functions.Parse,
		HasMirror: conf.Mirror.Has,
		Server:    n.clients.Server,
		Tasks:     &n.tasks,
		Log:       n.log,
	}
	c.backup.Readers.Pacer = bulk.NewPacer(bulk.Backups, bulk.CounterRate(n.requestsServed))
	c.admin = admin.Commands{
		Config:          conf,
		Region:          conf.Region,
		Version:         n.cfg.Version,
		Started:         n.started,
		Log:             n.log,
		HasMirror:       conf.Mirror.Has,
		State:           &n.state,
		Table:           &b.table,
		Peers:           n.peers,
		Survey:          &n.survey,
		Router:          b.router.Load,
		Groups:          n.localGroups,
		Clock:           &n.controllers.clock,
		Migrator:        &n.controllers.migrator,
		Leader:          &n.controllers.leader,
		Membership:      n.membership,
		History:         &n.telemetry.sampler.Recorder,
		Archive:         &n.telemetry.archive,
		FileWarnings:    n.fileWarnings,
		CheckConfig:     n.cfg.CheckConfig,
		LocalReads:      b.localReads.Answered,
		EverywhereReads: b.localReads.AnsweredLatest,
		ClientRate:      c.backup.ClientRate,
		Mirror:          func() mirrortoredis.Mirror { return n.replicas.Mirror },
		Gossip:          func() []gossip.Member { return n.ports.gossip.Members() },
	}
}

// requestsServed returns the number of client commands that this node has handled plus the requests that its
// replicas have applied.
func (n *Node) requestsServed() int64 {
	total := n.clients.server.Stats().Commands.Load()
	for _, s := range n.Statuses() {
		total += s.Requests
	}
	return total
}
