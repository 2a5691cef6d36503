package mirrortoredis

import (
	"context"
	"slices"
	"strings"

	"phonond/fsm"
	"phonond/redisproto/glob"
)

// maxExtras is how many keys a sweep collects before it deletes them.
const maxExtras = 1 << 16

// extras is the part of a sweep that deletes the keys that the target should not have. It collects their names, then
// searches for neighbors, and then deletes. In this order it cannot miss a neighbor whose key it has collected.
type extras struct {
	scanning bool   // the target may hold such keys that are not collected yet
	from     string // the SCAN cursor

	keys      []string      // collected keys, without the prefix
	search    *cursorSearch // nil until the search for the collected keys has started
	neighbors neighbors
	// credit is how many pages to scan before another search. It keeps the cost of a sweep linear. A sweep that
	// deletes more than maxExtras keys can thus miss a neighbor that starts meanwhile, which then copies them again.
	credit int
}

// findExtras returns the initial state of a sweep that deletes.
func findExtras() extras { return extras{scanning: true} }

func (e *extras) pending() bool { return e.scanning || len(e.keys) > 0 }

// restart forgets what depends on the server, which may have changed.
func (e *extras) restart() { *e = extras{scanning: e.pending(), from: "0"} }

// deleteExtra continues the deletions of a sweep by one page.
func (c *copier) deleteExtra(ctx context.Context, s *sweep) error {
	e := &s.extras
	to, _ := c.database(s.db)
	switch {
	case e.search == nil && e.scanning && len(e.keys) < maxExtras:
		return c.collectExtra(ctx, s, to)
	case e.search == nil && e.credit > 0 && e.scanning:
		e.search = &cursorSearch{lastDB: -1} // done
		return nil
	case e.search == nil:
		e.search = c.newCursorSearch(to)
		return nil
	case !e.search.done():
		return c.searchNeighbors(ctx, e)
	}
	return c.deleteCollected(ctx, s, to)
}

// collectExtra scans one page of the target's keys for those that the cluster lacks or must not copy.
func (c *copier) collectExtra(ctx context.Context, s *sweep, to int) error {
	e := &s.extras
	keys, next, err := c.scan(ctx, c.conn, to, e.from)
	if err != nil {
		return err
	}
	if keys, err = c.selectExtra(s, keys); err != nil {
		return err
	}
	e.keys = append(e.keys, keys...)
	e.from = next
	e.scanning = next != "0"
	e.credit--
	return nil
}

func (c *copier) searchNeighbors(ctx context.Context, e *extras) (err error) {
	if err = e.search.next(ctx, c.conn); err == nil && e.search.done() {
		e.credit = e.search.pages
		e.neighbors, err = c.readNeighbors(ctx, c.conn, e.search.found)
	}
	if err != nil {
		e.search = nil
	}
	return err
}

// deleteCollected deletes one page of the collected keys, unless the cluster has created them meanwhile.
func (c *copier) deleteCollected(ctx context.Context, s *sweep, to int) error {
	e := &s.extras
	n := min(scanCount, len(e.keys))
	keys, err := c.selectExtra(s, e.keys[:n])
	if err != nil {
		return err
	}
	if len(keys) > 0 {
		if err := c.checkSwapped(ctx, to, keys); err != nil {
			return err
		}
		d := newBatch()
		for _, key := range keys {
			d.remove(to, c.mirror.cfg.Target.Prefix+key)
		}
		if err := c.commit(ctx, d); err != nil {
			return err
		}
	}
	if e.keys = e.keys[n:]; len(e.keys) == 0 {
		e.keys = nil
		e.search = nil
	}
	return nil
}

// selectExtra returns those of the target's keys that this group must delete.
func (c *copier) selectExtra(s *sweep, keys []string) (extra []string, err error) {
	to, _ := c.database(s.db)
	for page := range slices.Chunk(keys, pageSize) {
		err := c.viewComplete(func(m fsm.State) {
			for _, key := range page {
				if !s.extras.neighbors.own(to, key) && c.isExtra(m, s.db, key) {
					extra = append(extra, key)
				}
			}
		})
		if err != nil {
			return nil, err
		}
	}
	return extra, nil
}

// scan returns one page of the target's keys that match the filter, without the prefix. from and next are SCAN
// cursors; next is "0" at the end.
func (c *copier) scan(
	ctx context.Context,
	conn *connection,
	db int,
	from string,
) (keys []string, next string, err error) {
	if slices.Contains(conn.missingDBs, db) {
		return nil, "0", nil
	}
	prefix := c.mirror.cfg.Target.Prefix
	found, next, err := conn.scan(ctx, db, from, glob.Quote(prefix)+"*")
	for _, key := range found {
		key = strings.TrimPrefix(key, prefix)
		if c.mirror.filter.copies(key) {
			keys = append(keys, key)
		}
	}
	return keys, next, err
}
