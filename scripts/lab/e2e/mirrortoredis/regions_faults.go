package mirrortoredis

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"phonond/scripts/harness/proctest"
)

func (s *scenario) fill(ctx context.Context) error {
	n := s.Node("east-1")
	for prefix := range homes {
		if err := n.Fill(keysPerPrefix, func(i int) (string, string) {
			return key(prefix, 2*i), randomValue()
		}); err != nil {
			return err
		}
	}
	return n.AwaitLatestFeatures(ctx)
}

// partitioned calls f while a region is partitioned. The clients stop before the partition heals, so that no
// later write hides a wrong key.
func (s *scenario) partitioned(ctx context.Context, region string, f func() error) error {
	partitionOf := s.partitionOf(region)
	if err := s.network.Drop(partitionOf); err != nil {
		return err
	}
	err := f()
	if err == nil {
		err = s.awaitWrites(ctx)
	}
	s.stopClients()
	return errors.Join(err, s.network.Restore(partitionOf))
}

// partition checks that a partitioned mirror reports its lag, that the alert fires, and that "mirror verify" does not
// pass while the replicas catch up.
func (s *scenario) partition(ctx context.Context) error {
	err := s.partitioned(ctx, "west", func() error {
		began := time.Now()
		if err := until(ctx, stepTimeout, func(ctx context.Context) error { return s.alert(ctx, true) }); err != nil {
			return err
		}
		s.logf("PhonondMirrorLate fires after %v", time.Since(began).Round(time.Second))
		return until(ctx, convergeTimeout, func(context.Context) error {
			least := time.Since(began) - time.Second // allow a second for a heartbeat that was in flight
			v, err := s.Node("west-1").Call("PHONON.MIRROR", "STATUS", "west")
			for _, e := range v.Elems {
				lag := time.Duration(e.Field("lag_ms").Int) * time.Millisecond
				if e.Field("group").Str == "east" && e.Field("role").Str == "writer" && e.Field("state").Str == "stale" && lag >= least {
					s.logf("the copy of group east in west is stale, with a lag of %v", lag)
					return nil
				}
			}
			return errors.Join(fmt.Errorf("the mirror status of group east does not report a staleness of at least %v: %+v", least, v), err)
		})
	})
	if err != nil {
		return err
	}
	return until(ctx, convergeTimeout, func(ctx context.Context) error {
		before, err := s.readCluster()
		if err != nil {
			return err
		}
		if err := s.ctl(ctx, "east-1", "mirror", "verify"); err != nil {
			return err
		}
		return s.compareSince(before)
	})
}

// moved waits until the migration has reached the given percentage, and returns its progress.
func (s *scenario) moved(ctx context.Context, least int64) (percent int64, err error) {
	err = proctest.Until(ctx, func() error {
		v, err := s.Node("east-1").Call("PHONON.PLACE", "LIST")
		percent = v.Field("moved_percent").Int
		if err == nil && percent < least {
			err = fmt.Errorf("%d %% of the keys have moved", percent)
		}
		return err
	})
	return percent, err
}

// place starts migrating a prefix to a region, retrying while an earlier change is in progress.
func (s *scenario) place(ctx context.Context, prefix, region string) error {
	return until(ctx, catchUpTimeout, func(ctx context.Context) error {
		return s.ctl(ctx, "east-1", "place", prefix, region)
	})
}

// moveSome starts a migration, and pauses it part-way.
func (s *scenario) moveSome(ctx context.Context, prefix, region string) error {
	if err := s.ctl(ctx, "east-1", "place", "--rate", "256kb"); err != nil { // or it could finish first
		return err
	}
	if err := s.place(ctx, prefix, region); err != nil {
		return err
	}
	if _, err := s.moved(ctx, 1); err != nil {
		return err
	}
	if _, err := s.Node("east-1").Call("PHONON.PLACE", "PAUSE"); err != nil {
		return err
	}
	if err := s.ctl(ctx, "east-1", "place", "--rate", "unlimited"); err != nil {
		return err
	}
	percent, err := s.moved(ctx, 1)
	if percent == 100 {
		return errors.New("the migration finished before it could be paused")
	}
	s.logf("the migration is paused at %d %%", percent)
	return err
}

// endMove waits for the current migration to finish.
func (s *scenario) endMove(ctx context.Context) error {
	_, err := s.moved(ctx, 100)
	return err
}

func (s *scenario) move(ctx context.Context) error {
	if err := s.place(ctx, "a:", "north"); err != nil {
		return err
	}
	return s.endMove(ctx)
}

func (s *scenario) cancelMove(ctx context.Context) error {
	if err := s.moveSome(ctx, "c:", "east"); err != nil {
		return err
	}
	if err := s.ctl(ctx, "east-1", "place", "--cancel"); err != nil {
		return err
	}
	return s.endMove(ctx)
}

// recover recovers groups through a node, retrying until that node sees them without a leader.
func (s *scenario) recover(ctx context.Context, node string, groups ...string) error {
	s.recovered = true
	for _, group := range groups {
		if err := until(ctx, catchUpTimeout, func(ctx context.Context) error {
			return s.ctl(ctx, node, "recover", group, "--yes")
		}); err != nil {
			return err
		}
		s.logf("%s has recovered group %s", node, group)
	}
	return nil
}

// recoverSource partitions the source region of a migration. That region keeps writing to the keys not yet
// migrated, while the recovered group migrates them away.
func (s *scenario) recoverSource(ctx context.Context) error {
	if err := s.moveSome(ctx, "b:", "east"); err != nil {
		return err
	}
	return s.partitioned(ctx, "west", func() error {
		if err := s.recover(ctx, "east-1", "west"); err != nil {
			return err
		}
		if err := s.ctl(ctx, "east-1", "place", "--resume"); err != nil {
			return err
		}
		return s.endMove(ctx)
	})
}

// moveAfterRecovery runs an entire migration while a region is partitioned.
func (s *scenario) moveAfterRecovery(ctx context.Context) error {
	return s.partitioned(ctx, "north", func() error {
		if err := s.recover(ctx, "east-1", "north"); err != nil {
			return err
		}
		if err := s.place(ctx, "a:", "west"); err != nil {
			return err
		}
		return s.endMove(ctx)
	})
}

// recoverBothSides runs PHONON.RECOVER on both sides of a partition. The side that recovers the system group
// wins, so the mirrors of east and north must revert to the winning side's older state of group west.
func (s *scenario) recoverBothSides(ctx context.Context) error {
	return s.partitioned(ctx, "west", func() error {
		if err := s.recover(ctx, "east-1", "west"); err != nil {
			return err
		}
		return s.recover(ctx, "west-1", "system", "east", "north")
	})
}

func (s *scenario) restore(ctx context.Context) error {
	file := filepath.Join(s.dir, "backup")
	if err := s.ctl(ctx, "east-1", "backup", file); err != nil {
		return err
	}
	if err := s.awaitWrites(ctx); err != nil {
		return err
	}
	s.stopClients()
	return s.ctl(ctx, "east-1", "restore", "--replace", file)
}

func (s *scenario) removeRegion(ctx context.Context) error {
	if err := s.ctl(ctx, "east-1", "region", "remove", "north", "--force"); err != nil {
		return err
	}
	s.targets = slices.DeleteFunc(s.targets, func(t *target) bool { return t.region == "north" })
	if err := proctest.Until(ctx, func() error {
		v, err := s.Node("east-1").Call("PHONON.MIRROR", "STATUS", "north")
		if len(v.Elems) > 0 {
			err = errors.New("the nodes of north have not left")
		}
		return err
	}); err != nil {
		return err
	}
	if err := s.ctl(ctx, "east-1", "mirror", "verify", "north"); err == nil || !strings.Contains(err.Error(), "the region was removed") {
		return errors.Join(errors.New("mirror verify does not say that north was removed"), err)
	}
	return nil
}
