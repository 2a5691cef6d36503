package mirrortoredis

import (
	"context"
	"time"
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
	defer c.published.update(func(n *storedStatus) {
		n.unattended = time.Time{}
		n.diverged = false
	})

	for {
		behind, ahead := c.compareReplica(conn.cursor)
		if !behind && c.refusedAt != nil && *c.refusedAt == conn.cursor {
			return c.takeOver(ctx) // this node has waited already, and stays refused until it succeeds
		}
		c.noteSuccess(Standby)

		// A writer that updates the cursor is alive, but its replica may be partitioned from the group. So if
		// our replica is ahead, keep waiting only as long as the writer's replica advances too.
		alive := conn.cursor.heartbeat != last.heartbeat
		keepsUp := conn.cursor.seen != last.seen || !ahead
		if alive && keepsUp {
			last = conn.cursor
			since = time.Now()
		}
		// Another node's cursor may only seem to be from before a rollback, until that node updates it.
		certain := conn.cursor.epoch == lostEpoch || conn.cursor.writer == "" || conn.cursor.writer == c.mirror.cfg.Node
		stuck := c.diverged && (certain || time.Since(since) >= takeoverTimeout)
		if stuck {
			if err := c.markDiverged(ctx); err != nil {
				return err
			}
		}
		c.published.update(func(n *storedStatus) {
			n.unattended = time.Time{}
			if behind {
				n.unattended = since
			}
			n.diverged = stuck
		})

		switch {
		case stuck && c.force.Load():
			return c.takeOver(ctx)
		case behind: // writing would replace the target's values with older ones
		case c.isNamedWriter():
			return nil
		case c.isVacant(conn.cursor), time.Since(since) >= c.takeoverTimeout:
			return c.takeOver(ctx)
		case conn.cursor.version > first:
			c.takeoverTimeout = takeoverTimeout // the writer is making progress
		}

		if err := c.wait(ctx, heartbeatInterval, nil); err != nil {
			return err
		}
		if err := c.checkMaster(); err != nil {
			return err
		}
		if err := c.observe(ctx); err != nil {
			return err
		}
		if err := c.checkCluster(); err != nil {
			return err
		}
	}
}

// markDiverged records in the cursor that the group has lost changes that the target holds. Otherwise nothing would show
// that to another node, or after a restart, once the group has made as many changes as it lost.
func (c *copier) markDiverged(ctx context.Context) error {
	at := c.conn.cursor
	if !at.exists() || at.epoch == lostEpoch {
		return nil
	}
	at.epoch = lostEpoch
	return c.conn.commitCursor(ctx, at)
}

// isNamedWriter reports whether this node may go on copying from the cursor without a takeover.
func (c *copier) isNamedWriter() bool {
	return c.conn.cursor.writer == c.mirror.cfg.Node && !c.diverged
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
		now, err := c.mirror.dial(ctx, c.cursorKey())
		if err != nil {
			return err
		}
		if now.addr != conn.addr {
			c.use(now)
			conn.close()
			return nil
		}
		now.close()
	}

	if err := c.claim(ctx); err != nil {
		return err
	}
	next := last
	next.cluster = c.mirror.cfg.Cluster
	next.writer = c.mirror.cfg.Node
	next.heartbeat++
	next.setWriterState(last.writerState())
	if !last.exists() {
		next.scope = conn.scope
	}
	if c.diverged { // start over, with a full resync
		next.epoch, next.version, next.index, next.seen = 0, 0, 0, 0
	}

	err := conn.commitCursor(ctx, next)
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

// announceRefusal tells the standby nodes that the target refuses the writer's changes. It is no heartbeat, so one of
// them still tries to take over.
func (c *copier) announceRefusal(ctx context.Context) {
	conn, at := c.conn, c.conn.cursor
	ours := at.cluster == c.mirror.cfg.Cluster && at.writer == c.mirror.cfg.Node
	if ours && at.writerState() != Refused && conn.watch(ctx) == nil && conn.cursor == at {
		at.setWriterState(Refused)
		_ = conn.commitCursor(ctx, at) // the target may refuse this too
	}
}

// resignTimeout is how long shutdown waits for the target.
const resignTimeout = 300 * time.Millisecond
