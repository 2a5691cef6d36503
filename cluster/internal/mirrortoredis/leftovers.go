package mirrortoredis

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"phonond/redisproto/glob"
)

// A leftover is a key in the scope of the cursor that the settings no longer cover. Nothing would update it, and the
// next transaction erases the record of that scope, so leftovers must be gone before the writer begins. Deleting them
// takes a confirmation, because the settings may have been narrowed to spare another program's keys.

// errLeftovers is returned when the target has leftovers.
var errLeftovers = fmt.Errorf("%w: it has copies that this node's settings no longer cover", errRefused)

// checkLeftovers returns an error if there are leftovers.
func (c *copier) checkLeftovers(ctx context.Context) error {
	target := &c.mirror.cfg.Target
	return c.eachLeftover(ctx, func(db int, keys []any) error {
		return fmt.Errorf("%w, such as %.200q in database %d of %s, and which would go stale: "+
			"restore the mirror's databases and patterns, or run %q, which deletes them",
			errLeftovers, keys[0], db, c.conn.addr, target.resyncCommand())
	})
}

// deleteLeftovers deletes the leftovers. It uses the script, because the target may be out of memory.
func (c *copier) deleteLeftovers(ctx context.Context) error {
	return c.eachLeftover(ctx, func(db int, keys []any) error {
		next := c.conn.cursor
		next.heartbeat++
		return c.conn.deleteByScript(ctx, db, keys, next)
	})
}

// eachLeftover calls f with one page of leftovers at a time, until it fails. The names include the prefix.
func (c *copier) eachLeftover(ctx context.Context, f func(db int, keys []any) error) error {
	at, prefix := c.conn.cursor, c.mirror.cfg.Target.Prefix
	was, now := parseScope(at.scope), parseScope(c.conn.scope)
	if at.cluster != c.mirror.cfg.Cluster || at.scope == c.conn.scope || len(was.Databases) == 0 {
		return nil
	}
	others, err := c.findNeighbors(ctx)
	if err != nil {
		return err
	}

	copied := newFilter(was.Include, was.Exclude)
	for _, db := range was.Databases {
		if slices.Contains(c.conn.missingDBs, db) {
			continue
		}
		kept := slices.Contains(now.Databases, db)
		for from := ""; from != "0"; { // as in checkKeys
			var names []string
			if names, from, err = c.conn.scan(ctx, db, max(from, "0"), glob.Quote(prefix)+"*"); err != nil {
				return err
			}
			var keys []any
			for _, name := range names {
				key := strings.TrimPrefix(name, prefix)
				if copied.copies(key) && !(kept && c.mirror.filter.copies(key)) && !others.own(db, key) {
					keys = append(keys, name)
				}
			}
			if len(keys) == 0 {
				continue
			}
			if err := f(db, keys); err != nil {
				return err
			}
		}
	}
	return nil
}
