package main

import (
	"context"
	"strconv"

	"github.com/spf13/cobra"

	"phonond/client/admin"
	"phonond/cluster/status"
)

var groupsHelp = topic{
	summary:  "List the Raft groups and their replicas",
	about:    "List the Raft groups and their replicas. A * marks the leader, and LAG counts log entries.",
	examples: []string{"Find the leaders and the replicas that lag", "phononctl groups"},
}

var groupsTable = table{
	{name: "GROUP"},
	{name: "HOME", importance: low},
	{name: "TERM", importance: medium},
	{name: "NODE"},
	{name: "REGION", importance: low},
	{name: "SUFFRAGE", importance: high},
	{name: "STATE"},
	{name: "APPLIED", importance: medium},
	{name: "LAG", importance: high},
	{name: "CONTACT", importance: high},
}

func (a *app) groups() *cobra.Command {
	c := &cobra.Command{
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
	return withHelp(c, groupsHelp)
}

func replicaCells(r admin.Replica, leads bool) []string {
	lag, contact := "", ""
	if r.Lag >= 0 {
		lag = strconv.FormatInt(r.Lag, 10)
	}
	if r.LastContact >= 0 && !leads {
		contact = strconv.FormatInt(r.LastContact, 10) + "ms"
	}
	return []string{mark(r.Node, leads), r.Region, r.Suffrage, r.State, strconv.FormatUint(r.Applied, 10), lag, contact}
}

// group returns a group, or the zero value if it cannot be read.
func (a *app) group(ctx context.Context, name string) admin.Group {
	groups, _ := a.client.Admin().Groups(ctx)
	for _, g := range groups {
		if g.Group == name {
			return g
		}
	}
	return admin.Group{}
}
