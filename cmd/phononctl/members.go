package main

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"github.com/spf13/cobra"

	"phonond/client/admin"
	"phonond/cluster/status"
)

var membersHelp = topic{
	summary: "List the nodes and their states",
	about: "List the nodes with their states (up, starting, unreachable or down), addresses and versions. A " +
		"* marks the node that was asked.",
	examples: []string{"List the nodes with all their addresses", "phononctl members -o wide"},
}

var membersTable = table{
	{name: "NODE"},
	{name: "REGION"},
	{name: "STATUS"},
	{name: "CLUSTER", importance: medium},
	{name: "RESP", importance: high},
	{name: "GOSSIP", importance: low},
	{name: "VERSION", importance: high, elastic: true},
}

func (a *app) members() *cobra.Command {
	c := &cobra.Command{
		Use:  "members",
		Args: argCount(0, 0),
		RunE: a.timed(func(ctx context.Context, _ []string) error {
			members, err := a.client.Admin().Members(ctx)
			if err != nil {
				return err
			}
			slices.SortFunc(members, func(x, y admin.Member) int {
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
	return withHelp(c, membersHelp)
}

// nodeStates returns a function that names the state of a node that did not respond. If the status cannot be read,
// all that is known is that the node is unreachable.
func (a *app) nodeStates(ctx context.Context) func(node string) string {
	read := sync.OnceValues(func() (admin.Status, error) { return a.client.Admin().Status(ctx) })
	return func(node string) string {
		s, _ := read()
		return cmp.Or(s.StateOf(node), status.NodeUnreachable)
	}
}
