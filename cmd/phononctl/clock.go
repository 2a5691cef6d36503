package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"phonond/client/admin"
)

var clockHelp = topic{
	summary:  "Compare the clocks of the nodes and groups",
	about:    "Compare the wall clocks of the nodes and the wall time of the groups.",
	usage:    []string{"clock", "clock COMMAND"},
	examples: []string{"Find a node whose clock is wrong", "phononctl clock"},
}

var clockTable = table{
	{name: "CLOCK OF"},
	{name: "AHEAD"},
	{name: "ERROR", importance: high},
	{name: "WRONG"},
}

func (a *app) clocks() *cobra.Command {
	c := &cobra.Command{Use: "clock", Args: argCount(0, 0)}
	c.RunE = a.timed(func(ctx context.Context, _ []string) error {
		clocks, err := a.client.Admin().Clocks(ctx)
		if err != nil {
			return err
		}
		return a.out.view(clocks, clockTable, func() [][]string { return clockRows(clocks) })
	})
	c.AddCommand(a.setTime())
	return withHelp(c, clockHelp)
}

func clockRows(clocks admin.Clocks) (rows [][]string) {
	wrong := map[bool]string{true: "yes"}
	for _, n := range clocks.Nodes {
		row := []string{"node " + n.Node, "unknown", "", ""}
		if n.Known {
			row = []string{"node " + n.Node, inMs(n.AheadMs).String(), inMs(n.ErrorMs).String(), wrong[n.Wrong]}
		}
		rows = append(rows, row)
	}
	for _, g := range clocks.Groups {
		rows = append(rows, []string{"group " + g.Group, inMs(g.AheadMs).String(), "", wrong[g.Wrong]})
	}
	if !clocks.Agreed {
		rows = append(rows, []string{"No majority of the clocks agrees, so the groups do not follow them."})
	}
	return rows
}

var clockSetHelp = topic{
	summary:  "Set the groups' wall time to that of most nodes",
	examples: []string{"See how keys would be affected", "phononctl clock set --dry-run"},
}

func (a *app) setTime() *cobra.Command {
	var dry, yes bool
	c := &cobra.Command{Use: "set", Args: argCount(0, 0), Annotations: mutating}
	c.Flags().BoolVar(&dry, "dry-run", false, "only show the effect on keys")
	c.Flags().BoolVar(&yes, "yes", false, "skip the confirmation prompt")

	c.RunE = a.untimed(func(ctx context.Context, _ []string) error {
		wrong, err := a.correctTime(ctx, true)
		if err != nil {
			return err
		}
		if len(wrong) == 0 || dry {
			return a.out.message(wrong, timeChanges(wrong)...)
		}
		if !yes {
			a.notify("%s", strings.Join(timeChanges(wrong), "\n"))
			if err := a.confirm("Type yes to set the time: "); err != nil {
				return err
			}
		}

		done, err := a.correctTime(ctx, false)
		if err != nil {
			return err
		}
		return a.out.message(done, "The wall time is correct in all groups.")
	})
	return withHelp(c, clockSetHelp)
}

// correctTime corrects the cluster wall time. If dry is set, it only reports what would change.
func (a *app) correctTime(ctx context.Context, dry bool) ([]admin.TimeChange, error) {
	ctx, cancel := context.WithTimeout(ctx, a.timeout)
	defer cancel()
	return a.client.Admin().SetTime(ctx, dry)
}

// timeChanges describes the effect of a time correction on keys.
func timeChanges(wrong []admin.TimeChange) (texts []string) {
	if len(wrong) == 0 {
		return []string{"The wall time is correct in all groups: nothing to do."}
	}
	say := func(format string, args ...any) { texts = append(texts, fmt.Sprintf(format, args...)) }
	for _, g := range wrong {
		by := inMs(g.MovedMs).Round(time.Second / 10)
		way := "ahead"
		ended := "sooner"
		if by < 0 {
			by = -by
			way = "back"
			ended = "later"
		}
		say("Group %s: the time is set %s by %v.", g.Group, way, by)
		if g.Expiring > 0 {
			say(
				"  %d of its keys expire. Relative TTLs are unchanged, and EXPIRETIME will show their correct deadlines.",
				g.Expiring)
			say("  Keys with an absolute deadline (EXPIREAT, SET with EXAT) keep it, so they expire %v %s.", by, ended)
			say("  Deadlines that were set on locks, or below feature level 6, have become relative TTLs: set those again.")
		}
	}
	say("The idle time of pending stream entries shifts by the same amount. New stream ids stay above existing ones.")
	return texts
}
