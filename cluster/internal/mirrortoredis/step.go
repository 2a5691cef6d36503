package mirrortoredis

import (
	"context"
	"errors"
	"slices"
	"time"

	"phonond/fsm"
	"phonond/fsm/changefeed"
)

// pageSize is the number of keys read per call of [Source.View]. It is small because View blocks the apply loop.
const pageSize = 128

// position is a point in the change history: a state version and the index of the log entry that produced it.
type position struct{ version, index uint64 }

// positionBefore returns the position just before a change.
func positionBefore(ch *changefeed.Change) position {
	return position{version: ch.Version - 1, index: ch.Index - 1}
}

// pendingChange is a change taken from the change list, with the key's value at that moment.
type pendingChange struct {
	change changefeed.Change
	image  changefeed.Image
	toCopy bool // false if the key must be deleted from the target
}

// payload returns a key's value and whether to copy it. Missing keys, locks and other keys with holders must
// not be in the target.
func payload(m fsm.State, db int, key string) (i changefeed.Image, toCopy bool) {
	i, ok := m.Image(db, key)
	return i, ok && copiesValue(key, i)
}

// step copies up to pageSize changed keys, and continues the pending database scans by one page. It reports
// whether more work is ready.
func (c *copier) step(ctx context.Context) (more bool, err error) {
	// Take the changes and their current values from one state of the replica. They are sent only afterwards, because
	// no entry is applied during View.
	var list []pendingChange
	var end position
	var newEpoch, restoring bool
	c.source.View(func(m fsm.State) {
		newEpoch = m.Epoch() != c.progress.epoch
		if newEpoch {
			return
		}
		restoring = replacing(m)
		c.findGaps(m)
		changes := c.changes.Take(pageSize)
		more = len(changes) == pageSize
		for _, ch := range changes {
			s := pendingChange{change: ch}
			if !c.ownsChange(m, &ch) || c.postpone(m, &ch) {
				continue
			}
			if !ch.All {
				s.image, s.toCopy = payload(m, ch.DB, ch.Key)
			}
			list = append(list, s)
		}
		end = c.endPosition(m)
	})
	if newEpoch {
		c.progress.written = cursor{} // the target's data predates the group's last recovery or restore: start over
		c.resume()
		return true, nil
	}

	if len(list) > 0 {
		c.published.update(func(n *storedStatus) {
			n.copying = len(list)
			n.index = list[0].change.Index
			n.clock = list[0].change.Clock
		})
	}
	done, err := c.copyAll(ctx, list, end)
	c.published.update(func(n *storedStatus) { n.copying = 0 })
	if err != nil {
		c.putBack(list[done:])
		if errors.Is(err, errFull) {
			return false, errors.Join(err, c.freeMemory(ctx))
		}
		return false, err
	}

	if len(c.progress.sweeps) > 0 && !restoring {
		if err := c.sweep(ctx); !errors.Is(err, errRestoring) {
			return true, err
		}
	}
	return more, nil
}

// putBack returns changes that may not have reached the target to the change list.
func (c *copier) putBack(list []pendingChange) {
	var back []changefeed.Change
	for _, s := range list {
		back = append(back, s.change)
	}
	// Drop the old values that deltas are based on: the target may not have them.
	c.changes.KeepOldValues(false)
	c.changes.Return(back)
}

// endPosition returns how far the target is up to date once the changes taken from the list are copied.
func (c *copier) endPosition(m fsm.State) position {
	if first, ok := c.changes.Oldest(); ok {
		return positionBefore(&first)
	}
	return position{version: m.StateVersion(), index: m.Index()}
}

// copyAll copies changes and returns how many have certainly reached the target.
func (c *copier) copyAll(ctx context.Context, list []pendingChange, end position) (done int, err error) {
	d := newBatch()
	for n := range list {
		s := &list[n]
		switch ch := &s.change; {
		case ch.All: // the whole database was flushed or swapped
			c.addSweep(sweep{db: ch.DB, from: positionBefore(ch), extras: findExtras()})
		case !s.toCopy:
			if to, ok := c.database(ch.DB); ok {
				d.remove(to, c.mirror.cfg.Target.Prefix+ch.Key)
			}
		default:
			if err := c.put(ctx, d, ch.DB, ch.Key, s.image, ch); err != nil {
				return done, err
			}
		}
		if c.batchFull(d) && n+1 < len(list) {
			if err := c.advance(ctx, d, positionBefore(&list[n+1].change)); err != nil {
				return done, err
			}
			done = n + 1
		}
	}

	// With nothing to send, a transaction is needed only as a heartbeat, which keeps standby nodes from taking over.
	if d.empty() && time.Since(c.lastHeartbeat) < heartbeatInterval {
		c.progress.reached = end
		return len(list), nil
	}
	if err := c.advance(ctx, d, end); err != nil {
		return done, err
	}
	c.lastHeartbeat = time.Now()
	return len(list), nil
}

// advance commits a batch and then sets c.progress.reached to the given position. The cursor receives that position
// only with the next transaction, because one command of a transaction can fail while the others, including the cursor
// update, succeed.
func (c *copier) advance(ctx context.Context, d *batch, to position) error {
	err := c.commit(ctx, d)
	// An empty batch has nothing left to send, even after an error: commit may have executed the transaction
	// and then failed in the rate-limit pause.
	if err == nil || d.empty() {
		c.progress.reached = to
	}
	return err
}

// freeMemory applies pending deletions to a target that is out of memory. All other changes stay in the change
// list.
func (c *copier) freeMemory(ctx context.Context) error {
	// Update the cursor first, or a standby node would consider this one dead and take over.
	err := c.deleteByScript(ctx, nil)

	// Go through the change list once. The changes that are not deletions are set aside until the end, or Take would
	// return them again.
	var rest [][]changefeed.Change
	for left := c.changes.Len(); left > 0 && err == nil; left -= pageSize {
		var changes, later []changefeed.Change
		var gone []dbKey
		c.source.View(func(m fsm.State) {
			changes = c.changes.Take(pageSize)
			for _, ch := range changes {
				if !c.ownsChange(m, &ch) || c.postpone(m, &ch) {
					continue
				}
				if _, toCopy := payload(m, ch.DB, ch.Key); ch.All || toCopy {
					later = append(later, ch)
				} else if to, ok := c.database(ch.DB); ok {
					gone = append(gone, dbKey{db: to, key: c.mirror.cfg.Target.Prefix + ch.Key})
				}
			}
		})
		if len(gone) > 0 {
			err = c.deleteByScript(ctx, gone)
		}
		if err != nil {
			later = changes
		}
		rest = append(rest, later)
	}
	for _, list := range slices.Backward(rest) {
		c.changes.Return(list)
	}

	for _, s := range c.progress.sweeps { // the target may be full of deleted keys that only a scan finds
		for s.extras.pending() && err == nil {
			err = c.deleteExtra(ctx, s)
		}
	}
	return err
}
