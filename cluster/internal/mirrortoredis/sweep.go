package mirrortoredis

import (
	"context"
	"slices"
	"strings"
	"time"

	"phonond/fsm"
	"phonond/fsm/changefeed"
	"phonond/redisproto/command"
)

// progress describes the target's contents. It is valid only while no other node has written to the target, that is,
// while its cursor equals written: see resume.
type progress struct {
	written    cursor   // the last cursor that this node wrote
	generation string   // identifies the group's last disaster recovery, to which the fields below refer
	epoch      uint64   // the group's epoch, which a recovery or restore raises
	reached    position // all changes up to here are copied, except those that a pending database scan will find
	sweeps     []*sweep // pending scans of whole databases, for changes that the change list lacks
	offset     int64    // Unix time minus cluster clock, in ms, as used for the expiry times in the target
	ownership  ownership
}

// sweep reconciles one target database with the cluster when the change list is insufficient. The writer runs
// one page of it after each batch of changes.
type sweep struct {
	db           int
	from         position // the progress recorded in the target stays at this position until the sweep is done
	newerThan    uint64   // only keys with a newer version are sent; 0 for all
	onlyExpiring bool     // send only keys with a TTL, which the target may have expired early because of a clock shift
	readFrom     uint64   // the scan position in the cluster's keys
	read         int      // keys scanned so far, whether sent or not
	began        time.Time
	// findExtra is true while the target may hold keys that it should not. scanFrom is the SCAN cursor of the
	// search for them.
	findExtra bool
	scanFrom  string
}

// sends reports whether the sweep is looking for a key with this version and expiry.
func (s *sweep) sends(i changefeed.Image) bool {
	return i.Version() > s.newerThan && (!s.onlyExpiring || i.ExpireAt() != 0)
}

// resume determines which changes the target is missing. It is called whenever this node starts copying,
// including after an error, and after a recovery or restore of the group.
func (c *copier) resume() {
	at := c.conn.cursor
	generation := c.replicaGeneration()
	if at == c.progress.written && at.selection == c.conn.selection && generation == c.progress.generation {
		// No other node has written, and the settings are unchanged.
		for _, s := range c.progress.sweeps {
			s.scanFrom = "0" // the server may have restarted, invalidating its SCAN cursors
		}
		c.changes.KeepOldValues(len(c.progress.sweeps) == 0)
		return
	}

	// What this node remembers of the target is outdated, so start from the cursor. Its version can be trusted only if
	// it is from the replica's own history, no full resync was left unfinished (version 0), and the same keys are
	// selected.
	c.progress.written = at
	c.progress.sweeps = nil
	c.progress.generation = generation
	c.progress.ownership = ownership{published: at.ownership, latest: at.ownership, since: time.Now(), basis: at.basis}
	c.changes.KeepOldValues(true)
	c.source.View(func(m fsm.State) {
		c.progress.epoch = m.Epoch()
		c.progress.offset = at.offset
		sameHistory := sameGeneration(at.generation, generation) && at.epoch == c.progress.epoch
		if !sameHistory || at.version == 0 || at.selection != c.conn.selection {
			c.progress.offset = m.Offset()
			c.startResync()
			return
		}
		c.progress.reached = position{version: at.version, index: at.index}
		c.findGaps(m)
	})
}

// findGaps schedules database scans (sweeps) for changes missing from the change list. It also does so when the
// cluster clock has shifted against Unix time, which invalidates the expiry times in the target.
func (c *copier) findGaps(m fsm.State) {
	// The change list is complete only after version known. If the target is older, the keys that changed in between
	// can be found by their versions. That fails after a flush or SWAPDB, so all keys are sent then. Deleted keys can
	// be found only by scanning the target.
	if known := c.changes.Since(); known > c.progress.reached.version {
		since := c.progress.reached.version
		for db := range command.Databases {
			if m.ReplacedSince(db, since) {
				c.addSweep(sweep{db: db, from: c.progress.reached, findExtra: true})
			} else {
				c.addSweep(sweep{
					db:        db,
					from:      c.progress.reached,
					newerThan: since,
					findExtra: m.DeletedSince(db, since),
				})
			}
		}
		c.progress.reached = position{version: known, index: m.Index()}
	}

	if drift := m.Offset() - c.progress.offset; max(drift, -drift) > maxDrift {
		c.progress.offset = m.Offset()
		for db := range command.Databases {
			c.addSweep(sweep{db: db, from: c.progress.reached, onlyExpiring: true})
		}
	}
}

// maxDrift is how far the target's expiry times may drift before they are resent, in ms.
const maxDrift = 300

// startResync adds a full sweep of every database. It resets the cursor to version 0, so that the next writer
// starts over if this one does not finish.
func (c *copier) startResync() {
	c.progress.sweeps = nil
	c.progress.reached = position{version: c.changes.Since()}
	for db := range command.Databases {
		c.addSweep(sweep{db: db, findExtra: true})
	}
}

// addSweep schedules a database scan, or merges it into a pending one of the same database. It does not merge
// into one that has already sent keys or started its SCAN, which would not revisit the keys it has passed.
func (c *copier) addSweep(s sweep) {
	if _, ok := c.mirror.cfg.Target.database(s.db); !ok {
		return
	}
	c.changes.KeepOldValues(false)
	for _, o := range c.progress.sweeps {
		if o.db == s.db && o.readFrom == 0 && o.scanFrom == "0" {
			o.newerThan = min(o.newerThan, s.newerThan)
			o.onlyExpiring = o.onlyExpiring && s.onlyExpiring
			o.findExtra = o.findExtra || s.findExtra
			return
		}
	}
	s.scanFrom = "0"
	s.began = time.Now()
	c.progress.sweeps = append(c.progress.sweeps, &s)
}

// sweep runs one page of the pending sweeps. Deletions come first, because they may free memory for other keys.
func (c *copier) sweep(ctx context.Context) error {
	for _, s := range c.progress.sweeps {
		if s.findExtra {
			return c.deleteExtra(ctx, s)
		}
	}

	s := c.progress.sweeps[0]
	next, err := c.sendPage(ctx, s)
	if err != nil {
		return err
	}
	s.readFrom = next
	if next != 0 {
		return nil
	}

	c.progress.sweeps = c.progress.sweeps[1:]
	if len(c.progress.sweeps) == 0 {
		c.changes.KeepOldValues(true)
		c.published.update(func(n *storedStatus) { n.resyncs++ })
	}
	return nil
}

// sendPage sends a page of the cluster's keys and returns the next scan position, or 0 at the end.
func (c *copier) sendPage(ctx context.Context, s *sweep) (next uint64, err error) {
	var list []item
	err = c.viewComplete(func(m fsm.State) {
		next = m.Images(s.db, s.readFrom, pageSize, func(key string, i changefeed.Image) {
			s.read++
			if s.sends(i) && c.isCopied(m, s.db, key, i) {
				list = append(list, item{key: key, image: i})
			}
		})
	})
	if err != nil {
		return 0, err
	}

	d := newBatch()
	for _, f := range list {
		if err := c.put(ctx, d, s.db, f.key, f.image, nil); err != nil {
			return 0, err
		}
		if c.batchFull(d) {
			if err := c.commit(ctx, d); err != nil {
				return 0, err
			}
		}
	}
	if !d.empty() {
		err = c.commit(ctx, d)
	}
	return next, err
}

// deleteExtra scans one page of the target's keys, and deletes those that the cluster does not have or that
// must not be copied.
func (c *copier) deleteExtra(ctx context.Context, s *sweep) error {
	to, _ := c.database(s.db)
	keys, next, err := c.scan(ctx, c.conn, to, s.scanFrom)
	if err != nil {
		return err
	}

	d := newBatch()
	for len(keys) > 0 {
		n := min(pageSize, len(keys))
		err := c.viewComplete(func(m fsm.State) {
			for _, key := range keys[:n] {
				if c.isExtra(m, s.db, key) {
					d.remove(to, c.mirror.cfg.Target.Prefix+key)
				}
			}
		})
		if err != nil {
			return err
		}
		keys = keys[n:]
	}
	if !d.empty() {
		if err := c.commit(ctx, d); err != nil {
			return err
		}
	}

	s.scanFrom = next
	s.findExtra = next != "0"
	return nil
}

// scan returns one page of the target's keys that match the filter, without the prefix. from and next are SCAN
// cursors; next is "0" at the end.
func (c *copier) scan(
	ctx context.Context,
	conn *connection,
	db int,
	from string,
) (keys []string, next string, err error) {
	if slices.Contains(conn.missingDBs, db) {
		return nil, "0", nil
	}
	prefix := c.mirror.cfg.Target.Prefix
	found, next, err := conn.scan(ctx, db, from, prefix)
	for _, key := range found {
		key = strings.TrimPrefix(key, prefix)
		if c.mirror.filter.copies(key) {
			keys = append(keys, key)
		}
	}
	return keys, next, err
}
