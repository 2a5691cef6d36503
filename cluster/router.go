package cluster

import (
	"slices"
	"time"

	"phonond/cluster/placement"
	"phonond/cluster/route"
	"phonond/cluster/rpc"
	"phonond/cluster/session"
	"phonond/fsm"
	"phonond/fsm/system"
	"phonond/redisproto/command"
)

// newRouter registers the RPC handlers, and returns a router with its session service.
func (n *Node) newRouter() *route.Router {
	for _, handlers := range []map[string]rpc.Handler{
		n.state.Handlers(), n.replicas.Handlers(), n.clock.Handlers(), n.survey.Answers(),
		n.membership.Answers(), n.lead.Answers(), n.operate.Answers(), n.backup.Answers(), n.moves.Answers(), n.libraries.Handlers(),
	} {
		n.peers.Register(handlers)
	}
	r := route.New(route.Config{
		Peers: n.peers, Home: n.homeGroup(), Table: n.table.Load,
		Regions:    n.regionNames,
		Replicas:   n.leaderCandidates,
		Voters:     n.votersOf,
		Generation: n.lifeOf,
		Commands:   dataCommands, Compile: n.scripts.Compile, LockScript: n.scripts.LockScript,
		MayWait: n.near.WaitsForIntent, Timeout: n.cfg.Config.RequestTimeout,
	})
	n.state.Run = r.Run
	r.Sessions = session.New(session.Config{
		Home: n.homeGroup(), Groups: n.regionNames, Run: r.Run, Owner: r.Owner, Commands: dataCommands,
		ErrorReply: route.ErrorReply, Timeout: n.cfg.Config.RequestTimeout,
		Detached: r.Detached(), Log: n.log, CanDrain: n.drains,
	})
	return r
}

// drains reports whether the end of a session may be spread over several entries.
func (n *Node) drains() bool { return n.state.Supports(system.FeatureMerge) }

// homeGroup returns the group in which clients of this node open sessions: the group of this region, or
// that of the first region that can have keys if this region can have none.
func (n *Node) homeGroup() string {
	owners := n.table.Load().Owners(n.regionNames())
	if slices.Contains(owners, n.self.Region) {
		return n.self.Region
	}
	return owners[0]
}

func (n *Node) regionNames() []string { return n.state.Load().RegionNames() }

// leaderCandidates returns the nodes to ask who leads a group. A node that leaves is asked, too, because it may
// lead until others have its replicas.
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

func (n *Node) lifeOf(group string) uint64 {
	if g := n.state.Load().Group(group); g != nil {
		return g.RecoveryGen
	}
	return 0
}

// setTime sets the time of day in a group to that of the majority, and returns by how much it has changed.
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
