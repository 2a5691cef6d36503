package main

import (
	"context"
	"strings"

	"github.com/redis/go-redis/v9"
	"github.com/spf13/cobra"

	"phonond/client"
)

func (a *app) upgrade() *cobra.Command {
	do := func(verb string) func(*cobra.Command, []string) error {
		return a.timed(func(ctx context.Context, _ []string) error {
			u, err := a.client.Admin().Upgrade(ctx, verb)
			if redis.HasErrorPrefix(err, "unknown command") {
				return exitCode{
					code: exitFailed,
					text: "this node runs an older release: use --addr to select one that runs the new release",
				}
			}
			if err != nil {
				return err
			}
			return a.out.message(u, progressOf(u)...)
		})
	}
	c := &cobra.Command{Use: "upgrade [hold|finish]", Args: argCount(0, 0), RunE: do("STATUS")}
	c.AddCommand(
		&cobra.Command{Use: "hold", Args: argCount(0, 0), Annotations: mutating, RunE: do("HOLD")},
		&cobra.Command{Use: "finish", Args: argCount(0, 0), Annotations: mutating, RunE: do("FINISH")},
	)
	return c
}

// progressOf describes the state of an upgrade and the next step.
func progressOf(u client.Upgrade) (texts []string) {
	if u.BackTo == "" {
		return []string{"All features of the cluster's release are enabled. Rollback is no longer possible."}
	}
	texts = []string{"Nodes can still be rolled back to release " + u.BackTo + "."}
	if len(u.Behind) > 0 {
		texts = append(texts, "These nodes run an older release or are unreachable: "+strings.Join(u.Behind, ", ")+".")
	}
	switch {
	case u.Held && len(u.Behind) > 0:
		return append(texts,
			"The upgrade is on hold. When all nodes are upgraded, finalize it with \"phononctl upgrade finish\".")
	case u.Held:
		return append(texts, "The upgrade is on hold. Finalize it with \"phononctl upgrade finish\".")
	case len(u.Behind) > 0:
		return append(texts, "When all nodes are upgraded, the upgrade is finalized automatically. \"phononctl upgrade hold\" keeps rollback possible.")
	}
	return append(texts,
		"The upgrade is about to be finalized automatically. \"phononctl upgrade hold\" keeps rollback possible.")
}
