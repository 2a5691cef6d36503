package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/redis/go-redis/v9"
	"github.com/spf13/cobra"

	"phonond/client"
	"phonond/cluster/shared/cli"
)

// findAggregator reads the aggregator with a name: see [find].
func (a *app) findAggregator(ctx context.Context, name string) (client.AggregatorInfo, error) {
	info, found, err := find(ctx, a, name, func(db client.Admin) (client.AggregatorInfo, bool, error) {
		info, err := db.Aggregator(ctx, name)
		if errors.Is(err, redis.Nil) {
			return info, false, nil
		}
		return info, err == nil, err
	})
	if err == nil && !found {
		err = fmt.Errorf("there is no aggregator %s", cli.Escape(name))
	}
	return info, err
}

func (a *app) showAggregator() *cobra.Command {
	c := &cobra.Command{Use: "aggregator NAME", Args: argCount(1, 1)}
	a.db.flag(c.Flags(), findsDatabase)
	c.RunE = a.timed(func(ctx context.Context, args []string) error {
		info, err := a.findAggregator(ctx, args[0])
		if err != nil {
			return err
		}
		err = a.out.view(info, nil, func() [][]string { return aggregatorFields(info) })
		if err != nil || info.Confirmed {
			return err
		}
		a.notify("phononctl: the sources wait until a worker that stores this aggregator has compared their positions with the database's")
		return nil
	})
	return c
}

func aggregatorFields(info client.AggregatorInfo) [][]string {
	var fields []string
	for _, name := range slices.Sorted(maps.Keys(info.Fields)) {
		fields = append(fields, fmt.Sprintf("%s (%s)", cli.Escape(name), info.Fields[name]))
	}
	rows := [][]string{
		{"aggregator", cli.Escape(info.Name)},
		{"database", strconv.Itoa(info.DB)},
		{"fields", strings.Join(fields, ", ")},
		{"rows waiting", strconv.FormatInt(info.Rows, 10)},
		{"age", cmp.Or(ago(info.AgeMs), "-")},
		{"dead letters", strconv.FormatInt(info.DeadLetters, 10)},
		{"storing workers", strconv.FormatInt(info.Workers, 10)},
	}
	for _, source := range slices.Sorted(maps.Keys(info.Sources)) {
		rows = append(rows, []string{"source", cli.Escape(source) + " at " + cli.Escape(info.Sources[source])})
	}
	return rows
}

func (a *app) forgetSource() *cobra.Command {
	c := &cobra.Command{Use: "forget AGGREGATOR SOURCE", Args: argCount(2, 2)}
	c.Annotations = map[string]string{mutatesAnnotation: "yes", checkAnnotation: recordsName}
	yes := c.Flags().Bool("yes", false, "skip the confirmation prompt")
	a.db.flag(c.Flags(), findsDatabase)
	c.RunE = a.untimed(func(ctx context.Context, args []string) error {
		return a.runForgetSource(ctx, args[0], args[1], *yes)
	})
	return c
}

// runForgetSource drops an aggregator's position in a source, after a prompt unless confirmed is true. Each request
// has its own timeout, so that the time spent at the prompt does not count.
func (a *app) runForgetSource(ctx context.Context, aggregator, source string, confirmed bool) error {
	var info client.AggregatorInfo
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
