package mirrortoredis

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/redisproto/glob"
)

// A cluster that was restored from another cluster's backup inherits the target from its predecessor once an operator
// has confirmed it, and the predecessor has stopped writing (ADR 48).

// predecessorTimeout is how long a predecessor's cursors must stand still. A live writer is back sooner after an
// outage of the target, even if its connection hangs.
const predecessorTimeout = replyTimeout + maxRetryDelay + takeoverTimeout

// Restore describes the completed restore of another cluster's backup.
type Restore struct {
	Cluster string // id of the backup's cluster
	Origin  string // id of the first cluster in the chain of restores
	TimeMs  int64  // when the restore completed, in Unix ms
}

// succession is the outcome of a copier's last attempt to inherit the target, unless that succeeded.
type succession struct {
	restore Restore
	refusal error // nil if there was no predecessor
}

// inherit takes the target over from a predecessor, if there is one. That takes an operator's confirmation: the target
// may hold the only copy of the writes since the backup, or belong to a live cluster that has an outage.
func (c *copier) inherit(ctx context.Context) error {
	r := c.mirror.cfg.Layout.Restored()
	at := c.conn.cursor
	last := c.succession
	forced := c.force.Swap(false)
	// There is nothing to inherit if the cluster was not restored, or the cursor is not a predecessor's. And unless the
	// operator forces it, an attempt for the same restore is not repeated if it was refused, or if it found no
	// predecessor and the group still has no cursor.
	switch {
	case r == Restore{}, at.exists() && !c.mirror.isPredecessor(at, r):
		c.succession = succession{}
		return nil
	case last.restore == r && !forced && (last.refusal != nil || !at.exists()):
		return last.refusal
	}

	groups, err := c.findGroups(ctx)
	if err != nil {
		return err
	}
	first, err := c.cursorsOf(ctx, c.conn, groups)
	if err != nil {
		return err
	}

	// Watch the cursors of all groups for predecessorTimeout. A live writer updates its cursor every second, so any
	// change from the first reading shows that the predecessor is still running.
	now := first
	began := time.Now()
	for {
		predecessor, refusal := c.checkPredecessor(r, first, now, forced)
		if predecessor != "" {
			c.confirmed.store("") // the operator gives up the predecessor's keys, and has not been told of any others
		}
		if predecessor == "" || refusal != nil {
			c.succession = succession{restore: r, refusal: refusal}
			return cmp.Or(refusal, c.conn.watch(ctx))
		}
		if time.Since(began) >= c.mirror.predecessorTimeout {
			err := c.replaceCursors(ctx, r, now)
			if err == nil {
				c.succession = succession{}
				c.log.Info("took the mirror over after a restore",
					"target", c.conn.addr, "previous_cluster", predecessor)
				return c.conn.watch(ctx)
			}
			if !errors.Is(err, errCursorChanged) {
				return err
			}
		}

		c.published.update(func(n *storedStatus) {
			n.state = Takeover
			n.errAt = time.Now()
			n.err = fmt.Sprintf("waiting until cluster %s has not written for %v",
				predecessor, c.mirror.predecessorTimeout)
		})
		if err := c.wait(ctx, heartbeatInterval, nil); err != nil {
			return err
		}
		if now, err = c.cursorsOf(ctx, c.conn, groups); err != nil {
			return err
		}
	}
}

// isPredecessor reports whether a cursor belongs to the backup's cluster, or to another one of the same origin.
func (m *mirror) isPredecessor(at cursor, r Restore) bool {
	if r == (Restore{}) || !at.exists() || at.cluster == m.cfg.Cluster {
		return false
	}
	return at.cluster == r.Cluster || at.cluster == r.Origin || at.origin == r.Origin
}

// checkPredecessor compares two readings of the cursors. It returns the id of a predecessor, "" if there is none,
// and an error if the target must be left to it.
func (c *copier) checkPredecessor(r Restore, first, now map[string]cursor, forced bool) (id string, refusal error) {
	resync := c.mirror.cfg.Target.resyncCommand()
	for group, at := range now {
		if !c.mirror.isPredecessor(at, r) {
			continue
		}
		id = at.cluster
		switch {
		case !forced:
			return id, fmt.Errorf("%w: %s mirrors cluster %s, and may hold the only copy of writes that the restored backup lacks: "+
				"stop that cluster, save the keys that you need, and then run %q, which deletes or replaces them",
				errRefused, c.conn.addr, id, resync)
		case at != first[group]:
			return id, fmt.Errorf("%w: cluster %s still writes to it: to take it over, stop that cluster and run %q",
				errRefused, id, resync)
		}
	}
	return id, nil
}

// findGroups returns this cluster's groups, and those of any cluster that has cursors in the target.
func (c *copier) findGroups(ctx context.Context) ([]string, error) {
	groups := slices.Clone(c.mirror.cfg.Layout.Groups())
	prefix := c.mirror.cursorKey("")
	s := cursorSearch{pattern: glob.Quote(prefix) + "*", db: c.conn.cursorDB, lastDB: c.conn.cursorDB, from: "0"}
	found, err := s.all(ctx, c.conn)
	for _, k := range found {
		groups = append(groups, strings.TrimPrefix(k.key, prefix))
	}
	return groups, err
}

// replaceCursors atomically gives this cluster the predecessor's cursors and the missing ones, unless one has
// changed. The cursors of groups that only the predecessor had stay in the target, to fence off their writers.
func (c *copier) replaceCursors(ctx context.Context, r Restore, cursors map[string]cursor) error {
	inherited := c.predecessorScope(r, cursors)
	var keys, args []any
	for _, group := range slices.Sorted(maps.Keys(cursors)) {
		at := cursors[group]
		if at.exists() && !c.mirror.isPredecessor(at, r) {
			continue
		}
		next := cursor{cluster: c.mirror.cfg.Cluster, origin: r.Origin, heartbeat: at.heartbeat + 1, time: timestamp()}
		next.epoch, next.index = c.mirror.cfg.Layout.RestoredAt(group)
		next.scope = inherited
		keys = append(keys, c.mirror.cursorKey(group))
		args = append(args, at.cluster, at.heartbeat)
		args = append(args, next.pairs()...)
	}

	err := c.conn.redis.Do(ctx, slices.Concat([]any{"EVAL", replaceScript, len(keys)}, keys, args)...).Err()
	if errors.Is(err, redis.Nil) {
		return errCursorChanged
	}
	return classify(err)
}

// predecessorScope returns what the predecessor owned. The restored cluster inherits that, and no more.
func (c *copier) predecessorScope(r Restore, cursors map[string]cursor) string {
	var owned scope
	for _, at := range cursors {
		if !c.mirror.isPredecessor(at, r) {
			continue
		}
		if c.hasOurScope(at) {
			return c.conn.scope
		}
		if at.scope != "" {
			owned = parseScope(at.scope)
		}
	}
	return owned.String()
}

// replaceScript replaces the cursors in KEYS. For each, ARGV has the expected cluster and heartbeat, and then the new
// fields. DEL comes first, so that the script also runs in a target that is out of memory.
const replaceScript = `
local n = #ARGV / #KEYS
for i, key in ipairs(KEYS) do
  local old = redis.call('HMGET', key, 'cluster', 'beat')
  if (old[1] or '') ~= ARGV[(i-1)*n+1] or (old[2] or '0') ~= ARGV[(i-1)*n+2] then return false end
end
for i, key in ipairs(KEYS) do
  redis.call('DEL', key .. ':part')
  redis.call('HMSET', key, unpack(ARGV, (i-1)*n+3, i*n))
end
return 1`
