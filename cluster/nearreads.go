package cluster

import (
	"context"
	"slices"
	"strings"

	"phonond/cluster/admin/backup"
	"phonond/cluster/localread"
	"phonond/cluster/metadata"
	"phonond/cluster/placement"
	"phonond/cluster/route"
	"phonond/fsm/system"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// nearReads returns what answers the reads of clients from the replicas here. It works when the node runs.
func (n *Node) nearReads() *localread.Reads {
	return &localread.Reads{
		MaxAge: n.cfg.Config.MaxStaleness, Uptime: n.cfg.Uptime, Position: dataCommands.Call("position"),
		Able: func() bool { return n.running.Load() != nil && !n.restoring.Load() && n.supports(system.FeatureRepair) },
		Replica: func(group string) localread.Replica {
			if g := n.groupsHere()[group]; g != nil {
				return g
			}
			return nil
		},
		AsReads: func(calls []command.Call) []command.Call { return n.running.Load().router.AsReads(calls) },
		Owner:   func(c command.Call) (string, bool) { return n.running.Load().router.Owner(c) },
		Run: func(ctx context.Context, group string, calls []command.Call) ([]resp.Value, error) {
			r := n.running.Load()
			if r == nil {
				return nil, metadata.ErrNotUp
			}
			return r.router.Run(ctx, group, calls)
		},
		Everywhere: n.readEverywhere,
		Move: func() (uint64, bool) {
			s := n.state.Load()
			if s.Move == nil {
				return s.LastMove, false
			}
			return s.Move.Number, true
		},
		Spec: func(args [][]byte) *command.Spec {
			if c := dataCommands.Lookup(args); c != nil {
				return &c.Spec
			}
			return nil
		},
		Neighbours: n.neighbours,
		Ask: func(ctx context.Context, node string, question []byte) ([]byte, error) {
			return n.peers.Call(ctx, node, "near", question)
		},
		Later: func(f func(ctx context.Context)) { n.tasks.Go(func() { f(n.ctx) }) },
	}
}

// readEverywhere reports whether all keys of a call are read in every region. Below feature level 5 none is: a
// released node of this region would answer by rules that are not safe across keys.
func (n *Node) readEverywhere(c *command.Call) bool {
	covered, all := n.coveredKeys(c)
	return covered > 0 && covered == all && n.supports(system.FeatureMerge)
}

// waitsForIntent reports whether a call may change a key that is read in every region: it names one, or names no key at all.
func (n *Node) waitsForIntent(c command.Call) bool {
	if s := n.state.Load(); s == nil || len(s.Everywhere) == 0 || !c.Spec.Has(command.Write) {
		return false
	}
	covered, all := n.coveredKeys(&c)
	return covered > 0 || all == 0
}

// keepRegistered prepares all groups for such calls of this node.
func (n *Node) keepRegistered() {
	for n.tasks.Pause(registerEvery, false) {
		if len(n.state.Load().Everywhere) == 0 {
			continue
		}
		for _, name := range n.running.Load().regionNames() {
			n.running.Load().router.KeepRegistered(n.ctx, name)
		}
	}
}

// coveredKeys returns how many keys of a call are read in every region, and how many it has. Both are 0 if no key of the cluster is.
func (n *Node) coveredKeys(c *command.Call) (covered, all int) {
	s := n.state.Load()
	if s == nil || len(s.Everywhere) == 0 {
		return 0, 0
	}
	var buf [8][]byte
	keys, _ := c.Spec.Keys(buf[:0], c.Args)
	for _, key := range keys {
		tag := string(route.Tag(key))
		if slices.ContainsFunc(s.Everywhere, func(prefix string) bool { return strings.HasPrefix(tag, prefix) }) {
			covered++
		}
	}
	return covered, len(keys)
}

// setEverywhere tells the groups that this node leads which keys are read in every region.
func (n *Node) setEverywhere() {
	for n.tasks.Pause(registerEvery, false) {
		r := n.running.Load()
		for name, g := range n.groupsHere() {
			if name == placement.System || !g.IsLeader() || !n.supports(system.FeatureMerge) || g.SetEverywhere(n.state.Load().Everywhere) == nil {
				continue
			}
			s, err := r.state.Latest(n.ctx) // the state here may be old
			if err != nil {
				continue
			}
			if args := g.SetEverywhere(s.Everywhere); args != nil {
				if reply := r.router.RunOne(n.ctx, 0, name, args...); reply.IsError() {
					n.log.Warn("a group does not know yet which keys are read in every region", "group", name, "error", reply.Str)
				}
			}
		}
	}
}

// invalidateReplicas keeps READONLY connections from reading the present states of the replicas if a restore or a move begins or ends with
// the given state.
func (n *Node) invalidateReplicas(s *system.State) {
	old := n.state.Load()
	if old != nil && (backup.Active(s.Settings) != backup.Active(old.Settings) || s.LastMove != old.LastMove || (s.Move == nil) != (old.Move == nil)) {
		n.near.Invalidate()
	}
}

// neighbours returns the other nodes of this region that have a replica of a group.
func (n *Node) neighbours(group string) (nodes []string) {
	s := n.state.Load()
	if s == nil || s.Group(group) == nil {
		return nil
	}
	for _, id := range s.Group(group).Replicas() {
		if node := s.Node(id); id != n.self.ID && node != nil && node.Region == n.self.Region {
			nodes = append(nodes, id)
		}
	}
	return nodes
}
