package mirror

import (
	"context"
	"errors"
	"slices"
	"time"

	"phonond/fsm"
)

// page is how many keys are read in one call of [Source.View]. No entry is applied during the call,
// so it must be short.
const page = 128

// position is a place in the order of changes: a version of the group's state, and the log entry
// that made it.
type position struct{ version, index uint64 }

// positionBefore returns the position just before a change.
func positionBefore(ch *fsm.Change) position { return position{ch.Version - 1, ch.Index - 1} }

// taken is a change that was removed from the list, with the key's value at that moment.
type taken struct {
	change fsm.Change
	image  fsm.Image
	toCopy bool // false if the key must be deleted from the target
}

// payload returns a key's value and whether it has to be copied. Keys that do not exist, and keys
// that somebody holds, such as locks, must not be in the target.
func payload(m *fsm.Machine, db int, key string) (i fsm.Image, toCopy bool) {
	i, ok := m.Image(db, key)
	return i, ok && copiesValue(key, i)
}

// step copies up to a page of changes, and does one page of the sweeps. It reports whether more
// work is due at once.
func (c *copier) step(ctx context.Context) (more bool, err error) {
	var list []taken
	var end position
	var newEpoch bool
	c.source.View(func(m *fsm.Machine) {
		if newEpoch = m.Epoch() != c.epoch; newEpoch {
			return
		}
		c.findGaps(m)
		for _, ch := range c.changes.Take(page) {
			s := taken{change: ch}
			if !concerns(m, &ch) {
				continue // another group copies it
			}
			if !ch.All {
				s.image, s.toCopy = payload(m, ch.DB, ch.Key)
			}
			list = append(list, s)
		}
		end = c.endPosition(m)
	})
	if newEpoch {
		c.written = cursor{} // the target has nothing of this epoch: start anew
		c.resume()
		return true, nil
	}
	if len(list) > 0 {
		c.update(func(n *condition) {
			n.copying, n.index, n.clock = len(list), list[0].change.Index, list[0].change.Clock
		})
	}
	done, err := c.copyAll(ctx, list, end)
	c.update(func(n *condition) { n.copying = 0 })
	if err != nil {
		var back []fsm.Change
		for _, s := range list[done:] {
			back = append(back, s.change)
		}
		// Drop the old values from which differences are computed: the target may not have them any
		// more.
		c.changes.KeepOldValues(false)
		c.changes.Return(back)
		if errors.Is(err, errFull) {
			return false, errors.Join(err, c.freeMemory(ctx))
		}
		return false, err
	}
	if len(c.sweeps) > 0 {
		return true, c.sweep(ctx)
	}
	return len(list) == page, nil
}

// endPosition returns the position that the copy has reached when all changes that were taken are
// copied.
func (c *copier) endPosition(m *fsm.Machine) position {
	if first, ok := c.changes.Oldest(); ok {
		return positionBefore(&first)
	}
	return position{m.StateVersion(), m.Index()}
}

// copyAll copies changes, and returns how many of them are in the target for sure.
func (c *copier) copyAll(ctx context.Context, list []taken, end position) (done int, err error) {
	d := newDraft()
	for n := range list {
		s := &list[n]
		switch ch := &s.change; {
		case ch.All:
			c.addSweep(sweep{db: ch.DB, from: positionBefore(ch), findExtra: true})
		case !s.toCopy:
			if to, ok := c.database(ch.DB); ok {
				d.remove(to, c.mirror.cfg.Target.Prefix+ch.Key)
			}
		default:
			if err := c.put(ctx, d, ch.DB, ch.Key, s.image, ch); err != nil {
				return done, err
			}
		}
		if c.enough(d) && n+1 < len(list) {
			if err := c.advance(ctx, d, positionBefore(&list[n+1].change)); err != nil {
				return done, err
			}
			done = n + 1
		}
	}
	if d.empty() && time.Since(c.lastBeat) < beatEvery {
		c.reached = end
		return len(list), nil
	}
	if err := c.advance(ctx, d, end); err != nil {
		return done, err
	}
	c.lastBeat = time.Now()
	return len(list), nil
}

// advance commits a draft, and then sets c.reached to the position that the copy has reached with
// it. The cursor gets this position only with the next transaction: a single command of a
// transaction can fail, while the others are executed and the cursor is updated.
func (c *copier) advance(ctx context.Context, d *draft, to position) error {
	err := c.commit(ctx, d)
	// An empty draft has nothing left to send, even after an error. For example, commit may have
	// executed the transaction and failed in the pause for the rate limit.
	if err == nil || d.empty() {
		c.reached = to
	}
	return err
}

// freeMemory is called when the target has no free memory. It deletes the keys that the target must
// no longer have. Changes that need more than a deletion stay in the list.
func (c *copier) freeMemory(ctx context.Context) error {
	// Update the cursor first: otherwise a standby node would take this one for dead and take over.
	err := c.deleteByScript(ctx, nil)
	var rest [][]fsm.Change
	for left := c.changes.Len(); left > 0 && err == nil; left -= page {
		var changes, later []fsm.Change
		var gone []place
		c.source.View(func(m *fsm.Machine) {
			changes = c.changes.Take(page)
			for _, ch := range changes {
				if !concerns(m, &ch) {
					continue
				}
				if _, toCopy := payload(m, ch.DB, ch.Key); ch.All || toCopy {
					later = append(later, ch)
				} else if to, ok := c.database(ch.DB); ok {
					gone = append(gone, place{to, c.mirror.cfg.Target.Prefix + ch.Key})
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
	for _, s := range c.sweeps { // the memory may be full of keys that only a sweep finds
		for s.findExtra && err == nil {
			err = c.deleteExtra(ctx, s)
		}
	}
	return err
}
