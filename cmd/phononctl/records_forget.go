package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"phonond/client/admin"
	"phonond/cluster/shared/cli"
)

var recordsForgetHelp = topic{
	summary: "Delete the position of an aggregator's source",
	about: "Delete the position of a source that is finished, or that starts again from its beginning. Its " +
		"events that are counted stay counted.",
	examples: []string{
		"Forget a log file that was rotated", "phononctl records forget views access.log",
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
		info, err = a.findAggregator(ctx, aggregator)
		return err
	})
	if err != nil {
		return err
	}

	escapedSource := cli.Escape(source)
	position, known := info.Sources[source]
	switch {
	case !known:
		return fmt.Errorf("%s has no source %s: \"phononctl records aggregator %s\" lists its sources",
			cli.Escape(info.Name), escapedSource, resourceArgument(info.Name))
	case !confirmed:
		a.notify("If a worker of database %d reads %s again, its events up to %s count a second time.",
			info.DB, escapedSource, cli.Escape(position))
		if err := a.confirm("Type yes to forget it: "); err != nil {
			return err
		}
	}

	return a.withTimeout(ctx, func(ctx context.Context) error {
		if _, err := a.client.Admin().In(info.DB).ForgetSource(ctx, info.Name, source); err != nil {
			return err
		}
		result := map[string]any{"aggregator": info.Name, "db": info.DB, "source": source, "position": position}
		text := fmt.Sprintf("Forgot %s in database %d, which was at %s.", escapedSource, info.DB, cli.Escape(position))
		return a.out.message(result, text)
	})
}
