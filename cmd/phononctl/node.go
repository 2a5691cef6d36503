package main

import (
	"context"
	"errors"

	"github.com/spf13/cobra"
)

var nodeHelp = topic{
	summary: "Remove a node, or check that it may be restarted",
	usage:   []string{"node COMMAND"},
	examples: []string{
		"Check a node before you restart it", "phononctl node may-restart us-east-1-1",
		"Decommission a node", "phononctl node leave us-west-1-2",
	},
}

var nodeLeaveHelp = topic{
	summary: "Move a node's replicas away, then remove it",
	examples: []string{
		"See which replicas would move", "phononctl node leave us-west-1-2 --dry-run",
		"Keep a node that is leaving", "phononctl node leave us-west-1-2 --cancel",
	},
}

var nodeRemoveHelp = topic{
	summary:  "Remove a node that is permanently down",
	examples: []string{"Remove a node whose disk is lost", "phononctl node remove us-west-1-2"},
}

var nodePauseHelp = topic{
	summary:  "Pause all Raft membership changes",
	examples: []string{"Keep the replicas where they are during maintenance", "phononctl node pause"},
}

var nodeResumeHelp = topic{
	summary:  "Resume Raft membership changes",
	examples: []string{"Let replicas move again", "phononctl node resume"},
}

func (a *app) node() *cobra.Command {
	c := &cobra.Command{Use: "node leave|remove|may-restart|pause|resume|proceed [NODE]", RunE: usageOf}
	var cancel bool
	m := &placementChange{a: a}
	sub := func(name string, help topic, args int, run action) *cobra.Command {
		s := &cobra.Command{Use: name, Args: argCount(args, args), Annotations: mutating, RunE: a.timed(run)}
		c.AddCommand(withHelp(s, help))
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

	leave := sub("leave NODE", nodeLeaveHelp, 1, change("LEAVE"))
	leave.Flags().BoolVar(&cancel, "cancel", false, "cancel the removal")
	remove := sub("remove NODE", nodeRemoveHelp, 1, change("REMOVE"))
	for _, s := range []*cobra.Command{leave, remove} {
		m.addFlags(s)
		s.ValidArgsFunction = a.completer(nodeNames)
	}
	sub("pause", nodePauseHelp, 0, func(ctx context.Context, _ []string) error {
		const done = `Replica changes are paused until you run "phononctl node resume".`
		return a.setPaused(ctx, "PHONON.NODE", "pause", done)
	})
	sub("resume", nodeResumeHelp, 0, func(ctx context.Context, _ []string) error {
		const done = `Replica changes are resumed; "phononctl status" shows the progress.`
		return a.setPaused(ctx, "PHONON.NODE", "resume", done)
	})
	c.AddCommand(a.mayRestart(), a.proceed())
	return withHelp(c, nodeHelp)
}
