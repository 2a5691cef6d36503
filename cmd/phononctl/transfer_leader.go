package main

import (
	"cmp"
	"context"

	"github.com/spf13/cobra"
)

var transferLeaderHelp = topic{
	summary: "Transfer a group's leadership to another voter",
	about: "Transfer a group's leadership to another voter. A NODE outside the group's home region is pinned: " +
		"it keeps the leadership until the next transfer, or until it has been unable to lead for 30 seconds.",
	examples: []string{
		"Make a given node the leader", "phononctl transfer-leader us-east-1 us-east-1-2",
		"Let the cluster choose the node, and end a pin", "phononctl transfer-leader system",
	},
}

func (a *app) transferLeader() *cobra.Command {
	c := &cobra.Command{Use: "transfer-leader GROUP [NODE]", Args: argCount(1, 2), Annotations: mutating}
	c.RunE = a.timed(func(ctx context.Context, args []string) error {
		result := struct {
			Group  string `json:"group"`
			Node   string `json:"node"`
			Result string `json:"result"`
			Leader string `json:"leader"`
			Pinned bool   `json:"pinned,omitempty"`
		}{
			Group:  args[0],
			Result: "accepted",
		}
		if len(args) > 1 {
			result.Node = args[1]
			result.Leader = args[1]
		}
		if err := a.client.Admin().TransferLeader(ctx, result.Group, result.Node); err != nil {
			return err
		}

		g := a.group(ctx, result.Group)
		result.Leader = cmp.Or(result.Leader, g.Leader)
		result.Pinned = g.Pinned != "" && g.Pinned == result.Leader
		leader := cmp.Or(result.Leader, "(see \"phononctl groups\")")
		lines := []string{"Node " + leader + " leads group " + result.Group + "."}
		switch {
		case result.Pinned:
			lines = append(lines, "It is pinned until you run \"phononctl transfer-leader "+result.Group+"\".")
		case g.Pinned != "":
			lines = append(lines, "Leadership will return to node "+g.Pinned+", which is still pinned. "+
				"Repeat the command once group system has a quorum.")
		// There is nothing to add if the new leader is not confirmed yet, or is in the home region, where it will stay.
		case g.Leader == "" || g.Leader != result.Leader || g.LeaderRegion == g.HomeRegion:
		case result.Node == "":
			lines = append(lines, "Leadership will return to region "+g.HomeRegion+". To prevent that, name the node.")
		default:
			lines = append(lines, "It is not pinned, so leadership will return to region "+g.HomeRegion+". "+
				"A pin needs a quorum in group system.")
		}
		return a.out.message(result, lines...)
	})
	c.ValidArgsFunction = a.completer(groupNames, otherVoters)
	return withHelp(c, transferLeaderHelp)
}

// otherVoters returns the possible leadership transfer targets of a group.
func otherVoters(ctx context.Context, a *app, before []string, _ string) (names []string) {
	g := a.group(ctx, before[0])
	for _, r := range g.Replicas {
		if r.Suffrage == "voter" && r.Node != g.Leader {
			names = append(names, r.Node)
		}
	}
	return names
}
