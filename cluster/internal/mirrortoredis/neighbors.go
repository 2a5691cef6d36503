package mirrortoredis

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"phonond/redisproto/glob"
)

// Several clusters may mirror to one Redis. They find each other by their cursors, each of which is written before the
// first key. A key belongs to the mirror with the longest prefix, so a mirror leaves the keys of such a neighbor alone.
// Another cluster with the same prefix and an overlapping scope is a rival: no rule could tell its keys from ours.

// neighbor is another mirror whose prefix starts with this mirror's.
type neighbor struct {
	rest  string // what follows this mirror's prefix
	scope scope
}

// anyScope returns what a neighbor may own of a mirror's databases, if its cursor in database db does not tell.
func anyScope(db int, databases []int) scope {
	return scope{Databases: slices.DeleteFunc(databases, func(n int) bool { return n < db }), Include: []string{"*"}}
}

type neighbors []neighbor

// own reports whether a key of the target, given without this mirror's prefix, belongs to a neighbor.
func (list neighbors) own(db int, key string) bool {
	return slices.ContainsFunc(list, func(n neighbor) bool {
		key, ok := strings.CutPrefix(key, n.rest)
		return ok && (n.scope.covers(db, key) || strings.HasPrefix(key, cursorKey))
	})
}

// cursorSearch scans the target for the cursors that match a pattern. A mirror keeps its cursors in the lowest of its
// databases, so the search goes from database 0 to the highest one of interest.
type cursorSearch struct {
	pattern    string
	db, lastDB int
	from       string // the SCAN cursor
	pages      int    // how many pages were read
	found      []dbKey
}

func (c *copier) newCursorSearch(lastDB int) *cursorSearch {
	pattern := glob.Quote(c.mirror.cfg.Target.Prefix) + "*" + cursorKey + "*"
	return &cursorSearch{pattern: pattern, lastDB: lastDB, from: "0"}
}

func (s *cursorSearch) done() bool { return s.db > s.lastDB }

// next reads one page.
func (s *cursorSearch) next(ctx context.Context, conn *connection) error {
	keys, next, err := conn.scan(ctx, s.db, s.from, s.pattern)
	if err != nil {
		return err
	}
	for _, key := range keys {
		s.found = append(s.found, dbKey{db: s.db, key: key})
	}
	s.pages++
	s.from = next
	if next == "0" {
		s.db++
	}
	return nil
}

// searchCursors searches all databases that matter to the mirror's scope.
func (c *copier) searchCursors(ctx context.Context, conn *connection) ([]dbKey, error) {
	return c.newCursorSearch(slices.Max(conn.databases())).all(ctx, conn)
}

// databases returns the server's databases in which the mirror may delete keys: those of its settings, and those of its
// cursor, which may have leftovers.
func (conn *connection) databases() []int {
	all := slices.Concat(parseScope(conn.scope).Databases, parseScope(conn.cursor.scope).Databases)
	return slices.DeleteFunc(all, func(db int) bool { return slices.Contains(conn.missingDBs, db) })
}

// all reads the remaining pages.
func (s *cursorSearch) all(ctx context.Context, conn *connection) ([]dbKey, error) {
	for !s.done() {
		if err := s.next(ctx, conn); err != nil {
			return nil, err
		}
	}
	return s.found, nil
}

// searchPause is the ratio of the pause after a refused node's search to its duration. A search reads all keys of the
// target, and a refused node tries again every few seconds.
const searchPause = 30

// cachedSearch is the result of a search in one server.
type cachedSearch struct {
	identity string
	found    []dbKey
	until    time.Time
}

// findNeighbors returns the neighbors in the connected server, or an error if it has a rival.
func (c *copier) findNeighbors(ctx context.Context) (neighbors, error) {
	if c.searched.identity != c.conn.identity() || time.Now().After(c.searched.until) {
		began := time.Now()
		found, err := c.searchCursors(ctx, c.conn)
		if err != nil {
			return nil, err
		}
		c.searched = cachedSearch{
			identity: c.conn.identity(),
			found:    found,
			until:    time.Now().Add(searchPause * time.Since(began)),
		}
	}
	return c.readNeighbors(ctx, c.conn, c.searched.found)
}

// readNeighbors reads the cursors that a search has found. It returns an error if one belongs to a rival.
func (c *copier) readNeighbors(ctx context.Context, conn *connection, found []dbKey) (list neighbors, err error) {
	for _, k := range found {
		rest, _, _ := strings.Cut(strings.TrimPrefix(k.key, c.mirror.cfg.Target.Prefix), cursorKey)
		unknown := neighbor{rest: rest, scope: anyScope(k.db, conn.databases())}
		cursors, err := conn.cursors(ctx, k.db, []string{k.key})
		if errors.Is(err, errRefused) && rest != "" { // the mirror's user may not read it
			list = append(list, unknown)
			continue
		}
		if err != nil {
			return nil, err
		}
		switch at := cursors[0]; {
		case !at.exists():
		case rest != "" && at.scope == "":
			list = append(list, unknown)
		case rest != "":
			list = append(list, neighbor{rest: rest, scope: parseScope(at.scope)})
		case c.isRival(conn, at):
			return nil, errForeign(k, at)
		}
	}
	return list, nil
}

// isRival reports whether a cursor with this mirror's prefix shows that another cluster may copy the same keys.
func (c *copier) isRival(conn *connection, at cursor) bool {
	switch restored := c.mirror.cfg.Layout.Restored(); {
	case at.cluster == c.mirror.cfg.Cluster:
		return false
	case c.mirror.isPredecessor(at, restored) && at.writtenAt() <= restored.TimeMs:
		return false // left behind in another database, by earlier settings
	case at.scope == "":
		return at.selection == conn.selection // all that releases up to 0.5.0 record
	}
	return parseScope(at.scope).mayOverlap(parseScope(conn.scope))
}

func errForeign(k dbKey, at cursor) error {
	return fmt.Errorf("%w: cluster %s already mirrors to it (key %s in database %d): "+
		"restore its backup, choose another prefix, or delete that key", errRefused, at.cluster, k.key, k.db)
}
