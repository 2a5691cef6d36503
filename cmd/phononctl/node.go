package main

import (
	"cmp"
	"context"
	"errors"

	"github.com/spf13/cobra"

	"phonond/client"
)

func (a *app) node() *cobra.Command {
	c := &cobra.Command{Use: "node leave|remove|may-restart|pause|resume [NODE]", RunE: usageOf}
	var cancel bool
	m := &placementChange{a: a}
	sub := func(name string, args int, run action) *cobra.Command {
		s := &cobra.Command{Use: name, Args: argCount(args, args), Annotations: mutating, RunE: a.timed(run)}
		c.AddCommand(s)
		return s
	}
	change := func(verb string) action {
		return func(ctx context.Context, args []string) error {
			did := "Node " + args[0] + " is removed."
			switch {
			case cancel && (m.dry || m.force):
				return usageError{errors.New("--cancel cannot be combined with --dry-run or --force")}
			case cancel:
				verb = "STAY"
				did = "Node " + args[0] + " stays."
			case verb == "LEAVE":
				did = "Node " + args[0] + " is leaving. Shut it down once \"phononctl members\" stops listing it; " +
					"\"phononctl status\" shows the progress."
			}
			return m.do(ctx, changeResult{Node: args[0]}, did, "PHONON.NODE", verb, args[0])
		}
	}

	leave := sub("leave NODE", 1, change("LEAVE"))
	leave.Flags().BoolVar(&cancel, "cancel", false, "cancel the removal")
	m.addFlags(leave)
	m.addFlags(sub("remove NODE", 1, change("REMOVE")))
	for _, s := range []struct{ name, done string }{
		{"pause", "Replica changes are paused until you run \"phononctl node resume\"."},
		{"resume", "Replica changes are resumed; \"phononctl status\" shows the progress."},
	} {
		sub(s.name, 0, func(ctx context.Context, _ []string) error {
			return a.setPaused(ctx, "PHONON.NODE", s.name, s.done)
		})
	}
	c.AddCommand(a.mayRestart())
	return c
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
				"A pin needs a finished upgrade, and a quorum in group system.")
		}
		return a.out.message(result, lines...)
	})
	return c
}

// group returns a group, or the zero value if it cannot be read.
func (a *app) group(ctx context.Context, name string) client.Group {
	groups, _ := a.client.Admin().Groups(ctx)
	for _, g := range groups {
		if g.Group == name {
			return g
		}
	}
	return client.Group{}
}
