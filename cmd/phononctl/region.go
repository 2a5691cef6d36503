package main

import (
	"context"
	"strings"

	"github.com/spf13/cobra"
)

var regionHelp = topic{
	summary:  "Add or remove a region, or change its role",
	usage:    []string{"region COMMAND"},
	examples: []string{"Add a region before its first node starts", "phononctl region add eu-west-1"},
}

var regionAddHelp = topic{
	summary:  "Add a region, so that nodes can join there",
	examples: []string{"Add a region before its first node starts", "phononctl region add eu-west-1"},
}

var regionRemoveHelp = topic{
	summary:  "Remove a region's nodes, and move its keys",
	about:    "Remove a region's nodes, and give its keys another home region.",
	examples: []string{"See which replicas would move", "phononctl region remove us-west-1 --dry-run"},
}

var regionPrimaryHelp = topic{
	summary:  "Make a region the primary region",
	about:    "Make a region the home of the system group and of keys without a placement rule.",
	examples: []string{"Move the primary region to the west", "phononctl region primary us-west-1"},
}

var regionWitnessHelp = topic{
	summary: "Make a region a witness, which votes but owns no keys",
	about: "Make a region a witness, which votes but owns no keys. Its nodes store all data of the groups in " +
		"which they vote, so they need as much memory and disk as the others.",
	examples: []string{"Let a third region break ties", "phononctl region witness eu-west-1"},
}

func (a *app) region() *cobra.Command {
	c := &cobra.Command{Use: "region add|remove|primary|witness REGION", RunE: usageOf}
	add := a.changeRegion("add", "Region %s exists, and nodes can join it. "+
		`If a node is leaving it, "phononctl node leave NODE --cancel" keeps that node.`)
	remove := a.changeRegion("remove",
		`Region %s is removed. Its nodes exit once they have left; "phononctl status" shows the progress.`)
	primary := a.changeRegion("primary", "Region %s is the primary region.")
	witness := a.changeRegion("witness", "Region %s is a witness region.")
	for _, sub := range []*cobra.Command{remove, primary, witness} {
		sub.ValidArgsFunction = a.completer(regionNames)
	}
	c.AddCommand(
		withHelp(add, regionAddHelp),
		withHelp(remove, regionRemoveHelp),
		withHelp(primary, regionPrimaryHelp),
		withHelp(witness, regionWitnessHelp),
	)
	return withHelp(c, regionHelp)
}

// changeRegion returns a subcommand of region. It prints did, with the region in place of %s.
func (a *app) changeRegion(verb, did string) *cobra.Command {
	m := &placementChange{a: a}
	c := &cobra.Command{Use: verb + " REGION", Args: argCount(1, 1), Annotations: mutating}
	c.RunE = a.timed(func(ctx context.Context, args []string) error {
		did := strings.ReplaceAll(did, "%s", args[0])
		return m.do(ctx, changeResult{Region: args[0]}, did, "PHONON.REGION", strings.ToUpper(verb), args[0])
	})
	m.addFlags(c)
	return c
}
