package main

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"phonond/client/admin"
	"phonond/cluster/shared/cli"
)

var regionsHelp = topic{
	summary: "List the regions, their leaders and round trips",
	about: "List the regions with their leaders and the round-trip times between them. REMOTE is the share " +
		"of a region's commands that came from other regions.",
	examples: []string{"List the regions with all columns", "phononctl regions -o wide"},
}

var regionsTable = table{
	{name: "REGION"},
	{name: "GOAL", importance: medium},
	{name: "EPOCH", importance: low},
	{name: "SLOTS", importance: low, elastic: true},
	{name: "LEADER"},
	{name: "NODES", importance: high},
	{name: "HOME", importance: medium},
	{name: "REMOTE", importance: medium},
	{name: "LOCAL READS", importance: medium},
	{name: "ROUND TRIPS", importance: high, readable: listRoundTrips},
}

func (a *app) regions() *cobra.Command {
	c := &cobra.Command{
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
	return withHelp(c, regionsHelp)
}

// regionRows returns a row for each region, followed by advice on the placement of keys.
func regionRows(regions []admin.Region) (rows [][]string) {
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
		for prefix := range strings.FieldsSeq(r.Wanted) {
			hint := fmt.Sprintf("Keys that start with %q are used mostly from %s; consider: phononctl place %s %s",
				prefix, r.Name, cli.ShellQuote(prefix), r.Name)
			rows = append(rows, []string{hint})
		}
		for prefix := range strings.FieldsSeq(r.WantedEverywhere) {
			hint := fmt.Sprintf("Keys that start with %q are read remotely far more often than written; "+
				"consider: phononctl place %s everywhere", prefix, cli.ShellQuote(prefix))
			rows = append(rows, []string{hint})
		}
	}
	return rows
}

// localReads formats a region's counts of linearizable and READONLY local reads, and the latter's staleness.
func localReads(r admin.Region) string {
	var list []string
	if r.EverywhereReads > 0 {
		list = append(list, fmt.Sprint(r.EverywhereReads))
	}
	if r.NearReads > 0 {
		list = append(list, fmt.Sprintf("%d, %s old", r.NearReads, r.NearAge))
	}
	return strings.Join(list, " + ")
}

// listRoundTrips turns "a=70ms,b=81ms" into the lines "70ms to a" and "81ms to b".
func listRoundTrips(cell string) []string {
	return mapSlice(strings.Split(cell, ","), func(trip string) string {
		region, took, _ := strings.Cut(trip, "=")
		return took + " to " + region
	})
}
