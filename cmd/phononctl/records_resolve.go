package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"phonond/client/admin"
	"phonond/cluster/shared/cli"
)

// resolution is a way to go on with an aggregator whose database does not match the cluster.
type resolution struct {
	flag  string
	apply func(admin.Admin, context.Context, string) error
	cost  func(admin.AggregatorInfo) string
	next  string // what happens afterwards
}

var (
	replayResolution = resolution{
		flag:  "replay",
		apply: admin.Admin.ReplayAggregator,
		cost: func(info admin.AggregatorInfo) string {
			return fmt.Sprintf("--replay drops %s and %s. Sources count again from the guard's positions, so they must "+
				"still have those events. Without a guard they count from their start, which is twice unless the table "+
				"is empty. Events without a source that the database lacks are lost, and so are the dead letters of "+
				"events that are not read again.",
				plural(info.Rows, "waiting row"), plural(info.DeadLetters, "dead letter"))
		},
		next: "A storing worker reads the positions from the database. Running readers are then told to resume from " +
			"there; run finished ones again.",
	}
	acceptResolution = resolution{
		flag:  "accept",
		apply: admin.Admin.AcceptAggregator,
		cost: func(info admin.AggregatorInfo) string {
			cost := fmt.Sprintf("--accept stores %s in the database as it is. Events that the database has lost stay "+
				"lost, and those that another cluster has stored there stay counted. If the guard was overwritten "+
				"in the moment after a commit, that commit's rows count twice.",
				plural(info.Rows, "waiting row"))
			if !info.Confirmed {
				cost += " If the cluster was recovered or restored, the database may have these rows and later " +
					"events, which then count twice."
			}
			return cost
		},
		next: "A storing worker stores the waiting rows.",
	}
)

var recordsResolveHelp = topic{
	summary: "Resume storing an aggregator whose database does not match",
	about: "Workers stop storing an aggregator if its database was restored, replaced by a replica that lagged, " +
		"or written by another cluster. Choose how to go on. Without a flag, this shows what each way costs.\n" +
		"To rebuild a table from its sources, stop the storing workers, empty the table, delete the " +
		"aggregator's row in phonond_aggregators, and use --replay.",
	examples: []string{
		"Count the sources again from where the database is", "phononctl records resolve views --replay",
		"Store the waiting rows, and do without what the database has lost", "phononctl records resolve views --accept",
	},
}

func (a *app) resolveAggregator() *cobra.Command {
	c := &cobra.Command{Use: "resolve AGGREGATOR", Args: argCount(1, 1)}
	c.Annotations = map[string]string{mutatesAnnotation: "yes", checkAnnotation: recordsName}
	replay := c.Flags().Bool("replay", false, "drop the waiting rows, and count the sources again from the database's positions")
	accept := c.Flags().Bool("accept", false, "store the waiting rows in the database as it is")
	yes := c.Flags().Bool("yes", false, "skip the confirmation prompt")
	a.db.flag(c.Flags(), findsDatabase)
	c.RunE = a.untimed(func(ctx context.Context, args []string) error {
		if *replay && *accept {
			return usageError{errors.New("--replay and --accept exclude each other")}
		}
		if *yes && !*replay && !*accept { // a script must not take the list of costs for a resolution
			return usageError{errors.New("--yes needs --replay or --accept")}
		}
		var info admin.AggregatorInfo
		err := a.withTimeout(ctx, func(ctx context.Context) (err error) {
			info, err = a.findAggregator(ctx, args[0])
			return err
		})
		switch {
		case err != nil:
			return err
		case *replay:
			return a.runResolve(ctx, info, replayResolution, *yes)
		case *accept:
			return a.runResolve(ctx, info, acceptResolution, *yes)
		}
		return a.printResolutions(info)
	})
	c.ValidArgsFunction = a.completer(recordNames)
	return withHelp(c, recordsResolveHelp)
}

// printResolutions says what each resolution would cost.
func (a *app) printResolutions(info admin.AggregatorInfo) error {
	replay, accept := replayResolution.cost(info), acceptResolution.cost(info)
	result := map[string]any{"aggregator": info.Name, "db": info.DB, "replay": replay, "accept": accept}
	return a.out.message(result, replay, accept, "Nothing has changed. To go on, add --replay or --accept.")
}

// runResolve says what a resolution costs, and applies it, after a prompt unless confirmed is true.
func (a *app) runResolve(ctx context.Context, info admin.AggregatorInfo, r resolution, confirmed bool) error {
	a.notify("%s", r.cost(info))
	if !confirmed {
		if err := a.confirm("Type yes to " + r.flag + ": "); err != nil {
			return err
		}
	}
	return a.withTimeout(ctx, func(ctx context.Context) error {
		if err := r.apply(a.client.Admin().In(info.DB), ctx, info.Name); err != nil {
			return err
		}
		result := map[string]any{"aggregator": info.Name, "db": info.DB, "resolution": r.flag}
		return a.out.message(result, fmt.Sprintf("Resolved %s in database %d. %s", cli.Escape(info.Name), info.DB, r.next))
	})
}
