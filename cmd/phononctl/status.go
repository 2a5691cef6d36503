package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"phonond/client/admin"
	"phonond/cluster/shared/cli"
)

// errUnhealthy is returned when the responding node reports itself or the cluster as unhealthy.
var errUnhealthy = errors.New("the cluster is not healthy")

var statusHelp = topic{
	summary: "Show the cluster's health",
	about:   "Show the cluster's health, as one node sees it. The exit code is 1 unless all groups accept writes.",
	examples: []string{
		"Check the cluster", "phononctl status",
		"Ask another node, from a script", "phononctl status --addr 10.0.0.2 -o json",
	},
}

func (a *app) status() *cobra.Command {
	c := &cobra.Command{
		Use:  "status",
		Args: argCount(0, 0),
		RunE: a.timed(func(ctx context.Context, _ []string) error {
			v, err := a.viewCluster(ctx)
			if err != nil {
				return err
			}
			s := a.withUpgrade(ctx, v)
			err = a.out.view(s, nil, func() [][]string { return a.statusRows(s) })
			if err == nil && !s.Healthy {
				err = errUnhealthy
			}
			return err
		}),
	}
	return withHelp(c, statusHelp)
}

// statusRows returns the rows of status: a name and its value.
func (a *app) statusRows(s admin.Status) [][]string {
	rows := [][]string{
		{"node", s.Node + " in " + s.Region},
		{"version", s.Version},
		{"uptime", (time.Duration(s.UptimeSeconds) * time.Second).String()},
		{"cluster", fmt.Sprintf("%s (%s)", s.Cluster, s.ClusterID)},
		{"size", plural(s.Nodes, "node") + ", " + regionCount(s) + ", " + plural(s.Groups, "group")},
		{"survival goal", noted(s.Goal, "not met", s.GoalUnmet)},
	}
	if s.RegionLoss != "" {
		rows = append(rows, []string{"loss of region", s.RegionLoss})
	}
	if s.WitnessRegions != "" {
		rows = append(rows, []string{"witness regions", s.WitnessRegions})
	}
	if s.DefaultPlacement != "" {
		rows = append(rows, []string{"placement", s.DefaultPlacement})
	}
	rows = append(rows, ruleRows(s.PlacementRules, a.out.terminal)...)
	if s.TrustedListen != "" {
		text := s.TrustedListen + " for " + cmp.Or(strings.ReplaceAll(s.TrustedNetworks, ",", ", "), "no network")
		rows = append(rows, []string{"trusted port", noted(text, "as "+s.TrustedUser, s.TrustedUser != "")})
	}
	if s.LastBackup != 0 {
		rows = append(rows, []string{"last backup", formatTime(s.LastBackup * 1000)})
	}
	if s.BackTo != "" {
		rows = append(rows, []string{"upgrade", "in progress; nodes can still be rolled back to release " + s.BackTo})
	}
	rows = append(rows, []string{"healthy", healthText(s)})
	for _, g := range s.Health {
		rows = append(rows, []string{"group " + g.Group, noted(groupHealth(g), "pinned to "+g.Pinned, g.Pinned != "")})
	}
	return append(rows, a.warningRows(s.Warnings, widthsOf(rows)[0]+gap)...)
}

// regionCount counts all regions, witnesses too.
func regionCount(s admin.Status) string {
	if s.WitnessRegions == "" {
		return plural(s.Regions, "region")
	}
	witnesses := strings.Count(s.WitnessRegions, ",") + 1
	return fmt.Sprintf("%s (%d witness)", plural(s.Regions+witnesses, "region"), witnesses)
}

// healthText returns the value of the row "healthy", which only says whether all groups accept writes and no replica is
// stuck. A note explains that if the cluster is unhealthy or has warnings. The first word must be "true" or "false", for
// scripts.
func healthText(s admin.Status) string {
	if !s.Healthy {
		if len(s.Health) > 0 && !slices.ContainsFunc(s.Health, func(g admin.GroupHealth) bool { return !g.Writable }) {
			return "false (a replica is stuck)"
		}
		return "false (not all groups accept writes)"
	}
	note := "all groups accept writes, but see " + plural(len(s.Warnings), "warning") + " below"
	return noted("true", note, len(s.Warnings) > 0)
}

// warningColumns is the width of warnings where there is no terminal to fit them into.
const warningColumns = 100

// warningRows returns the rows of status for its warnings, whose text starts at column indent.
func (a *app) warningRows(warnings []string, indent int) (rows [][]string) {
	for _, text := range warnings {
		name := "warning"
		lines := []string{text}
		if a.out.columns == 0 && a.format != "wide" {
			lines = cli.Wrap(text, warningColumns-indent)
		}
		for _, line := range lines {
			rows = append(rows, []string{name, line})
			name = " " // an empty cell would be printed as a dash
		}
	}
	return rows
}

// ruleRows returns the rows of status for placement rules such as "eu:=eu-west-1;jobs:=spread".
func ruleRows(rules string, terminal bool) (rows [][]string) {
	switch {
	case rules == "":
		return nil
	case !terminal:
		return [][]string{{"placement rules", rules}}
	}
	for _, m := range placementRule.FindAllStringSubmatch(rules, -1) {
		rows = append(rows, []string{"placement rule", fmt.Sprintf("prefix %q: %s", m[1], m[2])})
	}
	return rows
}

// placementRule captures the prefix and the placement of one rule. The prefix may itself contain "=" or ";".
var placementRule = regexp.MustCompile(`(?s)(.*?)=([^=;]+)(?:;|$)`)

// groupHealth describes a group's availability and how many more failures it tolerates.
func groupHealth(g admin.GroupHealth) string {
	switch {
	case !g.Readable:
		return "unavailable: " + g.Why
	case !g.Writable:
		return "read-only: " + g.Why
	case g.Spare == 0:
		return "available, but one more voter failure loses quorum"
	case len(g.FatalNodes) > 0: // a relay holds the quorum together
		return "available, but it depends on " + strings.Join(g.FatalNodes, ", ")
	}
	return "available, tolerates " + plural(g.Spare, "more voter failure")
}
