package admin

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"phonond/cluster/config"
	"phonond/cluster/internal/control/metadata"
	"phonond/fsm/system"
	"phonond/redisproto/resp"
)

// changeRegion is like changeNodes for a region, whose name it matches case-insensitively.
func (c *Commands) changeRegion(args [][]byte, force bool, change func(s *system.State, name string) error) resp.Value {
	return c.changeNodes(args, force, func(s *system.State, name string) error {
		for _, known := range append(s.RegionNames(), s.Witnesses...) {
			if strings.EqualFold(known, name) {
				name = known
			}
		}
		if err := config.CheckRegion(name); err != nil {
			return fmt.Errorf("%w: %w", metadata.ErrRejected, err)
		}
		return change(s, name)
	})
}

// regionRoleCommand returns a command handler that changes a region's role.
func (c *Commands) regionRoleCommand(
	change func(s *system.State, name string, mirrors metadata.HasMirror) error,
) func([][]byte) resp.Value {
	return func(args [][]byte) resp.Value {
		return c.changeRegion(args, forced(args), func(s *system.State, name string) error {
			return change(s, name, c.HasMirror)
		})
	}
}

// survive implements PHONON.REGION SURVIVE node|region [FORCE] [DRYRUN].
func (c *Commands) survive(args [][]byte) resp.Value {
	return c.changeNodes(args, forced(args), func(s *system.State, goal string) error {
		return metadata.SetSurvivalGoal(s, goal, c.HasMirror)
	})
}

// addRegion implements PHONON.REGION ADD region [DRYRUN].
func (c *Commands) addRegion(args [][]byte) resp.Value {
	up := slices.Collect(maps.Keys(c.Survey.Nodes()))
	added := ""
	// Implies FORCE: a new region has no nodes, so it always adds a fault tolerance warning.
	reply := c.changeRegion(args, true, func(s *system.State, name string) error {
		if metadata.IsReservedName(name) {
			return fmt.Errorf("%w: the name %s is reserved by phononctl place: choose another name",
				metadata.ErrRejected, strings.ToLower(name))
		}
		added = name
		return metadata.AddRegion(s, name, up, c.HasMirror)
	})
	if !reply.IsError() && c.State.Load().Group(added) != nil {
		// Wait for the new group's leader, so that PHONON.STATUS does not warn about it.
		_ = c.State.Ping(c.Peers.Ctx, added)
	}
	return reply
}

// removeRegion implements PHONON.REGION REMOVE region [FORCE] [DRYRUN].
func (c *Commands) removeRegion(args [][]byte) resp.Value {
	empty := !slices.ContainsFunc(c.State.Load().Nodes, func(node system.Node) bool {
		return strings.EqualFold(node.Region, string(args[2]))
	})
	// Removing an empty region cannot reduce fault tolerance.
	return c.changeRegion(args, forced(args) || empty, func(s *system.State, name string) error {
		for _, node := range s.Nodes {
			if node.Region != name {
				continue
			}
			if err := c.requireReachable(node.ID); err != nil {
				return err
			}
		}
		return metadata.RemoveRegion(s, name, c.HasMirror)
	})
}
