package mirrortoredis

import (
	"context"
	"errors"
	"fmt"
	"time"

	"phonond/redisproto/command"
)

// Several nodes of a region may have a replica of a group, but only one of them, the writer, copies it to the target
// Redis. They coordinate through the [cursor], a hash in the target that names the writer and records its progress. The
// other nodes poll the cursor, and one of them takes over if the writer stops updating it.

// standBy waits until the cursor names this node as the writer or this node can take over. A nil result means
// that the caller must check the cursor again.
func (c *copier) standBy(ctx context.Context) error {
	c.changes.KeepOldValues(false)
	conn := c.conn
	first := conn.cursor.version
	last := conn.cursor
	since := time.Now() // when the writer was last seen to do its job
	defer c.published.update(func(n *storedStatus) { n.unattended = time.Time{} })

	for {
		behind, ahead := c.compareReplica(conn.cursor)
		c.noteSuccess(Standby)

		// A writer that updates the cursor is alive, but its replica may be partitioned from the group. So if
		// our replica is ahead, keep waiting only as long as the writer's replica advances too.
		alive := conn.cursor.heartbeat != last.heartbeat
		keepsUp := conn.cursor.seen != last.seen || !ahead
		if alive && keepsUp {
			last = conn.cursor
			since = time.Now()
		}
		c.published.update(func(n *storedStatus) {
			n.unattended = time.Time{}
			if behind {
				n.unattended = since
			}
		})

		switch {
		case behind: // writing would replace the target's values with older ones
		case conn.cursor.writer == c.mirror.cfg.Node:
			return nil
		case c.isVacant(conn.cursor), time.Since(since) >= c.takeoverTimeout:
			return c.takeOver(ctx)
		case conn.cursor.version > first:
			c.takeoverTimeout = takeoverTimeout // the writer is making progress
		}

		if err := c.wait(ctx, heartbeatInterval, nil); err != nil {
			return err
		}
		if err := conn.watch(ctx); err != nil {
			return err
		}
		if err := c.checkCluster(); err != nil {
			return err
		}
	}
}

// isVacant reports whether this node may take over immediately, because the cursor names no writer. If the cursor was
// deleted, only the last writer may do that. Other nodes wait for the timeout: they may have missed the last cursor
// updates, so their replicas may be older than the target.
func (c *copier) isVacant(at cursor) bool {
	if at.writer != "" {
		return false
	}
	return at.exists() || c.known.writer == "" || c.known.writer == c.mirror.cfg.Node
}

// takeOver makes this node the writer.
func (c *copier) takeOver(ctx context.Context) error {
	conn, last := c.conn, c.conn.cursor
	// The writer may only seem dead: after a Redis failover, it may be writing to the new master.
	if last.writer != "" && len(c.mirror.cfg.Target.Addresses) > 1 {
		now, err := dial(ctx, c.mirror.target(), c.cursorKey())
		if err != nil {
			return err
		}
		if now.addr != conn.addr {
			c.conn = now
			c.incomplete = false
			conn.close()
			return nil
		}
		now.close()
	}

	next := last
	next.cluster = c.mirror.cfg.Cluster
	next.writer = c.mirror.cfg.Node
	next.heartbeat++
	if !last.exists() {
		if err := c.checkKeys(ctx); err != nil {
			return err
		}
	}

	err := conn.commit(ctx, nil, next, 0)
	if errors.Is(err, errFull) {
		// A Redis that is out of memory rejects the transaction, but still runs this script. Without keys to delete,
		// the script only updates the cursor.
		err = conn.deleteByScript(ctx, conn.cursorDB, nil, next)
	}
	if err == nil {
		c.log.Info("became the mirror's writer", "target", conn.addr, "previous_writer", last.writer)
	}
	return err
}

// resign clears the cursor's writer field when this node is the writer and is shutting down, so that another
// node can take over immediately. After other errors it leaves the cursor alone, and run retries.
func (c *copier) resign(ctx context.Context) {
	if conn := c.conn; ctx.Err() != nil && conn.cursor.writer == c.mirror.cfg.Node {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), resignTimeout)
		defer cancel()
		next := conn.cursor
		next.writer = ""
		next.heartbeat++
		_ = conn.commit(ctx, nil, next, 0)
	}
}

// resignTimeout is how long shutdown waits for the target.
const resignTimeout = 300 * time.Millisecond

// checkKeys returns an error if the target holds keys that the mirror does not seem to have written. It is
// called before this group's first copy, and inspects the keys of all groups. If another group of this cluster
// has a cursor (progress hash) in the target, the keys are the mirror's.
func (c *copier) checkKeys(ctx context.Context) error {
	if c.mayReplace || c.mirror.ours.Load() {
		return nil
	}
	// A resync does not override this check: a new cluster that awaits its restore would empty the target.
	if err := c.checkOtherGroups(ctx); err != nil || c.resync.Load() {
		return err
	}

	for db := range command.Databases {
		to, ok := c.database(db)
		// A SCAN both starts and ends with the cursor "0", so "" stands for a scan that has not started.
		for from := ""; ok && from != "0"; {
			keys, next, err := c.scan(ctx, c.conn, to, max(from, "0"))
			if err != nil {
				return err
			}
			if len(keys) > 0 {
				if ours, err := c.readCursors(ctx, c.conn); len(ours) > 0 || err != nil {
					return err
				}
				return fmt.Errorf("%w: database %d has keys that this mirror has not written, such as %q: give the mirror its own prefix, empty the Redis, "+
					"or run \"phononctl mirror resync\", which deletes or replaces them", errRefused, to, keys[0])
			}
			from = next
		}
	}
	return nil
}

// checkOtherGroups returns an error if another cluster copies the same keys, under whichever group names.
func (c *copier) checkOtherGroups(ctx context.Context) error {
	if time.Since(c.foundAt) >= findGroupsInterval {
		groups, err := c.findGroups(ctx)
		if err != nil {
			return err
		}
		c.foundGroups = groups
		c.foundAt = time.Now()
	}
	cursors, err := c.cursorsOf(ctx, c.conn, c.foundGroups)
	for _, group := range c.foundGroups {
		if at := cursors[group]; at.cluster != c.mirror.cfg.Cluster && at.selection == c.conn.selection {
			return c.errForeign(group, at)
		}
	}
	return err
}
