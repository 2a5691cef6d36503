package mirrortoredis

import (
	"cmp"
	"context"
	"errors"
	"strconv"
	"time"

	"phonond/fsm"
)

// Transaction size limits. The limit halves after a transaction slower than slowTransaction, and doubles after
// a large one faster than fastTransaction. During a slow transaction the writer looks dead to the other nodes,
// one of which replaces it after takeoverTimeout.
const (
	startByteLimit  = 1 << 20
	minByteLimit    = 64 << 10
	maxByteLimit    = 4 << 20
	slowTransaction = time.Second
	fastTransaction = 100 * time.Millisecond
)

// batchFull reports whether the batch must be committed before more is added. With a rate limit, a batch holds at
// most one second's worth of commands, which keeps the following pause short.
func (c *copier) batchFull(d *batch) bool {
	limit := c.mirror.cfg.Target.RateLimit
	return d.bytes >= c.byteLimit || limit > 0 && len(d.commands) >= limit
}

// commit executes the batch in a transaction that also updates the cursor, resets the batch, and then pauses
// for the rate limit, if any.
func (c *copier) commit(ctx context.Context, d *batch) error {
	commands := d.all()
	began := time.Now()
	err := c.transact(func(next cursor) error { return c.conn.commit(ctx, commands, next, d.until) })
	// A Redis that is out of memory rejects the transaction because it writes the cursor. If the batch has only
	// deletions, a script can still execute them.
	if errors.Is(err, errFull) && len(d.commands) == 0 {
		err = c.deleteByScript(ctx, d.deletions)
	}
	if err != nil {
		return err
	}

	switch took := time.Since(began); {
	case took > slowTransaction:
		c.byteLimit = max(c.byteLimit/2, minByteLimit)
	case took < fastTransaction && d.bytes > c.byteLimit/2:
		c.byteLimit = min(c.byteLimit*2, maxByteLimit)
	}
	c.published.update(func(n *storedStatus) {
		n.copied += uint64(d.copied)
		n.deleted += uint64(len(d.deletions))
		n.sent += uint64(len(commands))
	})
	*d = *newBatch()
	return c.throttle(ctx, len(commands))
}

// throttle pauses as long as the rate limit requires after the given number of commands. It keeps updating its
// heartbeat in the target Redis, or another node would replace it as the writer.
func (c *copier) throttle(ctx context.Context, commands int) error {
	limit := c.mirror.cfg.Target.RateLimit
	if limit == 0 {
		return nil
	}
	for left := time.Duration(commands) * time.Second / time.Duration(limit); left > 0; left -= heartbeatInterval {
		if err := c.wait(ctx, min(left, heartbeatInterval), nil); err != nil {
			return err
		}
		if left > heartbeatInterval {
			if err := c.transact(func(next cursor) error { return c.conn.commit(ctx, nil, next, 0) }); err != nil {
				return err
			}
		}
	}
	return nil
}

// transact calls send to execute a transaction that also updates the cursor.
func (c *copier) transact(send func(next cursor) error) error {
	next := c.nextCursor()
	err := send(next)
	if c.conn.cursor == next { // the cursor was written, even if another command in the transaction failed
		c.progress.written = next
	}
	return err
}

// nextCursor returns the cursor (the progress record in the target) for the next transaction to write. It holds
// the position reached before that transaction: see advance.
func (c *copier) nextCursor() cursor {
	// Pending sweeps (scans of whole databases) exist only in this node's memory. Until they finish, the cursor keeps
	// the position and the clock offset from before them, so that another writer would find the same work to do.
	at := c.progress.reached
	offset := c.progress.offset
	for _, s := range c.progress.sweeps {
		offset = c.conn.cursor.offset
		if s.from.version < at.version {
			at = s.from
		}
	}

	// Standby nodes judge from the cursor's fields epoch and seen whether the writer's replica is up to date,
	// so reread both for every transaction, even in the middle of a large value.
	var epoch, seen uint64
	var wall int64
	c.source.View(func(m fsm.State) { epoch, seen, wall = m.Epoch(), m.StateVersion(), m.Clock()+m.Offset() })
	if epoch != c.progress.epoch {
		at = position{} // reset the position: the data being sent is from the previous epoch
	}

	last := c.conn.cursor
	next := cursor{
		cluster:    c.mirror.cfg.Cluster,
		epoch:      epoch,
		version:    at.version,
		index:      at.index,
		seen:       seen,
		offset:     offset,
		writer:     c.mirror.cfg.Node,
		heartbeat:  last.heartbeat + 1,
		selection:  c.conn.selection,
		generation: c.progress.generation,
		ownership:  c.progress.ownership.published,
		changed:    last.changed,
		basis:      c.progress.ownership.basis,
		origin:     c.mirror.cfg.Layout.Restored().Origin,
		time:       strconv.FormatInt(max(time.Now().UnixMilli(), wall), 10),
		scope:      c.conn.scope,
		server:     c.progress.server.String(),
	}
	next.setWriterState(cmp.Or(c.failure, c.writerState()))
	if c.progress.swapped {
		next.swapped = "1"
	}
	// The writers of the other groups watch the field changed, and resync after a recovery or migration of this group:
	// see ownership.go. A cursor of release 0.2.1 or older has no generation, which counts as the first.
	if next.generation != cmp.Or(last.generation, firstGeneration) || next.ownership != last.ownership {
		next.changed = strconv.FormatUint(next.heartbeat, 10)
	}
	return next
}

// deleteByScript deletes keys from a target that is out of memory. It updates the cursor even if there are no
// keys.
func (c *copier) deleteByScript(ctx context.Context, gone []dbKey) error {
	send := func(db int, keys []any) error {
		return c.transact(func(next cursor) error { return c.conn.deleteByScript(ctx, db, keys, next) })
	}
	if len(gone) == 0 {
		return send(c.conn.cursorDB, nil)
	}
	for db, keys := range deletionChunks(gone) {
		if err := send(db, keys); err != nil {
			return err
		}
	}
	return nil
}
