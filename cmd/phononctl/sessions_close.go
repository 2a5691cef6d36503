package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"phonond/client"
	"phonond/cluster/shared/cli"
)

var sessionsCloseHelp = topic{
	summary: "Close sessions, and release everything they hold",
	usage:   []string{"sessions close ID", "sessions close [--holder NAME] [--older TIME]"},
	examples: []string{
		"Release the locks of a dead worker",
		"phononctl sessions close 2e56571d60610a58@us-east-1",
		"Close the sessions that a machine has leaked",
		"phononctl sessions close --holder 10.0.0.7 --older 1h",
	},
}

// closeBatch is how many sessions one pipeline closes. Each may take a commit across regions, within --timeout.
const closeBatch = 100

func (a *app) sessionsClose() *cobra.Command {
	var filter sessionFilter
	c := &cobra.Command{Use: "close ID", Annotations: mutating, ValidArgsFunction: a.completer(sessionIDs)}
	filter.flags(c.Flags())
	yes := c.Flags().Bool("yes", false, "skip the confirmation prompt")
	c.Args = func(c *cobra.Command, args []string) error {
		switch {
		case c.Flags().Changed("holder") && filter.holder == "": // an unset shell variable must not select all
			return usageError{errors.New("--holder is empty")}
		case filter == sessionFilter{}:
			return argCount(1, 1)(c, args)
		case len(args) > 0:
			return usageError{errors.New("give either an ID, or --holder and --older")}
		}
		return nil
	}
	c.RunE = a.untimed(func(ctx context.Context, args []string) error {
		if len(args) == 0 {
			return a.closeSessions(ctx, filter, *yes)
		}
		return a.withTimeout(ctx, func(ctx context.Context) error {
			done, err := a.client.Admin().CloseSession(ctx, args[0])
			if err == nil && !done {
				err = fmt.Errorf("there is no session %s", cli.Escape(args[0]))
			}
			return err
		})
	})
	return withHelp(c, sessionsCloseHelp)
}

func (a *app) closeSessions(ctx context.Context, filter sessionFilter, yes bool) error {
	list, err := a.listSessions(ctx, filter)
	if err == nil && len(list) > 0 && !yes {
		err = a.confirm(fmt.Sprintf("This closes %s, mostly of %s. Programs that still use them lose their locks.\n"+
			"Type yes to continue: ", plural(len(list), "session"), commonHolders(list)))
	}
	if err != nil {
		return err
	}

	closed := 0
	for batch := range slices.Chunk(list, closeBatch) {
		pipeline := a.client.Redis().Pipeline()
		for _, s := range batch {
			pipeline.Do(ctx, "SESSION.CLOSE", s.ID, "FORCE")
		}
		replies, err := pipeline.Exec(ctx)
		for _, reply := range replies {
			if reply.Err() == nil {
				closed++
			}
		}
		if err != nil && closed == 0 {
			return fmt.Errorf("closing %s failed; repeat the command: %w", plural(len(list), "session"), client.Classify(err))
		} else if err != nil {
			return partly("closed at least %d of %d sessions; repeat the command for the others: %v", closed, len(list), err)
		}
	}
	a.notify("Closed %s.", plural(closed, "session"))
	return nil
}
