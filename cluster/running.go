package cluster

import (
	"context"
	"maps"
	"slices"

	"phonond/cluster/group"
	"phonond/cluster/membership"
	"phonond/cluster/metadata"
	"phonond/cluster/mirror"
	"phonond/cluster/placement"
	"phonond/cluster/route"
	"phonond/cluster/rpc"
	"phonond/cluster/transport"
	"phonond/fsm/system"
)

// running is a node that has found its cluster. It has all that commands need: they are its methods, or
// get it as an argument, so none of them has to check whether the node runs.
//
// A value in [Node.running] never changes, so it is read without a lock. To open or close a group, call
// [Node.regroup]. A command may keep the value that it was called with; code that lives longer has to load
// Node.running each time.
type running struct {
	*Node  // what a node has from its start
	router *route.Router
	groups map[string]*group.Group // the replicas on this node, by the names of their groups
	// former has the replicas from earlier lives of their groups, until keepReplicas closes them. Nothing else may
	// use them.
	former map[string]*group.Group
	mirror *mirror.Mirror // nil if this region has none
}

// open opens the mirror, the groups and the router. After an error, [Node.stop] closes what it has
// opened.
func (n *running) open(g *membership.Genesis) error {
	if err := n.openMirror(); err != nil {
		return err
	}
	n.membership.MeetAll(g)
	if err := n.openGroups(g); err != nil {
		return err
	}
	n.openRouter()
	n.openSessions()
	return nil
}

func (n *running) openRouter() {
	for _, answers := range []map[string]rpc.Handler{n.answers(), n.survey.Answers(), n.membership.Answers(), n.lead.Answers(), n.operate.Answers(), n.backup.Answers(), n.moves.Answers(), n.libraries.Answers()} {
		n.peers.Register(answers)
	}
	n.router = route.New(route.Config{
		Peers: n.peers, Home: n.homeGroup(), Table: n.table.Load,
		Regions:  n.regionNames,
		Replicas: n.replicas,
		Voters:   n.votersOf,
		Life:     n.lifeOf,
		Commands: dataCommands, Compile: n.scripts.Compile, LockScript: n.scripts.LockScript,
		MayWait: n.waitsForIntent, Timeout: n.cfg.Config.RequestTimeout,
	})
	n.state.Run = n.router.Run
	n.state.UseAll = func(ctx context.Context, epoch uint64) []string { return n.running.Load().followAll(ctx, epoch) }
	n.state.Use = func(ctx context.Context, epoch uint64) bool { return n.running.Load().followUntil(ctx, epoch) }
}

// regroup replaces the value of running by a copy with other groups.
func (n *Node) regroup(change func(next *running)) {
	for {
		now := n.running.Load()
		next := *now
		next.groups, next.former = maps.Clone(now.groups), maps.Clone(now.former)
		if next.former == nil {
			next.former = map[string]*group.Group{}
		}
		change(&next)
		if n.running.CompareAndSwap(now, &next) {
			return
		}
	}
}

// retire stops the use of replicas from earlier lives of their groups.
func (n *Node) retire(s *system.State) {
	r := n.running.Load()
	if r == nil {
		return
	}
	for name, g := range r.groups {
		if metadata.Outdated(s, name, g.Replica()) {
			n.retireReplica(g)
		}
	}
}

// retireReplica stops the use of a replica from an earlier life, unless that was done before.
func (n *Node) retireReplica(g *group.Group) {
	first := false
	n.regroup(func(next *running) {
		if first = next.groups[g.Name()] == g; first {
			delete(next.groups, g.Name())
			next.former[g.Name()] = g
		}
	})
	if first {
		n.readiness.restart()
		g.Isolate() // else the old leader, which may not know of the recovery yet, could still get a majority for its entries
	}
	if m := n.running.Load().mirror; first && m != nil && g.Name() != placement.System {
		m.Remove(g.Name())
	}
}

// run opens the node for commands and for the links of other nodes, and starts the node's own tasks.
func (n *Node) run(r *running) {
	n.running.Store(r)
	n.retire(n.state.Load()) // before anybody uses a replica from the time before its group was recovered
	links := n.mux.Handle(transport.Link, "")
	n.tasks.Go(func() { n.peers.Serve(links) })
	for _, task := range []func(){n.membership.TellPositions, n.watchClocks, n.followSystem, n.membership.FindAgain, n.lead.PreferHome, n.lead.Shed, n.lead.LeaveSlowDisk, n.membership.CompleteChanges, n.lead.ChangeMembers, n.keepReplicas, n.moves.Run, n.backup.Run, n.setEverywhere, n.keepRegistered, n.becomeReady} {
		n.tasks.Go(task)
	}
}

// homeGroup returns the group in which clients of this node open sessions: the group of this region, or
// that of the first region that can have keys if this region can have none.
func (n *running) homeGroup() string {
	owners := n.keyRegions()
	if slices.Contains(owners, n.self.Region) {
		return n.self.Region
	}
	return owners[0]
}

// keyRegions returns the regions that can have keys.
func (n *running) keyRegions() []string { return n.table.Load().Owners(n.regionNames()) }

func (n *running) regionNames() []string { return n.state.Load().RegionNames() }

// replicas returns the nodes to ask who leads a group. A node that leaves is asked, too, because it may
// lead until others have its replicas.
func (n *running) replicas(name string) []string {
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

func (n *running) votersOf(group string) []string {
	if g := n.state.Load().Group(group); g != nil {
		return g.Voters
	}
	return nil
}

func (n *running) lifeOf(group string) uint64 {
	if g := n.state.Load().Group(group); g != nil {
		return g.Born
	}
	return 0
}

func (n *running) close() {
	if n.mirror != nil {
		n.mirror.Close()
	}
	for _, g := range slices.Concat(slices.Collect(maps.Values(n.groups)), slices.Collect(maps.Values(n.former))) {
		if err := g.Close(); err != nil {
			n.log.Error("could not close the group's storage", "group", g.Name(), "error", err)
		}
	}
}
