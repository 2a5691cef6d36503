package mirrortoredis

import (
	"context"
	"slices"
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
	swapped    bool   // the target has swapped databases, and the resync has not finished: see [copier.checkSwapped]
	server     server // the sweeps that the server's counters call for are added up to this reading
	settled    uint64 // no key up to this version has been sent since that reading; 0 if unknown
}

// sweep reconciles one target database with the cluster when the change list is insufficient. The writer runs
// one page of it after each batch of changes.
type sweep struct {
	db           int
	from         position // the progress recorded in the target stays at this position until the sweep is done
	newerThan    uint64   // only keys with a newer version are sent; 0 for all
	onlyExpiring bool     // send only keys with a TTL, which the target may have expired early because of a clock shift
	missing      bool     // also send any other key that the target lacks
	readFrom     uint64   // the scan position in the cluster's keys
	read         int      // keys scanned so far, whether sent or not
	began        time.Time
	extras       extras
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
	c.audit.due = time.Time{}
	if at == c.progress.written && at.selection == c.conn.selection && generation == c.progress.generation {
		// No other node has written, and the settings are unchanged.
		for _, s := range c.progress.sweeps {
			s.extras.restart()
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
	c.progress.server = parseServer(at.server)
	c.progress.settled = 0
	c.progress.swapped = at.swapped != ""
	c.incomplete = false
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
		if at.state != "" { // the last writer may have known of missing keys
			c.findMissing()
		}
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
				c.addSweep(sweep{db: db, from: c.progress.reached, extras: findExtras()})
			} else {
				c.addSweep(sweep{
					db:        db,
					from:      c.progress.reached,
					newerThan: since,
					extras:    extras{scanning: m.DeletedSince(db, since)},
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
	c.audit.evictedAt = time.Time{}
	c.progress.reached = position{version: c.changes.Since()}
	for db := range command.Databases {
		c.addSweep(sweep{db: db, extras: findExtras()})
	}
}

// addSweep schedules a database scan, or merges it into a pending one of the same database. It does not merge
// into one that has already sent keys or started its SCAN, which would not revisit the keys it has passed.
func (c *copier) addSweep(s sweep) {
	if _, ok := c.mirror.cfg.Target.database(s.db); !ok {
		return
	}
	c.changes.KeepOldValues(false)
	c.progress.settled = 0
	for _, o := range c.progress.sweeps {
		if o.db == s.db && o.readFrom == 0 && o.extras.from == "0" {
			o.newerThan = min(o.newerThan, s.newerThan)
			o.onlyExpiring = o.onlyExpiring && s.onlyExpiring
			o.missing = o.missing || s.missing
			o.extras.scanning = o.extras.scanning || s.extras.scanning
			return
		}
	}
	s.extras.from = "0"
	s.began = time.Now()
	c.progress.sweeps = append(c.progress.sweeps, &s)
}

// sweep runs one page of the pending sweeps. Deletions come first, because they may free memory for other keys.
func (c *copier) sweep(ctx context.Context) error {
	for _, s := range c.progress.sweeps {
		if s.extras.pending() {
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
		c.progress.swapped = false
		c.changes.KeepOldValues(true)
		c.published.update(func(n *storedStatus) { n.resyncs++ })
	}
	return nil
}

// sendPage sends a page of the cluster's keys and returns the next scan position, or 0 at the end.
func (c *copier) sendPage(ctx context.Context, s *sweep) (next uint64, err error) {
	var list, others []item
	err = c.viewComplete(func(m fsm.State) {
		next = m.Images(s.db, s.readFrom, pageSize, func(key string, i changefeed.Image) {
			s.read++
			switch {
			case s.sends(i) && c.isCopied(m, s.db, key, i):
				list = append(list, item{key: key, image: i})
			case s.missing && c.isCopied(m, s.db, key, i):
				others = append(others, item{key: key, image: i})
			}
		})
	})
	if err == nil {
		others, err = c.selectMissing(ctx, s.db, others)
	}
	if err != nil {
		return 0, err
	}

	d := newBatch()
	for _, f := range slices.Concat(list, others) {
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

// selectMissing returns those of a database's keys that the target lacks.
func (c *copier) selectMissing(ctx context.Context, db int, list []item) (lacking []item, err error) {
	to, ok := c.database(db)
	if !ok || len(list) == 0 {
		return list, nil
	}
	keys := make([]string, len(list))
	for i, it := range list {
		keys[i] = it.key
	}
	missing, err := c.conn.missing(ctx, to, c.mirror.cfg.Target.Prefix, keys)
	for i := range missing {
		if missing[i] {
			lacking = append(lacking, list[i])
		}
	}
	return lacking, err
}
