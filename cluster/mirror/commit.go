package mirror

import (
	"cmp"
	"context"
	"errors"
	"strconv"
	"time"

	"phonond/fsm"
)

// The size of transactions. It is halved after one that took longer than slowTransaction, and
// doubled after a large one that took less than fastTransaction: during a transaction the cursor
// stands still, and after takeoverTimeout another node would take over.
const (
	startByteLimit  = 1 << 20
	minByteLimit    = 64 << 10
	maxByteLimit    = 4 << 20
	slowTransaction = time.Second
	fastTransaction = 100 * time.Millisecond
)

// enough reports whether a draft has to be committed before more is added. With a rate limit, a
// draft is full once it has the commands of one second, so that the pause after it is short.
func (c *copier) enough(d *draft) bool {
	limit := c.mirror.cfg.Target.RateLimit
	return d.bytes >= c.byteLimit || limit > 0 && len(d.commands) >= limit
}

// commit executes a draft in a transaction that also updates the cursor, and empties the draft.
// Then it pauses if there is a rate limit.
func (c *copier) commit(ctx context.Context, d *draft) error {
	commands := d.all()
	began := time.Now()
	err := c.transact(func(next cursor) error { return c.conn.commit(ctx, commands, next, d.until) })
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
	c.update(func(n *condition) {
		n.copied += uint64(d.copied)
		n.deleted += uint64(len(d.deletions))
		n.sent += uint64(len(commands))
	})
	*d = *newDraft()
	return c.throttle(ctx, len(commands))
}

// throttle waits for as long as the rate limit demands after so many commands. It keeps updating
// the cursor, or another node would take over.
func (c *copier) throttle(ctx context.Context, commands int) error {
	limit := c.mirror.cfg.Target.RateLimit
	if limit == 0 {
		return nil
	}
	for left := time.Duration(commands) * time.Second / time.Duration(limit); left > 0; left -= beatEvery {
		if err := c.wait(ctx, min(left, beatEvery), nil); err != nil {
			return err
		}
		if left > beatEvery {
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
	if c.conn.cursor == next { // also if a command of the transaction failed
		c.written = next
	}
	return err
}

// nextCursor returns the cursor that the next transaction writes. Its position is the one that was
// reached before that transaction: see advance.
func (c *copier) nextCursor() cursor {
	at, offset := c.reached, c.offset
	for _, s := range c.sweeps {
		offset = c.conn.cursor.offset
		if s.from.version < at.version {
			at = s.from
		}
	}
	// The cursor's fields epoch and seen tell the standby nodes that the writer's replica is up to
	// date. So both are read from the replica for each transaction, also while a large value is being
	// copied.
	var epoch, seen uint64
	c.source.View(func(m *fsm.Machine) { epoch, seen = m.Epoch(), m.StateVersion() })
	if epoch != c.epoch {
		at = position{} // the data that is being sent is from the previous epoch
	}
	last := c.conn.cursor
	next := cursor{
		cluster: c.mirror.cfg.Cluster, epoch: epoch, version: at.version, index: at.index, seen: seen, offset: offset,
		writer: c.mirror.cfg.Node, beat: last.beat + 1, choice: c.conn.choice,
		life: c.life, ownership: c.ownership.published, changed: last.changed, basis: c.ownership.basis,
	}
	if next.life != cmp.Or(last.life, firstLife) || next.ownership != last.ownership {
		next.changed = strconv.FormatUint(next.beat, 10)
	}
	return next
}

// deleteByScript deletes keys from a target without free memory, and updates the cursor, even if
// there are no keys.
func (c *copier) deleteByScript(ctx context.Context, gone []place) error {
	send := func(db int, keys []any) error {
		return c.transact(func(next cursor) error { return c.conn.deleteByScript(ctx, db, keys, next) })
	}
	if len(gone) == 0 {
		return send(c.conn.home, nil)
	}
	for db, keys := range batches(gone) {
		if err := send(db, keys); err != nil {
			return err
		}
	}
	return nil
}
