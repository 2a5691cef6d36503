package mirror

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"phonond/fsm"
)

// The timing of a copier.
const (
	// gather is how long the writer waits for more changes after the first one, so that one
	// transaction has many.
	gather = 5 * time.Millisecond
	// beatEvery is how often the writer updates the cursor while there is nothing to copy, and how
	// often a standby node reads it.
	beatEvery = time.Second
	// takeoverTimeout is how long the cursor may stand still before another node takes over.
	takeoverTimeout = 3 * time.Second
	// maxTakeoverTimeout is the upper limit of copier.takeoverTimeout. That timeout doubles each time
	// this node loses the role of the writer before it has made progress.
	maxTakeoverTimeout = time.Minute
	// maxRetryDelay is the longest pause after an error.
	maxRetryDelay = 2 * time.Second
)

// copier copies the keys of one group while this node is the writer, and stands by otherwise.
type copier struct {
	mirror  *Mirror
	group   string
	source  Source
	changes *fsm.Changes
	log     *slog.Logger
	stop    context.CancelFunc // ends run, set by [Mirror.Add]
	stopped chan struct{}      // closed when run has returned

	resync atomic.Bool   // a full resync was requested, and has not begun
	woken  chan struct{} // receives a value when a resync is requested

	// Only the goroutine of run uses the fields between here and mu.

	conn            *connection
	known           cursor // the last cursor found in the target; if the target loses writes, epoch and seen keep their newer values
	byteLimit       int    // the largest size of a transaction, in bytes; see startByteLimit
	takeoverTimeout time.Duration
	mayReplace      bool // a resync was requested, so keys from before the first copy may be replaced
	outage          outage

	// The next seven fields describe what the target has. They are valid only while the target's
	// cursor is equal to c.written: see resume.

	written cursor   // the cursor as this node wrote it last
	life    string   // the group's life that the fields below belong to
	epoch   uint64   // and its epoch
	reached position // all changes up to here are copied, except for what the sweeps have yet to do
	sweeps  []*sweep // those that are not finished
	offset  int64    // unix time minus cluster clock, in ms, with which the deadlines in the target were computed

	ownership ownership

	lastBeat   time.Time // when copyAll last sent a transaction; after beatEvery it sends an empty one
	incomplete bool      // some keys are not copied because the target lacks their database

	mu         sync.Mutex // guards the fields below, which other goroutines read
	condition  condition
	comparison Comparison // the last one, see [Mirror.Verified]
}

func newCopier(m *Mirror, s Source, changes *fsm.Changes) *copier {
	return &copier{
		mirror: m, group: s.Name(), source: s, changes: changes, log: m.cfg.Log.With("group", s.Name()),
		woken: make(chan struct{}, 1), stopped: make(chan struct{}), byteLimit: startByteLimit, takeoverTimeout: takeoverTimeout, condition: condition{role: Standby, state: OK},
	}
}

// run copies or stands by until the context ends. After an error it connects again.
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
	conn, err := c.mirror.target().dial(ctx, c.cursorKey())
	if err != nil {
		return err
	}
	c.conn, c.incomplete = conn, false
	defer func() {
		c.resign(ctx)
		c.conn.close()
	}()
	for { // check the cursor each time: takeOver may have connected to another address
		if err := c.checkCluster(); err != nil {
			return err
		}
		if behind, _ := c.compareReplica(c.conn.cursor); !behind && c.conn.cursor.writer == c.mirror.cfg.Node {
			err = c.copy(ctx)
		} else {
			err = c.standBy(ctx)
		}
		if err != nil && !errors.Is(err, errMoved) {
			return err
		}
	}
}

// database returns the target's database for one of the cluster, and false if it is not copied or
// the target lacks it.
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
		return fmt.Errorf("%w: cluster %s copies to it, as the key %s in database %d says: choose another prefix, or delete that key", errRefused,
			at.cluster, c.cursorKey(), c.conn.home)
	}
	return nil
}

// standBy waits until the cursor names this node as the writer, or this node can take over. It
// returns nil when the caller has to look at the cursor again.
func (c *copier) standBy(ctx context.Context) error {
	c.changes.KeepOldValues(false)
	conn := c.conn
	first, last, since := conn.cursor.version, conn.cursor, time.Now()
	defer c.update(func(n *condition) { n.unattended = time.Time{} })
	for {
		behind, ahead := c.compareReplica(conn.cursor)
		c.noteSuccess(Standby)
		// A writer that updates the cursor is alive. But its replica may be cut off from the group.
		// So if this node's replica is ahead, the timeout starts again only when the writer's
		// replica has advanced, too.
		if conn.cursor.beat != last.beat && (conn.cursor.seen != last.seen || !ahead) {
			last, since = conn.cursor, time.Now()
		}
		c.update(func(n *condition) {
			n.unattended = time.Time{}
			if behind {
				n.unattended = since
			}
		})
		// If the cursor names no writer, this node may take over at once. If somebody has deleted
		// the cursor, only the last writer may do so. The other nodes wait for the timeout: they may
		// have missed the cursor's last updates, so their replicas may be older than the target.
		free := conn.cursor.writer == "" && (conn.cursor.exists() || c.known.writer == "" || c.known.writer == c.mirror.cfg.Node)
		switch {
		case behind:
		case conn.cursor.writer == c.mirror.cfg.Node:
			return nil
		case free, time.Since(since) >= c.takeoverTimeout:
			return c.takeOver(ctx)
		case conn.cursor.version > first:
			c.takeoverTimeout = takeoverTimeout // the writer makes progress
		}
		if err := c.wait(ctx, beatEvery, nil); err != nil {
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

// takeOver makes this node the writer.
func (c *copier) takeOver(ctx context.Context) error {
	conn, last := c.conn, c.conn.cursor
	// A writer that seems dead may have moved to a new master after a fail-over.
	if last.writer != "" && len(c.mirror.cfg.Target.Addresses) > 1 {
		now, err := c.mirror.target().dial(ctx, c.cursorKey())
		if err != nil {
			return err
		}
		if now.addr != conn.addr {
			c.conn, c.incomplete = now, false
			conn.close()
			return nil
		}
		now.close()
	}
	next := last
	next.cluster, next.writer = c.mirror.cfg.Cluster, c.mirror.cfg.Node
	next.beat++
	if !last.exists() {
		if err := c.checkKeys(ctx); err != nil {
			return err
		}
	}
	err := conn.commit(ctx, nil, next, 0)
	if errors.Is(err, errFull) {
		err = conn.deleteByScript(ctx, conn.home, nil, next)
	}
	if err == nil {
		c.log.Info("this node is now the writer of the mirror", "target", conn.addr, "previous_writer", last.writer)
	}
	return err
}

// resign removes this node from the cursor if it is the writer and is shutting down, so that
// another node can take over at once. If this node is not shutting down, the cursor stays as it is:
// run tries again.
func (c *copier) resign(ctx context.Context) {
	if conn := c.conn; ctx.Err() != nil && conn.cursor.writer == c.mirror.cfg.Node {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), resignTimeout)
		defer cancel()
		next := conn.cursor
		next.writer = ""
		next.beat++
		_ = conn.commit(ctx, nil, next, 0)
	}
}

// resignTimeout is how long a node that shuts down waits for the target.
const resignTimeout = 300 * time.Millisecond

// copy copies until an error: errMoved when another node has taken over. It returns nil when the node
// has learnt of another life of the group.
func (c *copier) copy(ctx context.Context) error {
	c.resume()
	// Do not set n.state here: noteSuccess does so when a step has succeeded.
	c.update(func(n *condition) { n.role, n.target, n.writer = Writer, c.conn.addr, c.conn.cursor.writer })
	began, first := time.Now(), c.conn.cursor.version
	for c.life == c.replicaLife() {
		if err := c.followOwnership(ctx); err != nil {
			return err
		}
		if c.resync.Swap(false) {
			c.mayReplace = true
			c.startResync()
		}
		more, err := c.step(ctx)
		if err != nil {
			if at := c.conn.cursor; errors.Is(err, errMoved) && at.exists() && at.writer != c.mirror.cfg.Node && c.written.version <= first {
				// Two nodes that keep taking over from each other would get nothing done.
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
		if c.changes.Len() > 0 {
			err = c.wait(ctx, gather, nil)
		} else if err = c.wait(ctx, beatEvery, c.changes.Wait()); err == nil && c.changes.Len() > 0 {
			err = c.wait(ctx, gather, nil)
		}
		if err != nil {
			return err
		}
	}
	return nil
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

func (c *copier) wake() {
	select {
	case c.woken <- struct{}{}:
	default:
	}
}

// checkKeys returns an error if the target has keys that the mirror does not seem to have written.
// It is called when the target has no cursor for this group, and looks at the keys of all groups.
// If the target has a cursor for another group of this cluster, the mirror has written the keys.
func (c *copier) checkKeys(ctx context.Context) error {
	if c.mayReplace || c.mirror.ours.Load() || c.resync.Load() {
		return nil
	}
	for db := range fsm.Databases {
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
				return fmt.Errorf("%w: database %d has keys that this mirror has not written, such as %q: give the mirror a prefix of its own, empty the Redis, "+
					"or run \"phononctl mirror resync\", which deletes or replaces them", errRefused, to, keys[0])
			}
			from = next
		}
	}
	return nil
}
