package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"phonond/client"
)

func (a *app) recoverGroup() *cobra.Command {
	var dry, yes bool
	c := &cobra.Command{Use: "recover GROUP", Short: "go on with a group that has lost more than half of its voters", Args: argCount(1, 1), Annotations: mutating}
	c.Flags().BoolVar(&dry, "dry-run", false, "change nothing, only show what is left of the group")
	c.Flags().BoolVar(&yes, "yes", false, "do not ask")
	c.RunE = a.untimed(func(ctx context.Context, args []string) error {
		var left client.Remains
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
			if a.out.json { // the question needs the facts; standard output is for the program that reads it
				fmt.Fprintln(a.stderr, strings.Join(describeRecovery(left), "\n"))
			}
			if err := a.confirm("Type yes to go on with group " + left.Group + ": "); err != nil {
				return err
			}
		}
		if err := a.withTimeout(ctx, func(ctx context.Context) error { return a.client.Admin().Recover(ctx, left.Group, left.From) }); err != nil {
			return err
		}
		if err := a.awaitLeader(ctx, left.Group); err != nil {
			return err
		}
		return a.out.message(left, "Group "+left.Group+" has a leader again.")
	})
	return c
}

// leaderTimeout is how long a recovered group may take to have a leader. It takes seconds.
const leaderTimeout = time.Minute

// awaitLeader waits until a group has a leader.
func (a *app) awaitLeader(ctx context.Context, group string) error {
	ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()
	for {
		groups, err := a.client.Admin().Groups(ctx)
		if err == nil && slices.ContainsFunc(groups, func(g client.Group) bool { return g.Group == group && g.Leader != "" }) {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("group %s was recovered, and has no leader yet: \"phononctl status\" says why", group)
		case <-time.After(200 * time.Millisecond):
		}
	}
}

// describeRecovery describes what is left of a group, and what its recovery costs.
func describeRecovery(left client.Remains) (texts []string) {
	for _, r := range left.Replicas {
		made := "nothing was written to it"
		if r.Wall > 0 {
			made = "last written at " + formatTime(r.Wall)
		}
		texts = append(texts, fmt.Sprintf("Node %s has replica %s with entry %d of term %d, %s.", r.Node, r.Replica, r.Index, r.Term, made))
	}
	if len(left.Silent) > 0 {
		texts = append(texts, "These nodes do not answer: "+strings.Join(left.Silent, ", ")+". If you can start them again, or restore their network, do that instead.",
			"If they may be up behind a partition, stop them first. Otherwise they keep serving clients: both sides can grant the same lock until the link is back, and then all their writes since the partition began are lost.")
	}
	since := ""
	if left.Wall > 0 {
		since = " after " + formatTime(left.Wall)
	}
	texts = append(texts, fmt.Sprintf("The group would go on from replica %s. Writes that were acknowledged%s may be lost.", left.From, since))
	if left.Group != "system" {
		texts = append(texts, "Clients lose the locks that they have in this group, and are told.")
	}
	if left.Shortage != "" {
		texts = append(texts, "Some nodes cannot take a copy of the group ("+left.Shortage+"). Make room first, or the group may reject writes.")
	}
	if left.First != "" {
		texts = append(texts, "Recover the group "+left.First+" before it: phononctl recover "+left.First)
	}
	return texts
}

// confirm asks the person at the terminal.
func (a *app) confirm(question string) error {
	fmt.Fprint(a.stderr, question)
	answer, err := bufio.NewReader(a.stdin).ReadString('\n')
	if strings.EqualFold(strings.TrimSpace(answer), "yes") {
		return nil
	}
	if err != nil {
		return usageError{errors.New("nobody has answered; --yes does not ask")}
	}
	return errors.New("nothing was changed")
}
