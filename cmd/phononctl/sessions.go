package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/spf13/cobra"

	"phonond/client/admin"
	"phonond/cluster/shared/cli"
)

var sessionsHelp = topic{
	summary:  "List the sessions, or close one",
	usage:    []string{"sessions", "sessions COMMAND"},
	examples: []string{"List the sessions, the oldest first", "phononctl sessions"},
}

var sessionsCloseHelp = topic{
	summary: "Close a session, and release everything it holds",
	examples: []string{
		"Release the locks of a dead worker at once",
		"phononctl sessions close 2e56571d60610a58@us-east-1",
	},
}

var sessionsTable = table{
	{name: "SESSION"},
	{name: "NAME", elastic: true},
	{name: "TTL", importance: high, readable: roundDuration},
	{name: "OPEN", importance: high, readable: roundDuration},
	{name: "LOSSES", importance: medium},
	{name: "CLIENT", importance: medium},
	{name: "META", importance: low, elastic: true},
}

func (a *app) sessions() *cobra.Command {
	c := &cobra.Command{Use: "sessions [close ID]", Args: argCount(0, 0)}
	closeOne := &cobra.Command{
		Use:               "close ID",
		Args:              argCount(1, 1),
		Annotations:       mutating,
		ValidArgsFunction: a.completer(sessionIDs),
		RunE: a.timed(func(ctx context.Context, args []string) error {
			done, err := a.client.Admin().CloseSession(ctx, args[0])
			if err == nil && !done {
				err = fmt.Errorf("there is no session %s", cli.Escape(args[0]))
			}
			return err
		}),
	}
	c.AddCommand(withHelp(closeOne, sessionsCloseHelp))

	c.RunE = a.timed(func(ctx context.Context, _ []string) error {
		list, err := a.client.Admin().Sessions(ctx)
		if err != nil {
			return err
		}
		slices.SortFunc(list, func(x, y admin.SessionInfo) int {
			return cmp.Or(cmp.Compare(y.OpenMs, x.OpenMs), cmp.Compare(x.ID, y.ID))
		})
		return a.out.view(list, sessionsTable, func() (rows [][]string) {
			for _, s := range list {
				rows = append(rows, []string{
					s.ID,
					s.Name,
					ago(s.TTLMs),
					ago(s.OpenMs),
					strconv.FormatInt(s.Losses, 10),
					s.Client,
					s.Meta,
				})
			}
			return rows
		})
	})
	return withHelp(c, sessionsHelp)
}

func sessionIDs(ctx context.Context, a *app, _ []string, _ string) []string {
	sessions, _ := a.client.Admin().Sessions(ctx)
	return mapSlice(sessions, func(s admin.SessionInfo) string { return s.ID + "\t" + s.Name })
}
