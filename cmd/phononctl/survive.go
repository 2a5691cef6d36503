package main

import (
	"context"
	"strings"

	"github.com/spf13/cobra"
)

var surviveHelp = topic{
	summary:  "Choose to survive the loss of a node or of a region",
	about:    "Set the survival goal: the loss of any one node, or of any one region.",
	examples: []string{"See which replicas would move", "phononctl survive region --dry-run"},
}

func (a *app) survive() *cobra.Command {
	m := &placementChange{a: a}
	c := &cobra.Command{Use: "survive node|region", Args: argCount(1, 1), Annotations: mutating}
	c.RunE = a.timed(func(ctx context.Context, args []string) error {
		goal := strings.ToLower(args[0])
		did := "When its replicas have moved, the cluster survives the loss of any " + goal + ". " +
			"\"phononctl status\" shows the progress."
		return m.do(ctx, changeResult{Goal: goal}, did, "PHONON.REGION", "SURVIVE", goal)
	})
	m.addFlags(c)
	return withHelp(c, surviveHelp)
}
