package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"phonond/client/admin"
	"phonond/cmd/internal/poll"
)

var recoverHelp = topic{
	summary: "Force a group without a quorum back into service",
	about: "Force a group that has lost its quorum back into service. Acknowledged writes may be lost, so " +
		"restart the missing nodes instead if you can.",
	examples: []string{
		"See what is left of the group, and what would be lost",
		"phononctl recover us-east-1 --dry-run",
	},
}

func (a *app) recoverGroup() *cobra.Command {
	var dry, yes bool
	c := &cobra.Command{Use: "recover GROUP", Args: argCount(1, 1), Annotations: mutating}
	c.Flags().BoolVar(&dry, "dry-run", false, "only show the group's surviving replicas")
	c.Flags().BoolVar(&yes, "yes", false, "skip the confirmation prompt")

	c.RunE = a.untimed(func(ctx context.Context, args []string) error {
		var left admin.Remains
		err := a.withTimeout(ctx, func(ctx context.Context) (err error) {
			left, err = a.client.Admin().Remains(ctx, args[0])
			return err
		})
		if err != nil {
			return err
		}
		if dry || !a.out.json {
			if err := a.out.message(left, describeRecovery(left)...); err != nil || dry {
				return err
			}
		}
		if left.First != "" {
			return fmt.Errorf("nothing was changed: recover the group %s first", left.First)
		}

		if !yes {
			if a.out.json { // the prompt needs context, but stdout is reserved for JSON
				a.notify("%s", strings.Join(describeRecovery(left), "\n"))
			}
			if err := a.confirm("Type yes to recover group " + left.Group + ": "); err != nil {
				return err
			}
		}

		err = a.withTimeout(ctx, func(ctx context.Context) error {
			return a.client.Admin().Recover(ctx, left.Group, left.From)
		})
		if err != nil {
			return err
		}
		if err := a.awaitLeader(ctx, left.Group); err != nil {
			return err
		}
		return a.out.message(left, "Group "+left.Group+" has a leader again.")
	})
	c.ValidArgsFunction = a.completer(groupNames)
	return withHelp(c, recoverHelp)
}

// leaderTimeout bounds the wait for a recovered group's election, which normally takes seconds.
const leaderTimeout = time.Minute

// awaitLeader waits until a group has a leader.
func (a *app) awaitLeader(ctx context.Context, group string) error {
	ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()
	for a.group(ctx, group).Leader == "" {
		if !poll.Sleep(ctx, 200*time.Millisecond) {
			return fmt.Errorf("group %s was recovered, and has no leader yet: \"phononctl status\" says why", group)
		}
	}
	return nil
}

// describeRecovery describes a group's surviving replicas, and what a recovery would lose.
func describeRecovery(left admin.Remains) (texts []string) {
	for _, r := range left.Replicas {
		made := "never written"
		if r.Wall > 0 {
			made = "last written at " + formatTime(r.Wall)
		}
		texts = append(texts, fmt.Sprintf("Node %s has replica %s with entry %d of term %d, %s.",
			r.Node, r.Replica, r.Index, r.Term, made))
	}
	if len(left.Silent) > 0 {
		texts = append(texts,
			"These nodes are unreachable: "+strings.Join(left.Silent, ", ")+". "+
				"If you can restart them or repair their network, do that instead.",
			"If they may be running behind a partition, stop them first. Otherwise they keep serving clients: both "+
				"sides can grant the same lock until the partition heals, and then all their writes since the "+
				"partition began are lost.")
	}

	since := ""
	if left.Wall > 0 {
		since = " after " + formatTime(left.Wall)
	}
	texts = append(texts, fmt.Sprintf(
		"The group would be recovered from replica %s. Writes acknowledged%s may be lost.", left.From, since))
	if left.Group != "system" {
		texts = append(texts, "Clients lose the locks that they hold in this group, and are notified.")
	}
	if left.Shortage != "" {
		texts = append(texts, "Some nodes cannot hold a replica of the group ("+left.Shortage+"). "+
			"Free up capacity first, or the group may reject writes.")
	}
	if left.First != "" {
		texts = append(texts, "Recover the group "+left.First+" first: phononctl recover "+left.First)
	}
	return texts
}
