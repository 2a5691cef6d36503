package main

import (
	"context"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"phonond/client/admin"
	"phonond/redisproto/resp"
)

// refs is an alias of references. Up to 0.2.0: clients have only this name, and without an argument their scripts
// rely on the names of one database's resources that have a pending completion.
func (a *app) refs() *cobra.Command {
	c := &cobra.Command{
		Use:    "refs [RESOURCE]",
		Hidden: true,
		Args:   argCount(0, 1),
		RunE: a.timed(func(ctx context.Context, args []string) error {
			if len(args) > 0 {
				return a.showReferences(ctx, args[0])
			}
			all, err := a.pending(ctx)
			if err != nil {
				return err
			}
			names := []string{}
			for _, p := range all {
				if p.DB == a.db.number {
					names = append(names, p.Resource)
				}
			}
			if len(names) < len(all) || isTerminal(a.stderr) {
				a.notify(`phononctl: refs lists only database %d; "phononctl references --pending" lists all`, a.db.number)
			}
			return a.out.view(names, pendingTable[:1], func() [][]string { return lines(names) })
		}),
	}
	a.db.flag(c.Flags(), "database `NUMBER` (default 0)")
	c.ValidArgsFunction = a.completer(resourceNames)
	return withHelp(c, refsHelp)
}

// legacyUnready counts the other nodes that are unreachable as unready. Up to 0.3.0: nodes show a node as
// healthy for a second after it has stopped, and "systemctl restart" can return sooner than that.
func legacyUnready(status admin.Status, groups []admin.Group, node string) admin.Status {
	for _, g := range groups {
		for _, r := range g.Replicas {
			listed := slices.ContainsFunc(status.UnreadyNodes, func(n admin.UnreadyNode) bool { return n.Node == r.Node })
			if r.State == "unreachable" && r.Node != node && !listed {
				status.UnreadyNodes = append(status.UnreadyNodes, admin.UnreadyNode{Node: r.Node, Why: "is " + r.State})
			}
		}
	}
	return status
}

// Up to 0.6.0: nodes tell the following only in words.

func legacyIsAboutUpgrade(warning string) bool {
	return strings.HasPrefix(warning, "these nodes run an older release")
}

func legacyIsUnreachable(trouble string) bool { return trouble == "does not answer" }

func legacyHasNoCluster(err error) bool { return strings.Contains(err.Error(), resp.NoClusterYet) }
