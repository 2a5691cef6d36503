package main

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// placementChange sends commands that move replicas.
type placementChange struct {
	a          *app
	dry, force bool
	announce   bool // show what changes before it is done, too
}

func (m *placementChange) addFlags(c *cobra.Command) {
	c.Flags().BoolVar(&m.dry, "dry-run", false, "change nothing, only show which replicas would move")
	c.Flags().BoolVar(&m.force, "force", false, "do it although the cluster will survive fewer failures")
}

// changeResult is the result of such a command. It names what was changed.
type changeResult struct {
	Node   string   `json:"node,omitempty"`
	Prefix string   `json:"prefix,omitempty"`
	Region string   `json:"region,omitempty"`
	Goal   string   `json:"goal,omitempty"`
	DryRun bool     `json:"dry_run"`
	Moves  []string `json:"moves"`
}

// do sends a command and shows what moves. did is said after a change.
func (m *placementChange) do(ctx context.Context, result changeResult, did string, command ...any) error {
	if m.force {
		command = append(command, "FORCE")
	}
	if m.dry {
		command = append(command, "DRYRUN")
	}
	announced := m.announce && !m.dry && !m.a.out.json
	if announced {
		changes, err := m.changes(ctx, append(slices.Clone(command), "DRYRUN")...)
		if err != nil {
			return err
		}
		if err := m.a.out.message(nil, changes...); err != nil {
			return err
		}
	}
	changes, err := m.changes(ctx, command...)
	if err != nil {
		return err
	}
	result.DryRun, result.Moves = m.dry, changes
	return m.a.out.view(result, nil, func() (rows [][]string) {
		if !announced {
			rows = lines(changes)
		}
		switch {
		case m.dry && len(rows) == 0 && result.Prefix == "":
			did = "No replica would move. Nothing was changed."
		case m.dry:
			did = "Nothing was changed."
		}
		return append(rows, []string{did})
	})
}

// changes sends a command whose reply is a list of what changes.
func (m *placementChange) changes(ctx context.Context, command ...any) ([]string, error) {
	v, err := m.a.client.Do(ctx, command...)
	list, _ := v.([]any)
	changes := make([]string, len(list))
	for i, line := range list {
		changes[i] = fmt.Sprint(line)
	}
	return changes, err
}

// lines returns rows with one column.
func lines(texts []string) (rows [][]string) {
	for _, text := range texts {
		rows = append(rows, []string{text})
	}
	return rows
}

func (a *app) region() *cobra.Command {
	c := &cobra.Command{Use: "region add|remove|primary|witness REGION", Short: "add or remove a region, or change what it is for", RunE: usageOf}
	for _, s := range []struct{ name, short, did string }{
		{"add", "add a region, so that nodes can join there", "There is a region %s, and nodes can join there. If one is leaving it, \"phononctl node leave NODE --cancel\" lets it stay."},
		{"remove", "have the nodes of a region leave, and give its keys another home", "Region %s is removed. If it has nodes, they end themselves when they have left; \"phononctl status\" shows what they wait for."},
		{"primary", "make a region the home of the group system, and of the keys that no rule places", "Region %s is the primary region."},
		{"witness", "have a region vote, without being the home of any key", "Region %s is a witness region."},
	} {
		m := &placementChange{a: a}
		sub := &cobra.Command{Use: s.name + " REGION", Short: s.short, Args: argCount(1, 1), Annotations: mutating, RunE: a.timed(func(ctx context.Context, args []string) error {
			return m.do(ctx, changeResult{Region: args[0]}, strings.ReplaceAll(s.did, "%s", args[0]), "PHONON.REGION", strings.ToUpper(s.name), args[0])
		})}
		m.addFlags(sub)
		c.AddCommand(sub)
	}
	return c
}

func (a *app) survive() *cobra.Command {
	m := &placementChange{a: a}
	c := &cobra.Command{Use: "survive node|region", Short: "change what may fail without stopping any group: any node, or any region", Args: argCount(1, 1), Annotations: mutating}
	c.RunE = a.timed(func(ctx context.Context, args []string) error {
		goal := strings.ToLower(args[0])
		return m.do(ctx, changeResult{Goal: goal}, "When its replicas have moved, the cluster survives the loss of any "+goal+". \"phononctl status\" shows what they wait for.", "PHONON.REGION", "SURVIVE", goal)
	})
	m.addFlags(c)
	return c
}
