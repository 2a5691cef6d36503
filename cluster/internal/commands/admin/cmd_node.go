package admin

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"phonond/cluster/internal/control/health"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/placement"
	"phonond/fsm/system"
	"phonond/redisproto/resp"
)

// leaveNode implements PHONON.NODE LEAVE node [FORCE] [DRYRUN].
func (c *Commands) leaveNode(args [][]byte) resp.Value {
	return c.changeNodes(args, forced(args), func(s *system.State, id string) error {
		if s.Node(id) != nil {
			if err := c.requireReachable(id); err != nil {
				return err
			}
		}
		return metadata.StartLeave(s, id, c.HasMirror)
	})
}

// requireReachable returns an error if a node that must hand off its replicas is down.
func (c *Commands) requireReachable(id string) error {
	if _, err := c.Survey.Node(c.Peers.Ctx, id); err != nil {
		return metadata.AdviseRemoval("node "+id+" is unreachable", "restart it or, if it is lost, remove it", id,
			c.HasMirror)
	}
	return nil
}

// cancelLeave implements PHONON.NODE STAY node.
//
// It implies FORCE, because undoing a node's leave must never be rejected.
func (c *Commands) cancelLeave(args [][]byte) resp.Value {
	return c.changeNodes(args, true, func(s *system.State, id string) error {
		return metadata.CancelLeave(s, id, c.HasMirror)
	})
}

// membersOf returns the current Raft configuration of each group that has a leader.
func membersOf(groups []health.GroupView) map[string]metadata.Members {
	members := map[string]metadata.Members{}
	for _, g := range groups {
		for _, r := range g.Replicas {
			if r.Node != g.Leader || !r.Settled {
				continue
			}
			m := metadata.Members{}
			for _, replica := range r.Members() {
				if replica.Voter {
					m.Voters = append(m.Voters, replica.Name)
				} else {
					m.Learners = append(m.Learners, replica.Name)
				}
			}
			members[g.Name] = m
		}
	}
	return members
}

// removeNode implements PHONON.NODE REMOVE node [FORCE] [DRYRUN].
func (c *Commands) removeNode(args [][]byte) resp.Value {
	id := string(args[2])

	// If the node is already leaving, the operator has accepted the lower fault tolerance. That does not cover a group
	// that may need the node's data to elect a leader, which always takes FORCE.
	node := c.State.Load().Node(id)
	leaving := node != nil && node.Leaving
	return c.changeNodes(args, forced(args) || leaving, func(s *system.State, id string) error {
		if _, err := c.Survey.Node(c.Peers.Ctx, id); err == nil {
			return metadata.AdviseLeave("node "+id+" is up", "let it leave instead, so that its replicas move first",
				id, c.HasMirror)
		}
		if node := s.Node(id); node != nil && !forced(args) {
			ctx, cancel := context.WithTimeout(c.Peers.Ctx, rpc.Timeout)
			defer cancel()
			if group := c.Membership.LeaderlessGroup(ctx, s, node); group != "" {
				return fmt.Errorf("%w: group %s has no leader, and may need the data directory of node %s to elect one. Use --force to remove the node anyway",
					metadata.ErrRejected, group, id)
			}
		}
		return metadata.RemoveNode(s, id, c.HasMirror)
	})
}

// forced reports whether a command's options include FORCE.
func forced(args [][]byte) bool {
	return slices.ContainsFunc(args[3:], func(a []byte) bool { return strings.EqualFold(string(a), "FORCE") })
}

// parseChangeOptions reports whether the options include DRYRUN. ok is false if any option is neither DRYRUN
// nor FORCE.
func parseChangeOptions(options [][]byte) (dry, ok bool) {
	for _, o := range options {
		switch strings.ToUpper(string(o)) {
		case "FORCE":
		case "DRYRUN":
			dry = true
		default:
			return false, false
		}
	}
	return dry, true
}

// changeNodes applies change to the cluster's nodes or regions, passing it args[2], and replies with the
// resulting replica moves. Unless force is set, it rejects a change that reduces fault tolerance or that
// assigns replicas to nodes which cannot take them.
func (c *Commands) changeNodes(args [][]byte, force bool, change func(s *system.State, name string) error) resp.Value {
	dry, ok := parseChangeOptions(args[3:])
	if !ok {
		return resp.ErrSyntax
	}
	ctx, cancel := context.WithTimeout(c.Peers.Ctx, changeTimeout)
	defer cancel()

	objection := ""
	groups := c.Survey.Groups()
	for _, g := range groups {
		if g.Name == placement.System && g.Leader == "" && g.Spare() < 0 { // fail fast: no leader can be elected
			return resp.Err("ERR membership cannot change while the system group has no leader: " +
				noLeaderAdvice(c.State.Load(), groups, &g))
		}
	}

	members := membersOf(groups)
	before, after, err := c.State.ChangeOrPreview(ctx, dry, func(before, s *system.State) error {
		metadata.AdoptMembers(s, members)
		if err := change(s, string(args[2])); err != nil {
			return c.checkAdvice(err, before, groups)
		}
		objection = "" // the function runs again after a concurrent change
		if !force {
			if risk := c.risk(before, s); risk != "" {
				objection = risk + ". Use --force to proceed anyway"
			}
		}
		if objection != "" && !dry {
			return fmt.Errorf("%w: %s", metadata.ErrRejected, objection)
		}
		return nil
	})
	if err != nil {
		return changeFailed(err)
	}

	moves := append(metadata.DescribeChanges(before, after), c.latencyChanges(before, after)...)
	if objection != "" {
		moves = append(moves, "this would be refused: "+objection)
	}
	return resp.Strs(moves...)
}

// risk returns why a node change requires FORCE, or "" if it does not.
func (c *Commands) risk(before, after *system.State) string {
	var reasons []string
	if weaker := metadata.AddedWarnings(before, after, c.HasMirror); len(weaker) > 0 {
		reasons = append(reasons, "afterwards, "+strings.Join(weaker, "; "))
	}
	// Skip this check for a removal: the node is down, so its replicas are lost anyway.
	if len(after.Nodes) >= len(before.Nodes) {
		if err := c.Survey.CheckNewReplicas(before, after); err != nil {
			reasons = append(reasons, err.Error())
		}
	}
	return strings.Join(reasons, "; ")
}
