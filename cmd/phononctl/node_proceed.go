package main

import (
	"context"

	"github.com/spf13/cobra"
)

var nodeProceedHelp = topic{
	summary: "Let a region that has restarted serve without meeting another",
	about: "After all nodes of a region have restarted, they wait for a node of another region, where the cluster may " +
		"have been recovered meanwhile. End that wait on the connected node and those that it reaches.",
	examples: []string{"Serve although the other region stays down", "phononctl node proceed"},
}

func (a *app) proceed() *cobra.Command {
	var yes bool
	c := &cobra.Command{Use: "proceed", Args: argCount(0, 0), Annotations: mutating}
	c.Flags().BoolVar(&yes, "yes", false, "skip the confirmation prompt")
	c.RunE = a.untimed(func(ctx context.Context, _ []string) error {
		if !yes {
			a.notify("If \"phononctl recover\" has run in another region, or runs there later, this region grants the " +
				"same locks again, and acknowledges writes that will be lost.")
			if err := a.confirm("Type yes to proceed: "); err != nil {
				return err
			}
		}
		return a.withTimeout(ctx, func(ctx context.Context) error {
			if _, err := a.client.Do(ctx, "PHONON.NODE", "PROCEED"); err != nil {
				return err
			}
			return a.out.message(map[string]bool{"proceeds": true}, "The region no longer waits for another.")
		})
	})
	return withHelp(c, nodeProceedHelp)
}
