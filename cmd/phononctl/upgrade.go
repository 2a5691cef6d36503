package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"phonond/client/admin"
	"phonond/cmd/phononctl/backup"
	"phonond/redisproto/feature"
)

// The subcommands of PHONON.UPGRADE.
const (
	upgradeStatus = "STATUS"
	upgradeHold   = "HOLD"
	upgradeFinish = "FINISH"
)

var upgradeHelp = topic{
	summary: "Show, hold or finalize an upgrade",
	usage:   []string{"upgrade", "upgrade COMMAND"},
	about: "Show, hold or finalize an upgrade. Only an upgraded node knows its state, so phononctl looks for " +
		"one at the addresses of --addr and at those that the nodes announce. It fails if none answers. Without " +
		"TLS, a password goes to the announced addresses only if --addr has one of them.",
	examples: []string{"See whether nodes can still be rolled back", "phononctl upgrade"},
}

var upgradeHoldHelp = topic{
	summary:  `Keep rollback possible until "upgrade finish"`,
	examples: []string{"Keep the way back to the old release open", "phononctl upgrade hold"},
}

var upgradeFinishHelp = topic{
	summary:  "Enable the new release's features, and end rollback",
	about:    "Enable all features of the new release. Afterwards, nodes cannot be rolled back.",
	examples: []string{"Finalize the upgrade once all nodes run the new release", "phononctl upgrade finish"},
}

func (a *app) upgrade() *cobra.Command {
	do := func(verb string) func(*cobra.Command, []string) error {
		return a.timed(func(ctx context.Context, _ []string) error { return a.runUpgrade(ctx, verb) })
	}
	c := &cobra.Command{Use: "upgrade [hold|finish]", Args: argCount(0, 0), RunE: do(upgradeStatus)}
	changes := map[string]string{mutatesAnnotation: "yes", checkAnnotation: "upgrade"}
	hold := &cobra.Command{Use: "hold", Args: argCount(0, 0), Annotations: changes, RunE: do(upgradeHold)}
	finish := &cobra.Command{Use: "finish", Args: argCount(0, 0), Annotations: changes, RunE: do(upgradeFinish)}
	c.AddCommand(withHelp(hold, upgradeHoldHelp), withHelp(finish, upgradeFinishHelp))
	return withHelp(c, upgradeHelp)
}

// runUpgrade sends a subcommand of PHONON.UPGRADE to a node of the cluster's newest release.
func (a *app) runUpgrade(ctx context.Context, verb string) error {
	node, err := a.findNewest(ctx)
	if err != nil {
		if verb != upgradeStatus && errors.Is(err, errUpgradeUnknown) {
			err = fmt.Errorf("nothing was done, because %w", err)
		}
		return err
	}
	defer node.client.Close()

	switch {
	case node.supports < feature.Lowest:
		return backup.ErrOldRelease
	case verb == upgradeHold && node.awaitsUpgrade():
		return errors.New("no upgrade is in progress: hold it as soon as the first node runs the new release")
	}
	u := node.progress
	if verb != upgradeStatus {
		if u, err = node.client.Admin().Upgrade(ctx, verb); err != nil {
			return err
		}
	}
	if u.BackTo == "" {
		return a.out.message(u, completionOf(node))
	}
	texts := progressOf(u)
	if verb == upgradeFinish {
		texts = append([]string{"The upgrade has not finished yet."}, texts...)
	}
	return a.out.message(u, texts...)
}

// awaitsUpgrade reports whether the cluster has all features of its newest node, and phononctl's release has more.
func (n *upgradeReport) awaitsUpgrade() bool {
	return n.level >= n.supports && n.supports < feature.Highest
}

// completionOf describes a cluster that has all features of its newest node.
func completionOf(node *upgradeReport) string {
	switch {
	case node.awaitsUpgrade():
		return "No upgrade is in progress: the nodes have all features of release " + feature.Release(node.supports) +
			", and no newer ones. Rollback to an earlier release is no longer possible."
	case node.mixed:
		return "The nodes run different versions with the same features, so each node can run any of them. " +
			"Rollback to a release with fewer features is no longer possible."
	}
	return "All features of the cluster's release are enabled. Rollback is no longer possible."
}

// progressOf describes the state of an unfinished upgrade and the next step.
func progressOf(u admin.Upgrade) (texts []string) {
	texts = []string{"Nodes can still be rolled back to release " + u.BackTo + "."}
	if len(u.Behind) > 0 {
		texts = append(texts, "These nodes run an older release or are unreachable: "+strings.Join(u.Behind, ", ")+".")
	}
	switch {
	case u.Held && len(u.Behind) > 0:
		return append(texts,
			"The upgrade is on hold. When all nodes are upgraded, finalize it with \"phononctl upgrade finish\".")
	case u.Held:
		return append(texts, "The upgrade is on hold. Finalize it with \"phononctl upgrade finish\".")
	case len(u.Behind) > 0:
		return append(texts, "When all nodes are upgraded, the upgrade is finalized automatically. \"phononctl upgrade hold\" keeps rollback possible.")
	}
	return append(texts,
		"The upgrade is about to be finalized automatically. \"phononctl upgrade hold\" keeps rollback possible.")
}
