package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"phonond/client/admin"
	"phonond/cmd/internal/poll"
)

var recoverHelp = topic{
	summary: "Force the groups without a quorum back into service",
	about: "Force all groups that have lost their quorum back into service, or the named one. It first says whether " +
		"acknowledged writes may be lost. If so, restart the missing nodes instead if you can.",
	examples: []string{
		"Go on without a region that is lost, through a node that is left", "phononctl recover --addr 10.0.1.1",
		"See what is left of a group, and what would be lost", "phononctl recover us-east-1 --dry-run",
	},
}

func (a *app) recoverGroup() *cobra.Command {
	var dry, yes bool
	c := &cobra.Command{Use: "recover [GROUP]", Args: argCount(0, 1), Annotations: mutating}
	c.Flags().BoolVar(&dry, "dry-run", false, "only show the surviving replicas, and what would be lost")
	c.Flags().BoolVar(&yes, "yes", false, "skip the confirmation prompt")

	c.RunE = a.untimed(func(ctx context.Context, args []string) error {
		all, result, err := a.findRemains(ctx, args)
		if err != nil {
			return err
		}
		if dry || !a.out.json {
			if err := a.out.message(result, describeRecovery(all)...); err != nil || dry {
				return err
			}
		}
		if first := all[0].First; first != "" {
			return fmt.Errorf("nothing was changed: recover the group %s first", first)
		}

		groups := groupList(all)
		if !yes {
			if a.out.json { // the prompt needs context, but stdout is reserved for JSON
				a.notify("%s", strings.Join(describeRecovery(all), "\n"))
			}
			if err := a.confirm("Type yes to recover " + groups + ": "); err != nil {
				return err
			}
		}
		if err := a.recoverAll(ctx, all); err != nil {
			return err
		}
		others, err := a.awaitLeaders(ctx, all)
		if err != nil {
			return err
		}
		texts := mapSlice(all, func(left admin.Remains) string { return "Group " + left.Group + " has a leader again." })
		if len(others) > 0 {
			texts = append(texts, "Still without a leader: "+strings.Join(others, ", ")+`. "phononctl status" says why.`)
		}
		return a.out.message(result, texts...)
	})
	c.ValidArgsFunction = a.completer(groupNames)
	return withHelp(c, recoverHelp)
}

// findRemains returns what is left of the named group, or of all that need a recovery. result is its form in JSON.
func (a *app) findRemains(ctx context.Context, args []string) (all []admin.Remains, result any, err error) {
	err = a.withTimeout(ctx, func(ctx context.Context) error {
		if len(args) == 0 {
			all, err = a.client.Admin().AllRemains(ctx)
			result = all
			return err
		}
		left, err := a.client.Admin().Remains(ctx, args[0])
		all, result = []admin.Remains{left}, left
		return err
	})
	return all, result, err
}

// recoverAll recovers groups in order, each at no greater loss than was announced.
func (a *app) recoverAll(ctx context.Context, all []admin.Remains) error {
	for i, left := range all {
		do := a.client.Admin().Recover
		if left.Lossless {
			do = a.client.Admin().RecoverLossless
		}
		err := a.withTimeout(ctx, func(ctx context.Context) error { return do(ctx, left.Group, left.From) })
		if err != nil && i > 0 {
			return partly("recovered %s, but not %s: %v", groupList(all[:i]), groupList(all[i:]), err)
		} else if err != nil {
			return err
		}
	}
	return nil
}

// leaderTimeout bounds the wait for a recovered group's election, which normally takes seconds.
const leaderTimeout = time.Minute

// awaitLeaders waits until the recovered groups have leaders, and returns the other groups that have none.
func (a *app) awaitLeaders(ctx context.Context, all []admin.Remains) (others []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()
	for {
		groups, err := a.client.Admin().Groups(ctx)
		groups = slices.DeleteFunc(groups, func(g admin.Group) bool { return g.Leader != "" })
		others = mapSlice(groups, func(g admin.Group) string { return g.Group })
		if err == nil && !slices.ContainsFunc(all, func(left admin.Remains) bool { return slices.Contains(others, left.Group) }) {
			return others, nil
		}
		if !poll.Sleep(ctx, 200*time.Millisecond) {
			return nil, fmt.Errorf("recovered %s, but a leader is still missing: \"phononctl status\" says why", groupList(all))
		}
	}
}

// groupList returns "group a", or "groups a, b".
func groupList(all []admin.Remains) string {
	names := strings.Join(mapSlice(all, func(left admin.Remains) string { return left.Group }), ", ")
	if len(all) > 1 {
		return "groups " + names
	}
	return "group " + names
}

// describeRecovery describes the groups' surviving replicas, and what their recovery would lose.
func describeRecovery(all []admin.Remains) (texts []string) {
	for _, left := range all {
		texts = append(texts, describeRemains(left)...)
	}

	left := all[0]
	lossless := !slices.ContainsFunc(all, func(left admin.Remains) bool { return !left.Lossless })
	if len(left.Silent) > 0 {
		texts = append(texts, "These nodes are unreachable: "+strings.Join(left.Silent, ", ")+".")
	}
	switch {
	case len(left.Silent) == 0:
	case lossless:
		texts = append(texts, "They cannot serve without this side, and will rejoin by themselves. "+
			"Never run recover on their side too, and do not go on if someone has.")
	default:
		texts = append(texts, "If you can restart them or repair their network, do that instead.",
			"If they may be running behind a partition, stop them first. Otherwise they keep serving clients: both "+
				"sides can grant the same lock until the partition heals, and then all their writes since the "+
				"partition began are lost.")
	}
	if slices.ContainsFunc(all, func(left admin.Remains) bool { return left.Restarted }) {
		texts = append(texts, "This side has restarted since it last had a leader. If the cluster was recovered "+
			"elsewhere meanwhile, do not go on: this side would serve old data, and one side's writes would be lost.")
	}
	if left.First != "" {
		texts = append(texts, "Recover the group "+left.First+" first: phononctl recover "+left.First)
	}
	return texts
}

func describeRemains(left admin.Remains) (texts []string) {
	for _, r := range left.Replicas {
		made := "never written"
		if r.Wall > 0 {
			made = "last written at " + formatTime(r.Wall)
		}
		texts = append(texts, fmt.Sprintf("Node %s has replica %s with entry %d of term %d, %s.",
			r.Node, r.Replica, r.Index, r.Term, made))
	}

	since := ""
	if left.Wall > 0 {
		since = " after " + formatTime(left.Wall)
	}
	loss := "Writes acknowledged" + since + " may be lost."
	locks := "Clients lose the locks that they hold in this group, and are notified."
	if left.Lossless {
		loss = "Nothing is lost: these replicas have every acknowledged write."
		locks = "Clients keep their locks, sessions and open records."
	}
	texts = append(texts, fmt.Sprintf("Group %s would be recovered from replica %s. %s", left.Group, left.From, loss))
	if left.Group != "system" {
		texts = append(texts, locks)
		if !left.Lossless {
			texts = append(texts, "Older keys may be lost too, if a migration has moved them into this group since then.",
				"A mirror's Redis may hold the only copy of those writes. That mirror then stops until you run "+
					`"phononctl mirror resync REGION". During an upgrade from 0.7.0 it does not, so dump its Redis first.`)
		}
	}
	if left.Shortage != "" {
		texts = append(texts, "Some nodes cannot hold a replica of the group ("+left.Shortage+"). "+
			"Free up capacity first, or the group may reject writes.")
	}
	return texts
}
