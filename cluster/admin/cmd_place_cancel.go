package admin

import (
	"fmt"
	"slices"
	"strings"

	"phonond/cluster/health"
	"phonond/cluster/metadata"
	"phonond/cluster/placement"
	"phonond/cluster/storage"
	"phonond/fsm/system"
	"phonond/redisproto/resp"
)

// PHONON.PLACE CANCEL [DRYRUN]
func (c *Commands) cancelMove(args [][]byte) resp.Value {
	dry, ok := dryRun(args[2:])
	if !ok {
		return resp.ErrSyntax
	}
	before, after, err := c.State.Compare(c.Peers.Ctx, dry, func(_, s *system.State) error {
		if err := metadata.CancelMove(s, c.Mirrors); err != nil {
			return err
		}
		return metadata.CheckFeatureLevel(s, system.FeatureMerge)
	})
	if err != nil {
		return resp.Err("ERR " + metadata.Reason(err))
	}
	lines := append(metadata.Moves(before, after), "the earlier rules apply again, and the keys that have moved go back")
	if before.Settings[metadata.MovesPaused] != "" {
		lines = append(lines, "this ends the pause of moves")
	}
	groups := c.Survey.Groups()
	if why := blockingGroups(groups); why != "" {
		lines = append(lines, "the keys go back only when all groups can be written, or were recovered: "+why+". "+whileBlocked)
	}
	for _, g := range groups {
		away := slices.DeleteFunc(slices.Clone(g.Replicas), func(r health.ReplicaView) bool { return r.Region == g.Home })
		if g.Name != placement.System && len(away) > 0 && !slices.ContainsFunc(away, func(r health.ReplicaView) bool { return r.Answered }) {
			lines = append(lines, fmt.Sprintf("keys that go back to group %s have no copy outside region %s until node %s is up", g.Name, g.Home, away[0].Node))
		}
	}
	return resp.Strs(lines...)
}

const whileBlocked = "Until then each key is served by the group that has it, except those that were in transit"

// blockingGroups says which groups cannot log the steps of a move, "" if all can. A low disk or full memory does not keep them from it.
func blockingGroups(groups []health.GroupView) string {
	var reasons []string
	for _, g := range groups {
		i := slices.IndexFunc(g.Replicas, func(r health.ReplicaView) bool { return r.Node == g.Leader })
		full := 0
		for _, r := range g.Replicas {
			if r.Voter && r.Space.Level == storage.SpaceFull {
				full++
			}
		}
		switch {
		case i < 0 || g.Spare() < 0:
			reasons = append(reasons, fmt.Sprintf("group %s has no leader", g.Name))
		case g.Replicas[i].Space.Level == storage.SpaceFull || full > g.Spare():
			reasons = append(reasons, fmt.Sprintf("the disks of group %s are full", g.Name))
		}
	}
	return strings.Join(reasons, ", ")
}

// moveWarnings says what holds up the present move of keys, and how to go on or back.
func (c *Commands) moveWarnings(state *system.State, groups []health.GroupView) []string {
	if state.Migration == nil {
		return nil
	}
	what, back := "the move of keys", ""
	switch {
	case state.Migration.Rollback != nil:
		what = "the rollback of the cancelled move of keys"
	case state.Features >= system.FeatureMerge:
		back = `; "phononctl place --cancel" moves the keys back`
	}
	if why := blockingGroups(groups); why != "" {
		return []string{fmt.Sprintf("%s waits until all groups can be written, or were recovered: %s. %s", what, why, whileBlocked)}
	}
	if state.Settings[metadata.MovesPaused] != "" {
		return []string{what + ` is paused; "phononctl place --resume" goes on with it` + back}
	}
	var leaders []string
	for _, g := range groups {
		leaders = append(leaders, g.Leader)
	}
	if reasons := c.Moves.Stalls(state.Migration.Number, leaders); len(reasons) > 0 {
		return []string{fmt.Sprintf("%s is stalled: %s. It goes on by itself when that is fixed%s", what, strings.Join(reasons, "; "), back)}
	}
	if state.Migration.Rollback != nil {
		return []string{"the keys of a cancelled move are being moved back; phononctl place --list says how far they are"}
	}
	return []string{"keys are being moved to other regions; phononctl place --list says how far they are"}
}
