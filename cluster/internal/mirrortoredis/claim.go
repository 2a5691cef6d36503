package mirrortoredis

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
)

// The mirror replaces and deletes every key in its [scope], so it has to own that scope before it writes. The cursors
// are the proof: they lie in the same server as the keys, reach its replicas and dumps with them, and name the scope.
// Whatever no cursor covers is new, and must be empty unless an operator has confirmed (ADR 58).

// proof is the last reading of a server in which a cursor has proven ownership.
type proof struct {
	server
	history
}

// voided is the selection of a cursor that has given up its scope: see [copier.checkSwapped].
const voided = "void"

// claim returns an error unless this cluster owns its scope in the connected server, or may take it, and has left no
// copies outside it. The next transaction then records the scope in the cursor.
func (c *copier) claim(ctx context.Context) error {
	c.refusedAt = nil
	err := c.checkClaim(ctx)
	switch {
	case err == nil && c.confirmed.load() == c.conn.identity():
		err = c.deleteLeftovers(ctx)
	case err == nil:
		err = c.checkLeftovers(ctx)
	case errors.Is(err, errRefused): // one confirmation answers both, so name both
		if leftovers := c.checkLeftovers(ctx); errors.Is(leftovers, errLeftovers) {
			err = fmt.Errorf("%w; %w", err, leftovers)
		}
	}
	if errors.Is(err, errRefused) {
		c.refusedAt = new(c.conn.cursor)
		// Without a writer, this node accepts the operator's confirmation.
		c.published.update(func(n *storedStatus) {
			n.role = Standby
			n.writer = ""
		})
	}
	return err
}

func (c *copier) checkClaim(ctx context.Context) error {
	if c.proves(c.conn.cursor) {
		return nil
	}
	if err := c.conn.readServer(ctx); err != nil {
		return err
	}
	owned, all, err := c.ownedScopes(ctx)
	if all || err != nil {
		return err
	}

	// A confirmation does not override a rival: a new cluster that awaits its restore would empty the target.
	others, err := c.findNeighbors(ctx)
	if err != nil || c.confirmed.load() == c.conn.identity() {
		return err
	}
	foreign, widening := c.checkKeys(ctx, owned, others), c.checkWidening(owned)
	if widening != nil && errors.Is(foreign, errRefused) { // the cause, and what a confirmation would delete
		return fmt.Errorf("%w; %w", widening, foreign)
	}
	return cmp.Or(foreign, widening)
}

// checkWidening returns an error if the mirror is to copy all keys to a server that has had only some. That is the
// default, so a setting that is merely missing would show the other keys to the server's readers.
func (c *copier) checkWidening(owned []scope) error {
	target := &c.mirror.cfg.Target
	i := slices.IndexFunc(owned, func(s scope) bool { return len(s.Include) > 0 && !slices.Contains(s.Include, "*") })
	if i < 0 || !slices.Contains(target.Include, "*") {
		return nil
	}
	return fmt.Errorf("%w: %s has had only the keys that match %q, but this node is to copy all keys: "+
		"set the mirror's include to those patterns, or run %q to copy all",
		errRefused, c.conn.addr, owned[i].Include, target.resyncCommand())
}

// proves reports whether a cursor shows that this cluster owns its whole scope.
func (c *copier) proves(at cursor) bool {
	return at.cluster == c.mirror.cfg.Cluster && c.hasOurScope(at)
}

// hasOurScope reports whether a cursor was written with this node's settings. Releases up to 0.5.0 record no scope, but
// a checksum of their settings, which is empty until their first copy.
func (c *copier) hasOurScope(at cursor) bool {
	switch at.selection {
	case c.conn.selection, c.mirror.cfg.Target.legacySelection(c.conn.missingDBs):
		return true
	case "":
		return at.scope == "" || at.scope == c.conn.scope
	}
	return false
}

// ownedScopes returns what this cluster owns in the connected server, or all = true if that is its whole scope.
func (c *copier) ownedScopes(ctx context.Context) (owned []scope, all bool, err error) {
	if c.conn.cursor.selection == voided {
		return nil, false, nil
	}
	cursors, err := c.readCursors(ctx, c.conn)
	for _, at := range cursors {
		if c.proves(at) {
			return nil, true, nil
		}
		owned = append(owned, parseScope(at.scope))
	}

	// The cursors may be gone from a server in which this node has seen them. The scope is still ours if the server has
	// not been flushed since. A single FLUSHDB has hit the cursors' database, and left the others alone.
	then, now := c.mirror.proven.load(), c.conn.server
	sameData := now.sameRun(then.server) && c.conn.history.continues(then.history)
	if sameData && now.flushAll == then.flushAll && now.swapDB == then.swapDB {
		switch now.flushDB {
		case then.flushDB:
			return nil, true, err
		case then.flushDB + 1:
			rest := parseScope(c.conn.scope)
			rest.Databases = slices.DeleteFunc(rest.Databases, func(db int) bool { return db == c.conn.cursorDB })
			owned = append(owned, rest)
		}
	}
	return owned, false, err
}

// observe rereads the server's counters and then the cursor, and remembers a cursor that proves ownership.
func (c *copier) observe(ctx context.Context) error {
	if err := c.conn.readServer(ctx); err != nil {
		return err
	}
	if err := c.conn.watch(ctx); err != nil {
		return err
	}
	c.rememberProof()
	return nil
}

// rememberProof records that this cluster owns its scope in the connected server, if the cursor says so. The cursor
// must have been read after the counters, or a flush in between would count as harmless.
func (c *copier) rememberProof() {
	if c.proves(c.conn.cursor) {
		c.mirror.proven.store(proof{server: c.conn.server, history: c.conn.history})
		c.confirmed.store("") // it has served its purpose, and must not apply to whatever the server holds one day
	}
}

// checkKeys returns an error if the mirror's scope has keys that neither this cluster nor a neighbor owns. It inspects
// the keys of all groups, because this group's cursor will prove ownership for all of them.
func (c *copier) checkKeys(ctx context.Context, owned []scope, others neighbors) error {
	for _, db := range parseScope(c.conn.scope).Databases {
		isForeign := func(key string) bool {
			return !others.own(db, key) && !slices.ContainsFunc(owned, func(s scope) bool { return s.covers(db, key) })
		}
		// A SCAN both starts and ends with the cursor "0", so "" stands for a scan that has not started.
		for from := ""; from != "0"; {
			keys, next, err := c.scan(ctx, c.conn, db, max(from, "0"))
			if err != nil {
				return err
			}
			if i := slices.IndexFunc(keys, isForeign); i >= 0 {
				return c.refuseKey(ctx, db, keys[i])
			}
			from = next
		}
	}
	return nil
}

// refuseKey returns the error for a foreign key, or nil if another group has claimed the scope meanwhile.
func (c *copier) refuseKey(ctx context.Context, db int, key string) error {
	if _, all, err := c.ownedScopes(ctx); all || err != nil {
		return err
	}
	target := &c.mirror.cfg.Target
	return fmt.Errorf("%w: database %d of %s has keys that this mirror cannot show to be its own, such as %.200q: "+
		"check the mirror's addresses, databases and patterns, give it its own prefix, "+
		"or run %q, which deletes or replaces them",
		errRefused, db, c.conn.addr, target.Prefix+key, target.resyncCommand())
}

// checkSwapped is called before a sweep deletes keys. After a SWAPDB in the target, they may belong to a database that
// is not ours, unless they are gone already. The cursor then gives up its scope, so that the next claim is refused.
func (c *copier) checkSwapped(ctx context.Context, db int, keys []string) error {
	if err := c.conn.readServer(ctx); err != nil {
		return err
	}
	if !c.progress.swapped && !c.conn.server.swappedSince(c.progress.server) {
		return nil
	}
	missing, err := c.conn.missing(ctx, db, c.mirror.cfg.Target.Prefix, keys)
	if err != nil || !slices.Contains(missing, false) {
		return err
	}

	c.log.Warn("the mirror's target has swapped databases, and holds keys that the cluster lacks",
		"target", c.conn.addr, "database", db)
	next := c.conn.cursor
	next.heartbeat++
	next.selection, next.scope = voided, scope{}.String()
	next.server, next.swapped = c.conn.server.String(), ""
	return cmp.Or(c.conn.commitCursor(ctx, next), errCursorChanged)
}
