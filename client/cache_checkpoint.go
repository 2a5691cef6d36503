package client

import (
	"errors"
	"slices"
	"time"
)

// A checkpoint makes an entry's changes safe, and leaves the entry in the cache. It moves them into a part, which has a
// reference of its own, and is merged like any update. The entry's reference keeps the generation from ending.

const (
	// checkpointDelay is the age at which changes are merged. The rest of five seconds is for the queue.
	checkpointDelay = 3 * time.Second
	// checkpointWindow is how much earlier they are merged to share a pipeline with older ones.
	checkpointWindow = 250 * time.Millisecond
	// checkpointPace is the least time per entry. It bounds the share of the process's time, and the cluster's load.
	checkpointPace = 150 * time.Microsecond
	// checkpointSlack is how long after [CacheOptions.Hard] the cluster finishes a record for a checkpoint. The entry's
	// own flush should come first, or its last changes would cost another write.
	checkpointSlack = 2 * time.Second
	// maxRemembered is the size of the largest payload that an entry keeps, to save the next merge a round trip.
	maxRemembered = 4 << 10
)

// errCannotJoin is the error of a checkpoint that would have to start a record. The entry's flush may do so.
var errCannotJoin = errors.New("the update cannot join the stored record")

// checkpoint is an element of the queue of checkpoints.
type checkpoint[T any] struct {
	entry *cached[T]
	due   time.Time
}

// progress is what checkpoints have merged of an entry.
type progress[T any] struct {
	merged  T      // the changes, for [Cache.Get]
	payload []byte // the record that the last one has written; nil if it is large
}

// startChange gives an entry without changes its first one. c.mu must be held.
func (c *Cache[T]) startChange(e *cached[T], update T) {
	e.record, e.changed = update, time.Now()
	e.listed = e.listed && e.previous != nil
	c.queueCheckpoint(e)
}

// queueCheckpoint schedules an entry's next checkpoint, unless it has one. c.mu must be held.
func (c *Cache[T]) queueCheckpoint(e *cached[T]) {
	if !e.queued {
		e.queued = true
		c.checkpoints = append(c.checkpoints, checkpoint[T]{e, time.Now().Add(checkpointDelay)})
	}
}

// checkpointLoop sends one pipeline of checkpoints at a time, until the cache is closed.
func (c *Cache[T]) checkpointLoop() {
	for wait := checkpointDelay; pause(c.running, wait); {
		began := time.Now()
		entries, parts := c.freezeCheckpoints()
		_, failed, stalled := c.mergeFrozen(c.work, parts, true)
		if stalled == nil { // an outage is no failure of these updates
			c.report(slices.DeleteFunc(failed, func(f failure) bool {
				return errors.Is(f.err, errCannotJoin) || f.isBlocked()
			}))
		}

		c.mu.Lock()
		for _, e := range entries {
			if e.previous != nil || !e.changed.IsZero() {
				c.queueCheckpoint(e)
			}
		}
		wait = checkpointDelay
		if len(c.checkpoints) > 0 {
			wait = time.Until(c.checkpoints[0].due)
		}
		c.mu.Unlock()
		wait = max(wait, time.Duration(len(parts))*checkpointPace-time.Since(began))
	}
}

// freezeCheckpoints takes the entries that are due from the queue. It returns them, and what it has reserved for
// [Cache.mergeFrozen]: a new part of each, or else its previous.
func (c *Cache[T]) freezeCheckpoints() (entries, parts []*cached[T]) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	for len(parts) < flushBatch && len(c.checkpoints) > 0 && c.alive.Err() == nil {
		if c.checkpoints[0].due.Sub(now) > checkpointWindow {
			break
		}
		e := c.checkpoints[0].entry
		c.checkpoints[0] = checkpoint[T]{}
		c.checkpoints = c.checkpoints[1:]
		e.queued = false
		if e.gone || e.place == nil {
			continue
		}

		entries = append(entries, e)
		if e.previous == nil && !e.changed.IsZero() && !e.frozen() && !now.Before(e.retryAt) {
			c.takePart(e)
		}
		if part := e.previous; part != nil && part.flushing == nil && !now.Before(part.retryAt) {
			parts = append(parts, part)
		}
	}
	c.markFrozen(parts)
	return entries, parts
}

// takePart moves an entry's changes into its previous. c.mu must be held.
func (c *Cache[T]) takePart(e *cached[T]) {
	e.previous = &cached[T]{
		name:      e.name,
		ref:       c.p.newReference(e.ref.resource),
		record:    e.record,
		changed:   e.changed,
		began:     e.began,
		whole:     e,
		acquiring: e.acquiring, // the merge acquires the entry's reference too
	}
	var none T
	e.record, e.changed = none, time.Time{}
}

// noteProgress records that a part has left the cache after a merge. c.mu must be held.
func (c *Cache[T]) noteProgress(part *cached[T], m *merge) {
	e := part.whole
	if e.progress == nil {
		e.progress = &progress[T]{merged: part.record}
	} else {
		// Only Get suffers if Merge panics here, and it has not for the same change and the stored record.
		_ = recovering(func() error {
			e.progress.merged, _ = c.combine([]T{e.progress.merged, part.record})
			return nil
		})
	}
	e.progress.payload = nil
	if m.state == mergeApplied && len(m.stored) <= maxRemembered {
		e.progress.payload = m.stored
	}
}
