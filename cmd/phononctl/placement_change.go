package main

import (
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"
)

// placementChange runs a command that moves replicas or keys, with optional --dry-run and --force.
type placementChange struct {
	a          *app
	dry, force bool
	announce   bool // print the effects before applying them
	// prepare, if set, runs before the change, once a dry run has shown that the change is valid.
	prepare func() error
}

func (m *placementChange) addFlags(c *cobra.Command) {
	c.Flags().BoolVar(&m.dry, "dry-run", false, "only show which replicas would move")
	c.Flags().BoolVar(&m.force, "force", false, "proceed even if the cluster will tolerate fewer failures")
}

// changeResult is the JSON output of a placementChange.
type changeResult struct {
	Node   string   `json:"node,omitempty"`
	Prefix string   `json:"prefix,omitempty"`
	Region string   `json:"region,omitempty"`
	Goal   string   `json:"goal,omitempty"`
	DryRun bool     `json:"dry_run"`
	Moves  []string `json:"moves"`
}

// do sends a command and prints the resulting moves, followed by did if anything was changed.
func (m *placementChange) do(ctx context.Context, result changeResult, did string, command ...any) error {
	if m.force {
		command = append(command, "FORCE")
	}
	if m.dry {
		command = append(command, "DRYRUN")
	}
	if m.prepare != nil && !m.dry {
		if _, err := m.changes(ctx, append(slices.Clone(command), "DRYRUN")...); err != nil {
			return err
		}
		if err := m.prepare(); err != nil {
			return err
		}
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
	result.DryRun = m.dry
	result.Moves = changes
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

// changes sends a command that replies with a list of changes.
func (m *placementChange) changes(ctx context.Context, command ...any) ([]string, error) {
	v, err := m.a.client.Do(ctx, command...)
	list, _ := v.([]any)
	changes := mapSlice(list, func(line any) string { return fmt.Sprint(line) })
	return append([]string{}, changes...), err // never return nil, so that JSON shows [] rather than null
}
