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

	"phonond/client/admin"
	"phonond/cluster/shared/cli"
)

// findAggregator reads the aggregator with a name: see [findPreferring].
func (a *app) findAggregator(
	ctx context.Context, name string, prefer func(admin.AggregatorInfo) bool,
) (admin.AggregatorInfo, error) {
	info, found, err := findPreferring(ctx, a, name, prefer, func(db admin.Admin) (admin.AggregatorInfo, bool, error) {
		return readAggregator(ctx, db, name)
	})
	if err == nil && !found {
		err = fmt.Errorf("there is no aggregator %s", cli.Escape(name))
	}
	return info, err
}

func readAggregator(ctx context.Context, db admin.Admin, name string) (_ admin.AggregatorInfo, found bool, _ error) {
	info, err := db.Aggregator(ctx, name)
	if errors.Is(err, redis.Nil) {
		return info, false, nil
	}
	return info, err == nil, err
}

var recordsAggregatorHelp = topic{
	summary: "Show an aggregator's backlog and sources",
	about: "Show an aggregator's fields, the rows that wait to be stored and their age, its dead letters, its " +
		"destination, its last refusal of a worker or a source, and the position of each source. Each of its dead " +
		"letters is one row, which you can retry or drop like any record.",
	examples: []string{
		"See how far each source has been counted", "phononctl records aggregator views",
	},
}

func (a *app) showAggregator() *cobra.Command {
	c := &cobra.Command{Use: "aggregator NAME", Args: argCount(1, 1)}
	a.db.flag(c.Flags(), findsDatabase)
	c.RunE = a.timed(func(ctx context.Context, args []string) error {
		info, err := a.findAggregator(ctx, args[0], func(info admin.AggregatorInfo) bool { return info.Refusal != "" })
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
	c.ValidArgsFunction = a.completer(recordNames)
	return withHelp(c, recordsAggregatorHelp)
}

func aggregatorFields(info admin.AggregatorInfo) [][]string {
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
	if info.Destination != "" {
		rows = append(rows, []string{"destination", cli.Escape(info.Destination)})
	}
	if info.Refusal != "" {
		rows = append(rows, []string{"refusal", cli.Escape(info.Refusal)})
	}
	for _, source := range slices.Sorted(maps.Keys(info.Sources)) {
		rows = append(rows, []string{"source", cli.Escape(source) + " at " + cli.Escape(info.Sources[source])})
	}
	return rows
}
