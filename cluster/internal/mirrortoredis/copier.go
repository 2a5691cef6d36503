package mirrortoredis

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"phonond/fsm/changefeed"
	"phonond/redisproto/command"
)

// Copier timing.
const (
	// batchDelay is how long the writer waits after the first change, to batch more changes into one transaction.
	batchDelay = 5 * time.Millisecond
	// heartbeatInterval is how often an idle writer updates the cursor, and how often a standby node reads it.
	heartbeatInterval = time.Second
	// takeoverTimeout is how long the writer may be silent in the target before a standby node replaces it.
	takeoverTimeout = 3 * time.Second
	// maxTakeoverTimeout caps how long a standby waits before it replaces a silent writer. The wait doubles
	// each time this node loses the writer role without having made progress.
	maxTakeoverTimeout = time.Minute
	// maxRetryDelay is the maximum backoff after an error.
	maxRetryDelay = 2 * time.Second
	// findGroupsInterval is how often a refused node searches the target for cursors, which scans all of its keys.
	findGroupsInterval = time.Minute
)

// copier copies the keys of one group while this node is the writer, and stands by otherwise.
type copier struct {
	mirror  *mirror
	group   string
	source  Source
	changes *changefeed.Feed
	log     *slog.Logger
	stop    context.CancelFunc // cancels run; set by [Mirror.Add]
	stopped chan struct{}      // closed when run has returned

	resync atomic.Bool   // a full resync was requested and has not started
	force  atomic.Bool   // a resync was requested while the target refused a restored cluster: see inherit
	woken  chan struct{} // signalled when a resync is requested

	// The fields from here to incomplete are owned by the run goroutine.

	conn            *connection
	progress        progress
	known           cursor // the newest cursor seen in the target, remembered even if the target loses writes
	byteLimit       int    // the current transaction size limit; see startByteLimit
	takeoverTimeout time.Duration
	mayReplace      bool // a resync was requested, so pre-existing keys in the target may be overwritten
	outage          outage
	succession      succession
	foundGroups     []string // the result of findGroups at foundAt
	foundAt         time.Time

	lastHeartbeat time.Time // when copyAll last sent a transaction; it sends an empty one after heartbeatInterval
	incomplete    bool      // some keys are skipped because their database is missing from the target

	published  guarded[storedStatus]
	comparison guarded[Comparison] // result of the latest comparison: see [Mirror.Verified]
}

func newCopier(m *mirror, s Source, changes *changefeed.Feed) *copier {
	return &copier{
		mirror:          m,
		group:           s.Name(),
		source:          s,
		changes:         changes,
		log:             m.cfg.Log.With("group", s.Name()),
		woken:           make(chan struct{}, 1),
		stopped:         make(chan struct{}),
		byteLimit:       startByteLimit,
		takeoverTimeout: takeoverTimeout,
		published:       guarded[storedStatus]{value: storedStatus{role: Standby, state: OK}},
	}
}

// run copies or stands by until ctx is cancelled, reconnecting after errors.
func (c *copier) run(ctx context.Context) {
	pause := maxRetryDelay / 16
	for ctx.Err() == nil {
		began := time.Now()
		err := c.serve(ctx)
		c.changes.KeepOldValues(false)
		if ctx.Err() != nil {
			return
		}

		c.noteError(err)
		if time.Since(began) > maxRetryDelay {
			pause = maxRetryDelay / 16
		}
		c.wait(ctx, pause, nil)
		pause = min(2*pause, maxRetryDelay)
	}
}

// serve connects to the target, then copies or stands by until an error.
func (c *copier) serve(ctx context.Context) error {
	conn, err := dial(ctx, c.mirror.target(), c.cursorKey())
	if err != nil {
		return err
	}
	c.conn = conn
	c.incomplete = false
	defer func() {
		c.resign(ctx)
		c.conn.close()
	}()

	if err := c.inherit(ctx); err != nil {
		return err
	}
	for { // check again who the writer is: takeOver may have switched to another Redis address
		if err := c.checkCluster(); err != nil {
			return err
		}
		if behind, _ := c.compareReplica(c.conn.cursor); !behind && c.conn.cursor.writer == c.mirror.cfg.Node {
			err = c.copy(ctx)
		} else {
			err = c.standBy(ctx)
		}
		if err != nil && !errors.Is(err, errCursorChanged) {
			return err
		}
	}
}

// database maps a cluster database to the target's. It returns false if the database is not copied or is
// missing from the target.
func (c *copier) database(db int) (int, bool) {
	to, ok := c.mirror.cfg.Target.database(db)
	return to, ok && !slices.Contains(c.conn.missingDBs, to)
}

func (c *copier) cursorKey() string { return c.mirror.cursorKey(c.group) }

// checkCluster returns an error if the cursor belongs to another cluster.
func (c *copier) checkCluster() error {
	at := c.conn.cursor
	if at.cluster == c.mirror.cfg.Cluster {
		c.mirror.ours.Store(true)
	}
	if at.exists() && at.cluster != c.mirror.cfg.Cluster {
		return c.errForeign(c.group, at)
	}
	return nil
}

func (c *copier) errForeign(group string, at cursor) error {
	return fmt.Errorf("%w: cluster %s already mirrors to it (key %s in database %d): restore its backup, choose another prefix, or delete that key",
		errRefused, at.cluster, c.mirror.cursorKey(group), c.conn.cursorDB)
}

// standBy waits until the cursor names this node as the writer or this node can take over. A nil result means
// that the caller must check the cursor again.
func (c *copier) standBy(ctx context.Context) error {
	c.changes.KeepOldValues(false)
	conn := c.conn
	first := conn.cursor.version
	last := conn.cursor
	since := time.Now()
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
		case behind:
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

// copy copies changes until an error, which is errCursorChanged if another node has become the writer. It
// returns nil when a disaster recovery of the group has replaced the local replica.
func (c *copier) copy(ctx context.Context) error {
	c.resume()
	// Do not set n.state here: noteSuccess does so when a step has succeeded.
	c.published.update(func(n *storedStatus) {
		n.role = Writer
		n.target = c.conn.addr
		n.writer = c.conn.cursor.writer
	})

	began := time.Now()
	first := c.conn.cursor.version
	for c.progress.generation == c.replicaGeneration() {
		if err := c.followOwnership(ctx); err != nil {
			return err
		}
		if c.resync.Swap(false) {
			c.mayReplace = true
			c.startResync()
		}

		more, err := c.step(ctx)
		if err != nil {
			at := c.conn.cursor
			replaced := errors.Is(err, errCursorChanged) && at.exists() && at.writer != c.mirror.cfg.Node
			if replaced && c.progress.written.version <= first {
				// Back off: two nodes that keep taking over from each other would make no progress.
				c.takeoverTimeout = min(2*c.takeoverTimeout, maxTakeoverTimeout)
			}
			return err
		}

		c.noteSuccess(Writer)
		if time.Since(began) > maxTakeoverTimeout {
			c.takeoverTimeout = takeoverTimeout
		}
		if more {
			continue
		}
		if err := c.awaitChanges(ctx); err != nil {
			return err
		}
	}
	return nil
}

// awaitChanges returns once a batch of changes has accumulated, or a heartbeat is due.
func (c *copier) awaitChanges(ctx context.Context) error {
	if c.changes.Len() == 0 {
		if err := c.wait(ctx, heartbeatInterval, c.changes.Wait()); err != nil {
			return err
		}
		if c.changes.Len() == 0 {
			return nil
		}
	}
	return c.wait(ctx, batchDelay, nil)
}

// wait returns after d, after a change, or when a resync is requested.
func (c *copier) wait(ctx context.Context, d time.Duration, changed <-chan struct{}) error {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-t.C:
	case <-changed:
	case <-c.woken:
	}
	return nil
}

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
