package mirrortoredis

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"phonond/fsm/changefeed"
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
)

// copier copies the keys of one group while this node is the writer, and stands by otherwise.
//
// The writer is the one node of the region that may write the group's keys to the target Redis. It is named in the
// [cursor], a hash in the target that also records how far the copy has come.
type copier struct {
	mirror  *mirror
	group   string
	source  Source
	changes *changefeed.Feed
	log     *slog.Logger
	stop    context.CancelFunc // cancels run; set by [Mirror.Add]
	stopped chan struct{}      // closed when run has returned

	resync atomic.Bool   // a full resync was requested and has not started
	force  atomic.Bool   // an operator has given up the target's newer writes: see inherit and standBy
	woken  chan struct{} // signalled when a resync is requested
	// confirmed is the identity of the server whose keys an operator has given up, or "".
	confirmed guarded[string]

	// The fields from here to incomplete are owned by the run goroutine.

	conn            *connection
	progress        progress
	known           cursor // the newest cursor seen in the target, remembered even if the target loses writes
	byteLimit       int    // the current transaction size limit; see startByteLimit
	takeoverTimeout time.Duration
	outage          outage
	succession      succession
	audit           audit
	failure         State // [Full] or [Refused] from such an error until a step succeeds, otherwise ""
	searched        cachedSearch
	refusedAt       *cursor // the cursor as it was when the last claim failed; nil if it succeeded
	diverged        bool    // the target holds changes that the group has lost: see [hasDiverged]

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
		audit:           audit{evictionPause: minEvictionPause},
		published:       guarded[storedStatus]{value: storedStatus{role: Standby, state: Resync}},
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
		if errors.Is(err, errNameMoved) {
			c.log.Info("the target's host name has moved, reconnecting", "target", c.conn.addr, "from", c.conn.remote.load())
			continue
		}
		if errors.Is(err, errOtherMaster) {
			c.log.Info("moving to another master", "target", c.mirror.survey.load().chosen)
			continue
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
	conn, err := c.mirror.dial(ctx, c.cursorKey())
	if err != nil {
		return err
	}
	c.use(conn)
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
		if behind, _ := c.compareReplica(c.conn.cursor); !behind && c.isNamedWriter() {
			err = c.copy(ctx)
		} else {
			err = c.standBy(ctx)
		}
		if errors.Is(err, errRefused) {
			c.announceRefusal(ctx)
		}
		if err != nil && !errors.Is(err, errCursorChanged) {
			return err
		}
	}
}

// use makes a new connection the copier's.
func (c *copier) use(conn *connection) {
	c.conn = conn
	c.rememberProof()
	c.published.update(func(n *storedStatus) {
		n.target = conn.addr
		n.identity = conn.identity()
	})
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
	if at := c.conn.cursor; at.exists() && at.cluster != c.mirror.cfg.Cluster {
		return errForeign(dbKey{db: c.conn.cursorDB, key: c.cursorKey()}, at)
	}
	return nil
}

// copy copies changes until an error, which is errCursorChanged if another node has become the writer. It
// returns nil when a disaster recovery of the group has replaced the local replica.
func (c *copier) copy(ctx context.Context) error {
	if err := c.claim(ctx); err != nil {
		return err
	}
	c.force.Store(false)
	c.resume()
	// Only a step that has succeeded ends an error, or shows that the copy is complete: see noteSuccess.
	c.published.update(func(n *storedStatus) {
		if n.state == OK {
			n.state = Resync
		}
		n.role = Writer
		n.writer = c.conn.cursor.writer
	})

	began := time.Now()
	first := c.conn.cursor.version
	for c.progress.generation == c.replicaGeneration() {
		if err := c.checkMaster(); err != nil {
			return err
		}
		if err := c.checkTarget(ctx); err != nil {
			return err
		}
		if err := c.followOwnership(ctx); err != nil {
			return err
		}
		if c.resync.Swap(false) {
			c.startResync()
		}

		sweeping := len(c.progress.sweeps) > 0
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

		if sweeping && len(c.progress.sweeps) == 0 {
			c.audit.due = time.Time{} // the sweep may have caused evictions, so check before reporting ok
			c.lastHeartbeat = time.Time{}
			continue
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
