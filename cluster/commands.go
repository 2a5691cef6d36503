package cluster

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"net"
	"slices"
	"time"

	"phonond/cluster/admin"
	"phonond/cluster/admin/backup"
	"phonond/cluster/gossip"
	"phonond/cluster/health"
	"phonond/cluster/mirror"
	"phonond/cluster/rebalance"
	"phonond/cluster/route"
	"phonond/cluster/rpc"
	"phonond/cluster/scripting"
	"phonond/cluster/transport"
	"phonond/fsm/system"
	"phonond/redisproto"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// commands returns the commands that this node answers by itself.
func (n *Node) commands() []redisproto.Command {
	return n.afterStart(slices.Concat(n.sessionCommands(), n.operate.Rows(), n.backup.Rows(), n.inform.Rows(), []redisproto.Command{n.libraries.Row()}))
}

// afterStart makes commands reply with an error until the node runs, unless they have the flag Loading.
func (n *Node) afterStart(list []redisproto.Command) []redisproto.Command {
	for i := range list {
		c := &list[i]
		n.afterStart(c.Subs)
		if run := c.Run; run != nil && !c.Has(command.Loading) {
			c.Run = func(client *redisproto.Client, args [][]byte) resp.Value {
				if n.running.Load() == nil {
					return n.loading()
				}
				return run(client, args)
			}
		}
	}
	return list
}

// openCommands gives the packages whose commands this node answers what they need of it.
func (n *Node) openCommands() {
	n.peers = rpc.New(rpc.Config{
		Self: n.self.ID, Ctx: n.ctx, Nodes: func() []string { return n.state.Load().NodeIDs() },
		Groups: n.groupsHere, Commands: dataCommands, System: systemCommands, Log: n.log,
		Dial: func(ctx context.Context, node string) (net.Conn, error) {
			return n.mux.DialNode(ctx, node, transport.Link, "", 0)
		},
	})
	n.peers.OnNotify = n.bus.receive
	n.survey = &health.Survey{Peers: n.peers, State: &n.state, Here: n.Statuses, Closed: n.closed, Paused: func() error { return n.resp.Paused() }}
	n.membership.Peers, n.membership.Survey = n.peers, n.survey
	n.lead = &rebalance.Lead{
		Node: n.self.ID, Region: n.self.Region, Settle: n.cfg.Settle, Log: n.log, Tasks: &n.tasks, State: &n.state, Peers: n.peers,
		Survey: n.survey, Writes: &n.disk.writes, Space: n.disk.space, Groups: n.groupsHere, Follow: n.follow,
	}
	router := func() *route.Router {
		if r := n.running.Load(); r != nil {
			return r.router
		}
		return nil
	}
	heard := func() []gossip.Member { return n.gossip.Members() }
	run := make([]byte, 20)
	rand.Read(run) // never fails
	n.inform = admin.InfoCommands{
		Source: n.source(), Config: n.cfg.Config, Started: n.started, RunID: hex.EncodeToString(run),
		State: &n.state, Table: &n.table, Peers: n.peers, Survey: n.survey, Router: router, Nodes: n.nodes, Heard: heard,
		Process: func() (now redisproto.Memory, peak, limit int64) {
			return n.memory.used(), n.memory.peak.Load(), n.memory.limit.Load()
		},
	}
	n.backup = backup.Commands{State: &n.state, Table: &n.table, Peers: n.peers, Survey: n.survey, Router: router, Groups: n.groupsHere, Libraries: n.libraries.Parse, Tasks: &n.tasks, Log: n.log}
	n.backup.Readers.Served = n.served
	n.moves = rebalance.Moves{
		Log: n.log, Tasks: &n.tasks, State: &n.state, Table: &n.table, Peers: n.peers, Survey: n.survey, Router: router, Groups: n.groupsHere,
		Tell:  func(ctx context.Context, epoch uint64) { n.running.Load().confirm(ctx, epoch) },
		Ended: n.operate.AnnounceMove,
	}
	n.libraries = scripting.Commands{
		Scripts: n.scripts, State: &n.state, Peers: n.peers, Router: router, Groups: n.groupsHere,
		Supported: func() int { return n.membership.Supported("") }, MemoryFull: n.memory.full,
	}
	n.operate = admin.Commands{
		Config: n.cfg.Config, Region: n.self.Region, Version: n.cfg.Version, Started: n.started, Log: n.log,
		State: &n.state, Table: &n.table, Peers: n.peers, Survey: n.survey, Clocks: n.clocks, Moves: &n.moves, Hour: &n.hour.Recorder, Lead: n.lead,
		Member: n.membership, Router: router, NearReads: n.near.Answered, ReadsEverywhere: n.near.AnsweredLatest,
		Mirror:  func() *mirror.Mirror { return n.running.Load().mirror },
		Mirrors: n.mirrors, Nodes: n.nodes, Heard: heard,
		Certificates: n.askCertificates,
		BadConfigs:   n.askConfigs,
		ReadClocks:   n.readClocks,
		SetTime:      func(group string) (time.Duration, error) { return n.running.Load().setTime(group) },
	}
}

// served returns how many commands of clients this node has answered, and how many requests its replicas
// have applied.
func (n *Node) served() int64 {
	total := n.resp.Stats().Commands.Load()
	for _, s := range n.Statuses() {
		total += s.Requests
	}
	return total
}

// nodes returns the nodes of the cluster, sorted by region and id, with the last address that is known
// of each.
func (n *Node) nodes() []system.Node {
	state := n.state.Load()
	list := slices.Clone(state.Nodes)
	heard := map[string]int{}
	for i, node := range list {
		heard[node.ID] = i
	}
	for _, m := range n.book.All() {
		if i, ok := heard[m.ID]; ok && m.Incarnation >= list[i].Incarnation {
			list[i].ClusterAddr, list[i].RESPAddr, list[i].GossipAddr = m.ClusterAddr, m.RESPAddr, m.GossipAddr
			list[i].Version, list[i].Incarnation = m.Version, m.Incarnation
		}
	}
	if i, ok := heard[n.self.ID]; ok {
		list[i] = n.me()
	}
	order := map[string]int{}
	for i, r := range n.cfg.Config.Regions.Names() {
		order[r] = i
	}
	slices.SortFunc(list, func(a, b system.Node) int {
		if a.Region != b.Region {
			return order[a.Region] - order[b.Region]
		}
		return cmp.Compare(a.ID, b.ID)
	})
	return list
}
