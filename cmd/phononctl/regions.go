package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/spf13/cobra"

	"phonond/client"
	"phonond/cluster/status"
)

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
