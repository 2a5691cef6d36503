package suite

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"phonond/client"
	"phonond/redisproto/resp"
)

// Operator sends one command to a node. It returns an error reply as an error.
type Operator func(args ...string) (resp.Value, error)

// NoMigration returns an error while keys are migrating between groups.
func (do Operator) NoMigration() error {
	v, err := do("PHONON.PLACE", "LIST")
	if err == nil && v.Field("moved_percent").Int != 100 {
		err = errors.New("a key migration is in progress")
	}
	return err
}

// Recover force-recovers a group that has lost its quorum. Just before, it passes the source replica to the
// callback, and whether the node claims that nothing is lost. It returns the time after which writes may be lost, as the
// node announces it, or the zero time if it announces no loss. It returns no error if the group has a leader. After an
// error the recovery may still take effect; the next call then finds a leader.
func (do Operator) Recover(group string, starting func(from string, lossless bool)) (lossFrom time.Time, err error) {
	plan, err := do("PHONON.RECOVER", group)
	if err == nil {
		from, lossless := plan.Field("from").Str, plan.Field("lossless").Int == 1
		starting(from, lossless)
		args := []string{"PHONON.RECOVER", group, "FROM", from}
		if lossless {
			args = append(args, "LOSSLESS")
		} else {
			lossFrom = time.UnixMilli(plan.Field("wall").Int)
		}
		_, err = do(args...)
	} else if strings.Contains(err.Error(), "has a leader") {
		return lossFrom, nil
	}
	if err != nil {
		err = fmt.Errorf("recover group %s: %w", group, err)
	}
	return lossFrom, err
}

// CancelLeave cancels the removal of node from the cluster, and reports whether the node had already left.
func (do Operator) CancelLeave(node string) (left bool, err error) {
	_, err = do("PHONON.NODE", "STAY", node)
	switch {
	case err == nil, strings.Contains(err.Error(), "is not leaving"):
		return false, nil
	case strings.Contains(err.Error(), "there is no node"):
		return true, nil
	}
	return false, err
}

// MayRestart returns nil if the cluster reports that it can spare node, as "phononctl node may-restart" does
// with an unlimited --max-down. That approves the most restarts, and so tests the verdict hardest.
func MayRestart(ctx context.Context, c *client.Client, node string) error {
	status, err := c.Admin().Status(ctx)
	if err != nil {
		return err
	}
	if reasons := status.Needs(node); len(status.Health) == 0 || len(reasons) > 0 {
		return fmt.Errorf("node %s is still needed: %q", node, reasons)
	}
	return nil
}
