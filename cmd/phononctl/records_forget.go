package main

import (
	"cmp"
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"phonond/client/admin"
	"phonond/cluster/shared/cli"
)

var recordsForgetHelp = topic{
	summary: "Delete the position of an aggregator's source",
	about: "Delete the position of a source that is finished, or that starts again from its beginning. Its " +
		"events that are counted stay counted. This also ends a refusal of the source.",
	examples: []string{
		"Count a refused source from its start", "phononctl records forget views orders",
	},
}

func (a *app) forgetSource() *cobra.Command {
	c := &cobra.Command{Use: "forget AGGREGATOR SOURCE", Args: argCount(2, 2)}
	c.Annotations = map[string]string{mutatesAnnotation: "yes", checkAnnotation: recordsName}
	yes := c.Flags().Bool("yes", false, "skip the confirmation prompt")
	a.db.flag(c.Flags(), findsDatabase)
	c.RunE = a.untimed(func(ctx context.Context, args []string) error {
		return a.runForgetSource(ctx, args[0], args[1], *yes)
	})
	c.ValidArgsFunction = a.completer(recordNames)
	return withHelp(c, recordsForgetHelp)
}

// runForgetSource drops an aggregator's position in a source, after a prompt unless confirmed is true. Each request
// has its own timeout, so that the time spent at the prompt does not count.
func (a *app) runForgetSource(ctx context.Context, aggregator, source string, confirmed bool) error {
	var info admin.AggregatorInfo
	err := a.withTimeout(ctx, func(ctx context.Context) (err error) {
		info, err = a.findAggregator(ctx, aggregator, func(info admin.AggregatorInfo) bool {
			return info.RefusedSource == source
		})
		return err
	})
	if err != nil {
		return err
	}

	escapedSource := cli.Escape(source)
	position, known := info.Sources[source]
	if known && !confirmed { // a source that has only begun has no event that could count twice
		a.notify("If a worker of database %d reads %s again, its events up to %s count a second time.",
			info.DB, escapedSource, cli.Escape(position))
		if err := a.confirm("Type yes to forget it: "); err != nil {
			return err
		}
	}

	return a.withTimeout(ctx, func(ctx context.Context) error {
		switch found, err := a.client.Admin().In(info.DB).ForgetSource(ctx, info.Name, source); {
		case err != nil:
			return err
		case !found && !known && info.RefusedSource != source:
			return fmt.Errorf("%s has no source %s: \"phononctl records aggregator %s\" lists its sources",
				cli.Escape(info.Name), escapedSource, resourceArgument(info.Name))
		}
		result := map[string]any{"aggregator": info.Name, "db": info.DB, "source": source, "position": position}
		text := fmt.Sprintf("Forgot %s in database %d, which was at %s.",
			escapedSource, info.DB, cli.Escape(cmp.Or(position, "its start")))
		return a.out.message(result, text)
	})
}
