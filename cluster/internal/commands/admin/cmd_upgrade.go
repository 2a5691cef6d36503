package admin

import (
	"context"
	"fmt"

	"phonond/cluster/internal/control/health"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/control/rebalance"
	"phonond/fsm/system"
	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
)

// upgradeStatus implements PHONON.UPGRADE STATUS.
func (c *Commands) upgradeStatus([][]byte) resp.Value {
	s := c.State.Load()
	var behind []string
	if s.Features < feature.Highest {
		behind = c.Membership.Levels().Behind(s)
	}
	return resp.Fields(
		"features", s.Features,
		"newest", feature.Highest,
		"back_to", metadata.RollbackRelease(s),
		"held", metadata.UpgradeHeld(s),
		"behind", resp.Strs(behind...),
	)
}

// holdUpgrade implements PHONON.UPGRADE HOLD.
func (c *Commands) holdUpgrade([][]byte) resp.Value {
	ctx, cancel := context.WithTimeout(c.Peers.Ctx, changeTimeout)
	defer cancel()
	if err := c.setHold(ctx); err != nil {
		return changeFailed(err)
	}
	return c.upgradeStatus(nil)
}

// setHold records the hold, unless it is too late for one.
func (c *Commands) setHold(ctx context.Context) error {
	check := func() error {
		s, err := c.State.Latest(ctx)
		if err != nil {
			return err
		}
		return metadata.CheckHold(s)
	}

	if err := check(); err != nil {
		return err
	}
	if err := c.State.Share(ctx, metadata.UpgradeHeldSetting, "yes"); err != nil {
		return err
	}
	if err := check(); err != nil {
		// The upgrade finished concurrently: clear the hold just set, or it would block the next upgrade.
		if c.State.Share(ctx, metadata.UpgradeHeldSetting, "") != nil {
			return fmt.Errorf("%w: the upgrade may be held: %w", rebalance.ErrUnknownOutcome, err)
		}
		return err
	}
	return nil
}

// finishUpgrade implements PHONON.UPGRADE FINISH.
//
// It undoes PHONON.UPGRADE HOLD even if some nodes are not upgraded yet; the cluster then waits for them.
// Otherwise a node that lost its disk, and cannot rejoin during a hold, would block the upgrade forever.
func (c *Commands) finishUpgrade([][]byte) resp.Value {
	ctx, cancel := context.WithTimeout(c.Peers.Ctx, changeTimeout)
	defer cancel()
	if c.State.Load().Settings[metadata.UpgradeHeldSetting] != "" {
		if err := c.State.Share(ctx, metadata.UpgradeHeldSetting, ""); err != nil {
			return changeFailed(err)
		}
	}
	if s := c.State.Load(); s.Features < feature.Highest {
		c.Membership.RaiseLevel()
		c.State.AwaitAll(ctx, c.State.Load().Epoch)
	}
	return c.upgradeStatus(nil)
}

// upgradeWarnings reports the nodes that an upgrade is waiting for.
func (c *Commands) upgradeWarnings(state *system.State, groups []health.GroupView) []string {
	// Without a leader in the system group, the upgrade cannot be finished anyway.
	if state.Features < feature.Highest && systemHasLeader(groups) {
		if text := c.Membership.Levels(groups[0].UnreachableNodes...).Warning(state); text != "" {
			return []string{text}
		}
	}
	return nil
}
