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
				return exitCode{exitFailed, "this node runs an older release: name one that runs the new release with --addr"}
			}
			if err != nil {
				return err
			}
			return a.out.message(u, progressOf(u)...)
		})
	}
	c := &cobra.Command{Use: "upgrade [hold|finish]", Short: "show how far an upgrade is, keep the way back open, or end it", Args: argCount(0, 0), RunE: do("STATUS")}
	c.AddCommand(
		&cobra.Command{Use: "hold", Short: "keep the way back to the old release open, until finish", Args: argCount(0, 0), Annotations: mutating, RunE: do("HOLD")},
		&cobra.Command{Use: "finish", Short: "use all that the new release knows; no node can go back afterwards", Args: argCount(0, 0), Annotations: mutating, RunE: do("FINISH")},
	)
	return c
}

// progressOf says how far an upgrade is, and what to do next.
func progressOf(u client.Upgrade) (texts []string) {
	if u.BackTo == "" {
		return []string{"The cluster uses all that its release knows. No node can go back to an older one."}
	}
	texts = []string{"Every node could go back to release " + u.BackTo + "."}
	if len(u.Behind) > 0 {
		texts = append(texts, "These nodes run an older release or do not answer: "+strings.Join(u.Behind, ", ")+".")
	}
	switch {
	case u.Held && len(u.Behind) > 0:
		return append(texts, "The upgrade is held open. When all nodes are upgraded, end it with \"phononctl upgrade finish\".")
	case u.Held:
		return append(texts, "The upgrade is held open. End it with \"phononctl upgrade finish\".")
	case len(u.Behind) > 0:
		return append(texts, "When all nodes are upgraded, the upgrade ends by itself. \"phononctl upgrade hold\" keeps the way back open.")
	}
	return append(texts, "The upgrade is about to end by itself. \"phononctl upgrade hold\" keeps the way back open.")
}
