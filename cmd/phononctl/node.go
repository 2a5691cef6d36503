package main

import (
	"cmp"
	"context"
	"errors"

	"github.com/spf13/cobra"
)

func (a *app) node() *cobra.Command {
	c := &cobra.Command{Use: "node leave|remove|may-restart|pause|resume [NODE]", Short: "take a node out of the cluster, ask whether it may be restarted, or pause all changes of members", RunE: usageOf}
	var cancel bool
	m := &placementChange{a: a}
	sub := func(name, short string, least, most int, run func(ctx context.Context, args []string) error) *cobra.Command {
		s := &cobra.Command{Use: name, Short: short, Args: argCount(least, most), Annotations: mutating, RunE: a.timed(run)}
		c.AddCommand(s)
		return s
	}
	change := func(verb string) func(ctx context.Context, args []string) error {
		return func(ctx context.Context, args []string) error {
			did := "Node " + args[0] + " is removed."
			switch {
			case cancel && (m.dry || m.force):
				return usageError{errors.New("--cancel lets the node stay: use it without --dry-run and --force")}
			case cancel:
				verb, did = "STAY", "Node "+args[0]+" stays."
			case verb == "LEAVE":
				did = "Node " + args[0] + " leaves. It can be switched off when \"phononctl members\" does not list it any more; \"phononctl status\" shows what it waits for."
			}
			return m.do(ctx, changeResult{Node: args[0]}, did, "PHONON.NODE", verb, args[0])
		}
	}
	leave := sub("leave NODE", "move the replicas of a node to other nodes, then remove it", 1, 1, change("LEAVE"))
	leave.Flags().BoolVar(&cancel, "cancel", false, "let the node stay")
	remove := sub("remove NODE", "remove a node that is down for good", 1, 1, change("REMOVE"))
	for _, s := range []*cobra.Command{leave, remove} {
		m.addFlags(s)
	}
	for _, s := range []struct{ name, short, done string }{
		{"pause", "stop all changes of the groups' members", "No replica moves until you type \"phononctl node resume\"."},
		{"resume", "go on with the changes of the groups' members", "Replicas move again; \"phononctl status\" shows what they wait for."},
	} {
		sub(s.name, s.short, 0, 0, func(ctx context.Context, _ []string) error {
			return a.setPaused(ctx, "PHONON.NODE", s.name, s.done)
		})
	}
	c.AddCommand(a.mayRestart())
	return c
}

func (a *app) transferLeader() *cobra.Command {
	c := &cobra.Command{Use: "transfer-leader GROUP [NODE]", Short: "make another voter the leader of a group", Args: argCount(1, 2), Annotations: mutating}
	c.RunE = a.timed(func(ctx context.Context, args []string) error {
		result := struct {
			Group  string `json:"group"`
			Node   string `json:"node"`
			Result string `json:"result"`
			Leader string `json:"leader"`
		}{Group: args[0], Result: "accepted"}
		if len(args) > 1 {
			result.Node, result.Leader = args[1], args[1]
		}
		if err := a.client.Admin().TransferLeader(ctx, result.Group, result.Node); err != nil {
			return err
		}
		if result.Node == "" {
			result.Leader = a.leader(ctx, result.Group)
		}
		return a.out.message(result, "Node "+cmp.Or(result.Leader, "(see \"phononctl groups\")")+" leads group "+result.Group+".")
	})
	return c
}

// leader returns the node that leads a group, "" if that is not known.
func (a *app) leader(ctx context.Context, group string) string {
	groups, _ := a.client.Admin().Groups(ctx)
	for _, g := range groups {
		if g.Group == group {
			return g.Leader
		}
	}
	return ""
}
