//go:build unix

package lifecycle

import (
	"context"
	"fmt"
	"slices"

	"phonond/scripts/harness/proctest"
)

// regionSteps are the steps that move the cluster from region a to region b.
func (l *scenario) regionSteps() []step {
	return []step{
		{"region b is added", func(ctx context.Context) error { return l.ctl(ctx, "region", "add", "b") }},
		{"a first node of region b joins", l.join}, {"a second node of region b joins", l.join}, {"a third node of region b joins", l.join},
		{"some keys move to region b", func(ctx context.Context) error { return l.placeKeys(ctx, "key:1", "b") }},
		{"all keys are spread over both regions", func(ctx context.Context) error {
			return l.placeKeys(ctx, "--default", "spread")
		}},
		{"all keys return to the primary region", func(ctx context.Context) error {
			return l.placeKeys(ctx, "--default", "primary")
		}},
		{"region b becomes the primary one", l.makePrimary}, {"region a is removed", l.removeFirst},
	}
}

// makePrimary makes region b the primary one, and waits until all keys are served from there.
func (l *scenario) makePrimary(ctx context.Context) error {
	if err := l.ctl(ctx, "region", "primary", "b"); err != nil {
		return err
	}
	return proctest.Until(ctx, func() error {
		groups, err := l.c.Nodes()[0].Groups()
		for _, g := range groups {
			if at := l.c.Node(g.Leader); at == nil || at.Region != "b" {
				return fmt.Errorf("group %s is led by %q", g.Name, g.Leader)
			}
		}
		return err
	})
}

// removeFirst removes region a, and waits for its nodes to exit. That needs --force, because the cluster cannot
// survive the loss of the one remaining region.
func (l *scenario) removeFirst(ctx context.Context) error {
	if err := l.ctl(ctx, "region", "remove", "a", "--force"); err != nil {
		return err
	}
	for _, n := range slices.Clone(l.c.Nodes()) {
		if n.Region == "a" {
			if err := l.awaitExit(ctx, n); err != nil {
				return err
			}
		}
	}
	return nil
}
