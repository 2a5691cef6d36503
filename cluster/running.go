package cluster

import (
	"slices"

	"phonond/cluster/membership"
	"phonond/cluster/route"
	"phonond/cluster/rpc"
	"phonond/cluster/session"
	"phonond/cluster/transport"
	"phonond/fsm/system"
)

// running is a node that has found its cluster and opened its replicas.
type running struct {
	*Node
	router *route.Router
}

// open opens the mirror, the groups and the router. After an error, [Node.stop] closes what it has
// opened.
func (n *running) open(g *membership.Genesis) error {
	if err := n.replicas.Open(g, n.target, &n.table); err != nil {
		return err
	}
	n.openRouter()
	n.openSessions()
	return nil
}

func (n *running) openRouter() {
	for _, answers := range []map[string]rpc.Handler{n.state.Handlers(), n.replicas.Handlers(), n.clock.Handlers(), n.survey.Answers(), n.membership.Answers(), n.lead.Answers(), n.operate.Answers(), n.backup.Answers(), n.moves.Answers(), n.libraries.Handlers()} {
		n.peers.Register(answers)
	}
	n.router = route.New(route.Config{
		Peers: n.peers, Home: n.homeGroup(), Table: n.table.Load,
		Regions:    n.regionNames,
		Replicas:   n.leaderCandidates,
		Voters:     n.votersOf,
		Generation: n.lifeOf,
		Commands:   dataCommands, Compile: n.scripts.Compile, LockScript: n.scripts.LockScript,
		MayWait: n.near.WaitsForIntent, Timeout: n.cfg.Config.RequestTimeout,
	})
	n.state.Run = n.router.Run
}

func (n *running) openSessions() {
	r := n.router
	r.Sessions = session.New(session.Config{
		Home: n.homeGroup(), Groups: n.regionNames, Run: r.Run, Owner: r.Owner, Commands: dataCommands,
		ErrorReply: route.ErrorReply, Timeout: n.cfg.Config.RequestTimeout,
		Detached: r.Detached(), Log: n.log, CanDrain: n.drains,
	})
}

// drains reports whether the end of a session may be spread over several entries.
func (n *Node) drains() bool { return n.supports(system.FeatureMerge) }

// run opens the node for commands and for the links of other nodes, and starts the node's own tasks.
func (n *Node) run(r *running) {
	n.running.Store(r)
	n.replicas.RetireOutdated(n.state.Load()) // before anybody uses a replica from the time before its group was recovered
	links := n.mux.Handle(transport.Link, "")
	n.tasks.Go(func() { n.peers.Serve(links) })
	for _, task := range []func(){n.membership.TellPositions, n.clock.Run, n.followSystem, n.membership.FindAgain, n.lead.PreferHome, n.lead.Shed, n.lead.LeaveSlowDisk, n.membership.CompleteChanges, n.lead.ChangeMembers, n.replicas.Run, n.moves.Run, n.backup.Run, n.near.SyncPrefixes, n.near.KeepRegistered, n.probes.Run} {
		n.tasks.Go(task)
	}
}

// homeGroup returns the group in which clients of this node open sessions: the group of this region, or
// that of the first region that can have keys if this region can have none.
func (n *Node) homeGroup() string {
	owners := n.keyRegions()
	if slices.Contains(owners, n.self.Region) {
		return n.self.Region
	}
	return owners[0]
}

// keyRegions returns the regions that can have keys.
func (n *Node) keyRegions() []string { return n.table.Load().Owners(n.regionNames()) }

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
