package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"phonond/client"
	"phonond/cluster/shared/cli"
	"phonond/cluster/status"
)

// errUnhealthy is returned when the responding node reports itself or the cluster as unhealthy.
var errUnhealthy = errors.New("the cluster is not healthy")

func (a *app) status() *cobra.Command {
	return &cobra.Command{
		Use:  "status",
		Args: argCount(0, 0),
		RunE: a.timed(func(ctx context.Context, _ []string) error {
			s, err := a.client.Admin().Status(ctx)
			if err != nil {
				return err
			}
			err = a.out.view(s, nil, func() [][]string { return a.statusRows(s) })
			if err == nil && !s.Healthy {
				err = errUnhealthy
			}
			return err
		}),
	}
}

// statusRows returns the rows of status: a name and its value.
func (a *app) statusRows(s client.Status) [][]string {
	rows := [][]string{
		{"node", s.Node + " in " + s.Region},
		{"version", s.Version},
		{"uptime", (time.Duration(s.UptimeSeconds) * time.Second).String()},
		{"cluster", fmt.Sprintf("%s (%s)", s.Cluster, s.ClusterID)},
		{"size", plural(s.Nodes, "node") + ", " + regionCount(s) + ", " + plural(s.Groups, "group")},
		{"survival goal", noted(s.Goal, "not met", s.GoalUnmet)},
	}
	if s.WitnessRegions != "" {
		rows = append(rows, []string{"witness regions", s.WitnessRegions})
	}
	if s.DefaultPlacement != "" {
		rows = append(rows, []string{"placement", s.DefaultPlacement})
	}
	rows = append(rows, ruleRows(s.PlacementRules, a.out.terminal)...)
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
func regionCount(s client.Status) string {
	if s.WitnessRegions == "" {
		return plural(s.Regions, "region")
	}
	witnesses := strings.Count(s.WitnessRegions, ",") + 1
	return fmt.Sprintf("%s (%d witness)", plural(s.Regions+witnesses, "region"), witnesses)
}

// healthText says what "healthy" covers whenever a reader could doubt it. Scripts read the first word.
func healthText(s client.Status) string {
	if !s.Healthy {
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

var placementRule = regexp.MustCompile(`(?s)(.*?)=([^=;]+)(?:;|$)`)

// groupHealth describes a group's availability and how many more failures it tolerates.
func groupHealth(g client.GroupHealth) string {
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

// plural formats a count with its noun: "1 node", "2 nodes".
func plural[N int | int64](n N, thing string) string {
	if n != 1 {
		thing += "s"
	}
	return fmt.Sprintf("%d %s", n, thing)
}

func (a *app) members() *cobra.Command {
	return &cobra.Command{
		Use:  "members",
		Args: argCount(0, 0),
		RunE: a.timed(func(ctx context.Context, _ []string) error {
			members, err := a.client.Admin().Members(ctx)
			if err != nil {
				return err
			}
			slices.SortFunc(members, func(x, y client.Member) int {
				return cmp.Or(cmp.Compare(x.Region, y.Region), cmp.Compare(x.ID, y.ID))
			})
			return a.out.view(members, membersTable, func() (rows [][]string) {
				stateOf := a.nodeStates(ctx)
				for _, m := range members {
					state := status.NodeUp
					if m.Status != "alive" {
						state = stateOf(m.ID)
					}
					rows = append(rows, []string{
						mark(m.ID, m.Self),
						m.Region,
						noted(state, "demoted", m.Demoted),
						m.ClusterAddr,
						m.RespAddr,
						m.GossipAddr,
						m.Version,
					})
				}
				return rows
			})
		}),
	}
}

// nodeStates returns a function that names the state of a node that did not respond. Release 0.3.0 reports no
// states, and the user may lack the permission to read them: all that is known then is that the node is unreachable.
func (a *app) nodeStates(ctx context.Context) func(node string) string {
	read := sync.OnceValues(func() (client.Status, error) { return a.client.Admin().Status(ctx) })
	return func(node string) string {
		s, _ := read()
		return cmp.Or(s.StateOf(node), status.NodeUnreachable)
	}
}

// noted appends a note to text if yes is set. A note of one word adds no space, so that a row keeps its columns for awk.
func noted(text, note string, yes bool) string {
	switch {
	case !yes:
		return text
	case strings.Contains(note, " "):
		return text + " (" + note + ")"
	}
	return text + "," + note
}

// mark appends an asterisk to name if yes is set. Tables use it for the responding node and for leaders.
func mark(name string, yes bool) string {
	if yes {
		return name + "*"
	}
	return name
}

func (a *app) groups() *cobra.Command {
	return &cobra.Command{
		Use:  "groups",
		Args: argCount(0, 0),
		RunE: a.timed(func(ctx context.Context, _ []string) error {
			groups, err := a.client.Admin().Groups(ctx)
			if err != nil {
				return err
			}
			return a.out.view(groups, groupsTable, func() (rows [][]string) {
				stateOf := a.nodeStates(ctx)
				for _, g := range groups {
					term := strconv.FormatUint(g.Term, 10)
					if len(g.Replicas) == 0 {
						rows = append(rows, []string{g.Group, g.HomeRegion, term, "", "", "", "", "", "", ""})
					}
					for _, r := range g.Replicas {
						if r.State == status.NodeUnreachable && stateOf(r.Node) != status.NodeUp {
							r.State = stateOf(r.Node)
						}
						r.State = noted(r.State, "pinned", r.Node == g.Pinned)
						cells := replicaCells(r, r.Node == g.Leader)
						rows = append(rows, append([]string{g.Group, g.HomeRegion, term}, cells...))
					}
				}
				return rows
			})
		}),
	}
}

func replicaCells(r client.Replica, leads bool) []string {
	lag, contact := "", ""
	if r.Lag >= 0 {
		lag = strconv.FormatInt(r.Lag, 10)
	}
	if r.LastContact >= 0 && !leads {
		contact = strconv.FormatInt(r.LastContact, 10) + "ms"
	}
	return []string{mark(r.Node, leads), r.Region, r.Suffrage, r.State, strconv.FormatUint(r.Applied, 10), lag, contact}
}

func (a *app) regions() *cobra.Command {
	return &cobra.Command{
		Use:  "regions",
		Args: argCount(0, 0),
		RunE: a.timed(func(ctx context.Context, _ []string) error {
			regions, err := a.client.Admin().Regions(ctx)
			if err != nil {
				return err
			}
			return a.out.view(regions, regionsTable, func() [][]string { return regionRows(regions) })
		}),
	}
}

// regionRows returns a row for each region, followed by advice on the placement of keys.
func regionRows(regions []client.Region) (rows [][]string) {
	for _, r := range regions {
		epoch := strconv.FormatUint(r.Epoch, 10)
		home := r.Home
		if r.Witness {
			epoch, home = "", "(witness)"
		}
		rows = append(rows, []string{
			r.Name,
			r.Goal,
			epoch,
			r.Slots,
			r.Leader,
			strconv.Itoa(r.Nodes),
			home,
			r.FromAfar,
			localReads(r),
			r.RoundTrips,
		})
	}
	for _, r := range regions {
		for _, prefix := range strings.Fields(r.Wanted) {
			hint := fmt.Sprintf("Keys that start with %q are used mostly from %s; consider: phononctl place %s %s",
				prefix, r.Name, shellQuote(prefix), r.Name)
			rows = append(rows, []string{hint})
		}
		for _, prefix := range strings.Fields(r.WantedEverywhere) {
			hint := fmt.Sprintf("Keys that start with %q are read remotely far more often than written; "+
				"consider: phononctl place %s everywhere", prefix, shellQuote(prefix))
			rows = append(rows, []string{hint})
		}
	}
	return rows
}

// localReads formats a region's counts of linearizable and READONLY local reads, and the latter's staleness.
func localReads(r client.Region) string {
	var list []string
	if r.EverywhereReads > 0 {
		list = append(list, fmt.Sprint(r.EverywhereReads))
	}
	if r.NearReads > 0 {
		list = append(list, fmt.Sprintf("%d, %s old", r.NearReads, r.NearAge))
	}
	return strings.Join(list, " + ")
}

// shellQuote quotes word for a POSIX shell, if necessary.
func shellQuote(word string) string {
	if word != "" && isShellSafe(word) {
		return word
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}

// isShellSafe reports whether word contains no shell metacharacters.
func isShellSafe(word string) bool {
	return !strings.ContainsFunc(word, func(r rune) bool {
		letter := 'a' <= r && r <= 'z' || 'A' <= r && r <= 'Z'
		digit := '0' <= r && r <= '9'
		return !letter && !digit && !strings.ContainsRune("_-.:/@%+=,", r)
	})
}

// errDiverged is returned when replicas have different digests at the same log index.
var errDiverged = errors.New("replicas differ")

func (a *app) digest() *cobra.Command {
	return &cobra.Command{
		Use:  "digest [GROUP]",
		Args: argCount(0, 1),
		RunE: a.timed(func(ctx context.Context, args []string) error {
			group := ""
			if len(args) > 0 {
				group = args[0]
			}
			digests, err := a.client.Admin().Digest(ctx, group)
			if err != nil {
				return err
			}
			err = a.out.view(digests, digestTable, func() (rows [][]string) {
				for _, d := range digests {
					rows = append(rows, []string{d.Group, d.Node, strconv.FormatUint(d.Index, 10), d.Digest})
				}
				return rows
			})
			return errors.Join(err, compare(digests))
		}),
	}
}

// compare returns an error if replicas of a group differ at the same log index.
func compare(digests []client.Digest) error {
	type point struct {
		group string
		index uint64
	}
	first := map[point]client.Digest{}
	var found []error
	for _, d := range digests {
		at := point{group: d.Group, index: d.Index}
		f, seen := first[at]
		switch {
		case !seen:
			first[at] = d
		case f.Digest != d.Digest:
			found = append(found, fmt.Errorf(
				"%w: group %s at index %d: %s has %s, %s has %s; stop the node in the minority, and give it an empty disk and a new id",
				errDiverged, d.Group, d.Index, f.Node, f.Digest, d.Node, d.Digest))
		}
	}
	return errors.Join(found...)
}
