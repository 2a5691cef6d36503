package admin

import (
	"fmt"
	"slices"
	"strings"

	"phonond/cluster/internal/control/health"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/placement"
	"phonond/cluster/status"
	"phonond/fsm/system"
	"phonond/redisproto/resp"
)

// cancelMigration implements PHONON.PLACE CANCEL [DRYRUN].
func (c *Commands) cancelMigration(args [][]byte) resp.Value {
	dry, ok := dryRun(args[2:])
	if !ok {
		return resp.ErrSyntax
	}
	before, after, err := c.State.ChangeOrPreview(c.Peers.Ctx, dry, func(_, s *system.State) error {
		return metadata.CancelMigration(s, c.HasMirror)
	})
	if err != nil {
		return changeFailed(err)
	}

	lines := append(metadata.DescribeChanges(before, after),
		"the previous rules apply again, and keys that have already moved will move back")
	if before.Settings[metadata.MigrationPaused] != "" {
		lines = append(lines, "this also resumes the paused migration")
	}
	groups := c.Survey.Groups()
	if why := blockingGroups(groups); why != "" {
		lines = append(lines, "the keys move back only once all groups are writable or recovered: "+why+". "+
			whileBlocked)
	}

	for _, g := range groups {
		away := slices.DeleteFunc(slices.Clone(g.Replicas), func(r health.Report) bool { return r.Region == g.Home })
		allAwayDown := len(away) > 0 && !slices.ContainsFunc(away, func(r health.Report) bool { return r.Reported })
		if g.Name != placement.System && allAwayDown {
			lines = append(lines, fmt.Sprintf(
				"keys that move back to group %s have no copy outside region %s until node %s is up", g.Name, g.Home,
				away[0].Node))
		}
	}
	return resp.Strs(lines...)
}

const whileBlocked = "Until then, each key is served by its current group, except keys that were in transit"

// blockingGroups lists the groups that cannot commit migration steps, or returns "". A low disk or full memory
// does not block them.
func blockingGroups(groups []health.GroupView) string {
	var reasons []string
	for _, g := range groups {
		i := slices.IndexFunc(g.Replicas, func(r health.Report) bool { return r.Node == g.Leader })
		full := 0
		for _, r := range g.Replicas {
			if r.Voter && r.Space.Level == status.SpaceFull {
				full++
			}
		}
		switch {
		case i < 0 || g.Spare() < 0:
			reasons = append(reasons, fmt.Sprintf("group %s has no leader", g.Name))
		case g.Replicas[i].Space.Level == status.SpaceFull || full > g.Spare():
			reasons = append(reasons, fmt.Sprintf("the disks of group %s are full", g.Name))
		}
	}
	return strings.Join(reasons, ", ")
}

// migrationWarnings reports what is holding up the current migration, and how to resume or cancel it.
func (c *Commands) migrationWarnings(v viewer, state *system.State, groups []health.GroupView) []string {
	if state.Migration == nil {
		return nil
	}
	what, back := "the key migration", `; "phononctl place --cancel" moves the keys back`
	if state.Migration.Rollback != nil {
		what, back = "the rollback of the cancelled key migration", ""
	}

	if why := blockingGroups(groups); why != "" {
		return []string{fmt.Sprintf("%s is waiting until all groups are writable or recovered: %s. %s",
			what, why, whileBlocked)}
	}
	if state.Settings[metadata.MigrationPaused] != "" {
		return []string{what + ` is paused; "phononctl place --resume" resumes it` + back}
	}

	var leaders []string
	for _, g := range groups {
		leaders = append(leaders, g.Leader)
	}
	if reasons := c.Migrator.Stalls(state.Migration.Number, leaders); len(reasons) > 0 {
		return []string{fmt.Sprintf("%s is stalled: %s. It resumes automatically once that is fixed%s",
			what, v.Reveal(strings.Join(reasons, "; ")), back)}
	}
	if state.Migration.Rollback != nil {
		return []string{"the keys of a cancelled migration are being moved back; phononctl place --list shows the progress"}
	}
	return []string{"keys are being moved to other regions; phononctl place --list shows the progress"}
}
