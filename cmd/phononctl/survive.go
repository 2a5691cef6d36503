package main

import (
	"context"
	"strings"

	"github.com/spf13/cobra"
)

var surviveHelp = topic{
	summary: "Choose to survive the loss of a node or of a region",
	about: "Set the survival goal: the loss of any one node, or of any one region. With only two regions, " +
		"region puts every write into both, and \"phononctl recover\" goes on without a loss.",
	examples: []string{"See which replicas would move", "phononctl survive region --dry-run"},
}

func (a *app) survive() *cobra.Command {
	m := &placementChange{a: a}
	c := &cobra.Command{Use: "survive node|region", Args: argCount(1, 1), Annotations: mutating}
	c.RunE = a.timed(func(ctx context.Context, args []string) error {
		goal := strings.ToLower(args[0])
		did := "The survival goal is " + goal + ", and is met when the replicas have moved. " +
			"\"phononctl status\" shows the progress, and what the loss of a region does."
		return m.do(ctx, changeResult{Goal: goal}, did, "PHONON.REGION", "SURVIVE", goal)
	})
	m.addFlags(c)
	return withHelp(c, surviveHelp)
}
