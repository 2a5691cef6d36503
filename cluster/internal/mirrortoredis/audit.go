package mirrortoredis

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"phonond/fsm"
	"phonond/fsm/changefeed"
	"phonond/redisproto/command"
)

// The cursor shows what the target has received, not what it still holds. So once per heartbeat the writer reads the
// counters of the [server], which reveal flushes and evictions at once, and looks up some of the group's keys, which
// reveals any other loss in time. After a loss it sweeps for missing keys.

const (
	// auditKeys is how many of the group's keys the writer visits per heartbeat.
	auditKeys = 16 * pageSize
	// auditTTL is the time to live below which a missing key proves nothing: the target's clock may be ahead.
	auditTTL = time.Minute

	// Copies that are sent to an evicting Redis evict others. So the sweep waits for a pause in the evictions, and for
	// a longer one each time that they return.
	minEvictionPause = 2 * time.Second
	maxEvictionPause = time.Minute
)

// audit is the state of a writer's checks.
type audit struct {
	due  time.Time // when the next check is due
	db   int       // the database of the next key to look up
	from uint64    // the scan position in that database

	evictedAt     time.Time // when evictions were last noticed, zero once a sweep has started after them
	evictionPause time.Duration
}

func (a *audit) evicting() bool { return !a.evictedAt.IsZero() }

// checkTarget starts a sweep if the target may have lost keys.
func (c *copier) checkTarget(ctx context.Context) error {
	if time.Now().Before(c.audit.due) {
		return nil
	}
	written := c.conn.cursor
	if err := c.observe(ctx); err != nil {
		return err
	}
	if c.conn.cursor != written {
		return errCursorChanged
	}
	if err := c.followServer(ctx); err != nil {
		return err
	}
	c.audit.due = time.Now().Add(heartbeatInterval)

	if len(c.progress.sweeps) > 0 || c.audit.evicting() || c.mirror.cfg.Layout.Moving() {
		return nil
	}
	c.audit.evictionPause = minEvictionPause
	return c.lookUpKeys(ctx)
}

// followServer reacts to the changes of the server's counters. The cursor must have been found intact after they were
// read.
func (c *copier) followServer(ctx context.Context) error {
	a, now, last := &c.audit, c.conn.server, c.progress.server
	if now.onlyFlushedDBSince(last) {
		if err := c.findFlushed(ctx); err != nil {
			return err
		}
		last = now
	}
	switch {
	case now.swappedSince(last):
		c.progress.swapped = true
		c.startResync()
	case now.onlyEvictedSince(last):
		a.evictedAt = time.Now()
		c.noteIncomplete(fmt.Sprintf("%s evicts keys, so copies may be missing: "+
			"set its maxmemory-policy to noeviction, and give it enough memory", c.conn.addr))
	case now != last:
		c.findMissing()
	case a.evicting() && time.Since(a.evictedAt) >= a.evictionPause:
		a.evictedAt = time.Time{}
		a.evictionPause = min(2*a.evictionPause, maxEvictionPause)
		c.findMissing()
	}
	c.progress.server = now
	if len(c.progress.sweeps) == 0 {
		c.progress.settled = c.progress.reached.version
	}
	return nil
}

// findMissing adds a sweep of every database for the keys that the target lacks.
func (c *copier) findMissing() {
	for db := range command.Databases {
		c.findMissingIn(db)
	}
}

// findFlushed is findMissing after a FLUSHDB. Redis does not tell which database that has emptied, but it cannot be the
// one that still holds the cursor, nor one that still holds copies from before.
func (c *copier) findFlushed(ctx context.Context) error {
	settled := c.progress.settled // adding a sweep resets it
	for db := range command.Databases {
		to, ok := c.database(db)
		if !ok || to == c.conn.cursorDB {
			continue
		}
		intact, err := c.survivedFlush(ctx, db, to, settled)
		if err != nil {
			return err
		}
		if !intact {
			c.findMissingIn(db)
		}
	}
	return nil
}

// survivedFlush reports whether a database has nothing to lose, or a sample of its keys up to the version settled is
// still in the target. Newer keys prove nothing, because they may have been sent after the flush.
func (c *copier) survivedFlush(ctx context.Context, db, to int, settled uint64) (bool, error) {
	if settled == 0 || c.mirror.cfg.Layout.Moving() {
		return false, nil
	}
	var sample []string
	var from uint64
	empty := true
	for range auditKeys / pageSize {
		c.source.View(func(m fsm.State) {
			from = m.Summaries(db, from, pageSize, func(key string, i changefeed.Summary) {
				empty = empty && !c.mirror.Wanted(db, key)
				if i.Version() <= settled && c.mustBeInTarget(m, db, key, i) {
					sample = append(sample, key)
				}
			})
		})
		if from == 0 || len(sample) >= pageSize {
			break
		}
	}
	if len(sample) == 0 {
		return empty && from == 0, nil
	}
	missing, err := c.conn.missing(ctx, to, c.mirror.cfg.Target.Prefix, sample)
	return !slices.Contains(missing, true), err
}

func (c *copier) findMissingIn(db int) {
	c.addSweep(sweep{db: db, from: c.progress.reached, newerThan: math.MaxUint64, onlyExpiring: true, missing: true})
}

// lookUpKeys checks that the target has the next auditKeys keys of the group, as far as they have been copied.
func (c *copier) lookUpKeys(ctx context.Context) error {
	a := &c.audit
	for visited, databases := 0, 0; visited < auditKeys && databases < command.Databases; databases++ {
		db := a.db
		var keys []string
		more := true
		for _, mirrored := c.mirror.cfg.Target.database(db); mirrored && more && visited < auditKeys; {
			c.source.View(func(m fsm.State) {
				a.from = m.Summaries(db, a.from, pageSize, func(key string, i changefeed.Summary) {
					visited++
					if c.mustBeInTarget(m, db, key, i) {
						keys = append(keys, key)
					}
				})
			})
			more = a.from != 0
		}
		if a.from == 0 {
			a.db = (db + 1) % command.Databases
		}

		if len(keys) == 0 {
			continue
		}
		to, ok := c.database(db)
		if !ok {
			c.noteMissingDatabase(db)
			continue
		}
		missing, err := c.conn.missing(ctx, to, c.mirror.cfg.Target.Prefix, keys)
		if err != nil {
			return err
		}
		if i := slices.Index(missing, true); i >= 0 {
			c.log.Warn("the mirror's target has lost keys, will copy them again",
				"target", c.conn.addr, "database", to, "key", keys[i])
			c.findMissing()
			return nil
		}
	}
	return nil
}

// mustBeInTarget reports whether a key has been copied and is not about to expire.
func (c *copier) mustBeInTarget(m fsm.State, db int, key string, i changefeed.Summary) bool {
	expiring := i.ExpireAt() != 0 && i.ExpireAt() < time.Now().Add(auditTTL).UnixMilli()
	copied := m.Epoch() == c.progress.epoch && i.Version() <= c.progress.reached.version
	return copied && !expiring && !replacing(m) && c.isCopied(m, db, key, i)
}
