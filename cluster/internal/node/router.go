package node

import (
	"slices"

	"phonond/cluster/internal/route"
	"phonond/cluster/internal/route/sessionlease"
	"phonond/redisproto/feature"
)

// newRouter registers the RPC handlers, and returns a router with its session service.
func (n *Node) newRouter() *route.Router {
	for _, handlers := range append(slices.Concat(n.controllers.handlers(), n.commands.handlers()),
		n.state.Handlers(), n.replicas.Handlers(), n.survey.Handlers(), n.membership.Handlers(), n.sentinel.Handlers()) {
		n.peers.Register(handlers)
	}
	b := &n.backend
	r := route.New(route.Config{
		Peers:        n.peers,
		Groups:       n.localGroups,
		Home:         n.homeGroup(),
		Table:        b.table.Load,
		Regions:      n.state.Regions,
		Replicas:     n.state.LeaderCandidates,
		Voters:       n.state.Voters,
		Generation:   n.state.Generation,
		Commands:     dataCommands,
		Compile:      b.scripts.Compile,
		LockScript:   b.scripts.LockScript,
		FailScript:   b.scripts.FailScript,
		Supports:     n.state.Supports,
		MayWait:      b.everywhere.WaitsForIntent,
		Timeout:      n.cfg.Config.RequestTimeout,
		ProposerIdle: n.cfg.Hooks.ProposerIdle,
	})
	n.state.Run = r.Run
	r.Sessions = sessionlease.New(sessionlease.Config{
		Home:       n.homeGroup(),
		Groups:     n.state.Regions,
		Run:        r.Run,
		Owner:      r.Owner,
		Commands:   dataCommands,
		ErrorReply: route.ErrorReply,
		Timeout:    n.cfg.Config.RequestTimeout,
		Detached:   r.Detached(),
		Log:        n.log,
		CanDrain:   n.canDrainSessions,
		Peers:      n.peers,
		CanAdopt:   func() bool { return n.state.Supports(feature.Attempts) },
	})
	n.peers.Register(r.Sessions.Handlers())
	return r
}

// canDrainSessions reports whether closing a session may be spread over several log entries.
func (n *Node) canDrainSessions() bool { return n.state.Supports(feature.Merge) }

// homeGroup returns the group in which this node's clients open sessions: the local region's group or, if that
// region stores no keys, the first group that does.
func (n *Node) homeGroup() string {
	owners := n.backend.table.Load().Owners(n.state.Regions())
	if slices.Contains(owners, n.cfg.Config.Region) {
		return n.cfg.Config.Region
	}
	return owners[0]
}
