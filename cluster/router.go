package cluster

import (
	"slices"
	"time"

	"phonond/cluster/placement"
	"phonond/cluster/route"
	"phonond/cluster/rpc"
	"phonond/cluster/sessionlease"
	"phonond/fsm"
	"phonond/fsm/system"
	"phonond/redisproto/command"
)

// newRouter registers the RPC handlers, and returns a router with its session service.
func (n *Node) newRouter() *route.Router {
	for _, handlers := range []map[string]rpc.Handler{
		n.state.Handlers(), n.replicas.Handlers(), n.clock.Handlers(), n.survey.Handlers(),
		n.membership.Handlers(), n.leader.Handlers(), n.admin.Handlers(), n.backup.Handlers(), n.migrator.Handlers(), n.libraries.Handlers(),
		n.sentinel.Handlers(),
	} {
		n.peers.Register(handlers)
	}
	r := route.New(route.Config{
		Peers: n.peers, Groups: n.localGroups, Home: n.homeGroup(), Table: n.table.Load,
		Regions:    n.regionNames,
		Replicas:   n.leaderCandidates,
		Voters:     n.votersOf,
		Generation: n.generationOf,
		Commands:   dataCommands, Compile: n.scripts.Compile, LockScript: n.scripts.LockScript, FailScript: n.scripts.FailScript,
		Supports: n.state.Supports, MayWait: n.localReads.WaitsForIntent, Timeout: n.cfg.Config.RequestTimeout,
	})
	n.state.Run = r.Run
	r.Sessions = sessionlease.New(sessionlease.Config{
		Home: n.homeGroup(), Groups: n.regionNames, Run: r.Run, Owner: r.Owner, Commands: dataCommands,
		ErrorReply: route.ErrorReply, Timeout: n.cfg.Config.RequestTimeout,
		Detached: r.Detached(), Log: n.log, CanDrain: n.canDrainSessions,
	})
	return r
}

// canDrainSessions reports whether closing a session may be spread over several log entries.
func (n *Node) canDrainSessions() bool { return n.state.Supports(system.FeatureMerge) }

// homeGroup returns the group in which this node's clients open sessions: the local region's group or, if that
// region stores no keys, the first group that does.
func (n *Node) homeGroup() string {
	owners := n.table.Load().Owners(n.regionNames())
	if slices.Contains(owners, n.self.Region) {
		return n.self.Region
	}
	return owners[0]
}

func (n *Node) regionNames() []string { return n.state.Load().RegionNames() }

// leaderCandidates returns the nodes to query for a group's leader. It includes leaving nodes, which may lead
// until their replicas have moved.
func (n *Node) leaderCandidates(name string) []string {
	s := n.state.Load()
	g := s.Group(name)
	if g == nil {
		return nil
	}
	list := g.Replicas()
	for _, node := range s.Nodes {
		if node.Leaving && !slices.Contains(list, node.ID) {
			list = append(list, node.ID)
		}
	}
	return list
}

func (n *Node) votersOf(group string) []string {
	if g := n.state.Load().Group(group); g != nil {
		return g.Voters
	}
	return nil
}

func (n *Node) generationOf(group string) uint64 {
	if g := n.state.Load().Group(group); g != nil {
		return g.RecoveryGen
	}
	return 0
}

// setTime sets a group's wall time to the time that most nodes agree on, and returns the adjustment.
func (n *Node) setTime(name string) (by time.Duration, err error) {
	table := dataCommands
	if name == placement.System {
		table = systemCommands
	}
	replies, err := n.state.Run(n.ctx, name, []command.Call{table.Call(fsm.SetTime)})
	if err != nil {
		return 0, err
	}
	return time.Duration(replies[0].Int) * time.Millisecond, nil
}
