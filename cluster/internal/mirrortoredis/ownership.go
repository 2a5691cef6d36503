package mirrortoredis

import (
	"context"
	"fmt"
	"hash/fnv"
	"maps"
	"slices"
	"strconv"
	"time"

	"phonond/fsm"
	"phonond/fsm/changefeed"
)

// The copiers of all groups write to one target, each based on its own replica. A replica that lags, or that
// predates a disaster recovery, may write a key that another group owns by then, and the new owner has no
// change that would correct it.
//
// So each group's cursor (its progress hash in the target) publishes the recovery generation and key ownership
// that its writer sees. A writer resyncs whenever these have changed in any cursor since its last resync
// started. The faulty writer's cursor always changes after the wrong write, so the key's owner then resyncs.
// All of this state lives in the target, so it survives partitions and restarts.

// stallTimeout is how long a key migration must stall before the writer publishes in the target which keys have
// moved so far. Each publication costs a full resync.
const stallTimeout = 5 * time.Second

// ownership is a writer's view of which group owns which keys.
type ownership struct {
	published string    // [fsm.Placement.Ownership] as written to the cursor
	latest    string    // the replica's current [fsm.Placement.Ownership]
	since     time.Time // when latest last changed

	others string    // the key ownership published by the other groups' writers: see [copier.readOthers]
	readAt time.Time // when the other groups' cursors were last read

	basis string // checksum of all groups' key ownership ([basisOf]) when the last resync started
}

// followOwnership starts a resync if keys may have changed groups since the last resync started.
func (c *copier) followOwnership(ctx context.Context) error {
	o := &c.progress.ownership
	var now string
	c.source.View(func(m fsm.State) { now = m.Ownership() })
	if now != o.latest {
		o.latest = now
		o.since = time.Now()
	}
	// A migration changes the ownership with every chunk of slots, and each published change makes all groups resync.
	// So publish it only once the migration has ended or stalled.
	if !c.mirror.cfg.Layout.Moving() || time.Since(o.since) >= stallTimeout {
		o.published = now
	}

	if time.Since(o.readAt) >= heartbeatInterval {
		others, err := c.readOthers(ctx, c.conn)
		if err != nil {
			return err
		}
		o.others = others
		o.readAt = time.Now()
	}

	if basis := basisOf(o.published, o.others); basis != o.basis {
		o.basis = basis
		c.startResync()
	}
	return nil
}

// readOthers returns the key ownership and last recovery that the other groups' writers have published in the
// target. It is "" if the cluster has had no migration or recovery.
func (c *copier) readOthers(ctx context.Context, conn *connection) (text string, err error) {
	cursors, err := c.readCursors(ctx, conn)
	for _, group := range slices.Sorted(maps.Keys(cursors)) {
		if at := cursors[group]; group != c.group && at.changed != "" {
			text += fmt.Sprintln(group, at.generation, at.ownership, at.changed)
		}
	}
	return text, err
}

// readCursors returns the cursors of this cluster by group.
func (c *copier) readCursors(ctx context.Context, conn *connection) (map[string]cursor, error) {
	cursors, err := c.cursorsOf(ctx, conn, c.mirror.cfg.Layout.Groups())
	maps.DeleteFunc(cursors, func(_ string, at cursor) bool { return at.cluster != c.mirror.cfg.Cluster })
	return cursors, err
}

// cursorsOf returns the cursors of the given groups, whichever cluster wrote them. A missing cursor is zero.
func (c *copier) cursorsOf(ctx context.Context, conn *connection, groups []string) (map[string]cursor, error) {
	var keys []string
	for _, group := range groups {
		keys = append(keys, c.mirror.cursorKey(group))
	}
	list, err := conn.cursors(ctx, conn.cursorDB, keys)
	cursors := map[string]cursor{}
	for i, at := range list {
		cursors[groups[i]] = at
	}
	return cursors, err
}

// basisOf returns a checksum of the key ownership that this group and the others publish, "" if both are empty.
func basisOf(own, others string) string {
	if own == "" && others == "" {
		return ""
	}
	h := fnv.New64a()
	fmt.Fprintln(h, own, others)
	return strconv.FormatUint(h.Sum64(), 36)
}

// minFragment is a lower bound on the first fragment of a value that migrates in several log entries.
const minFragment = fsm.BackupBlock / 8

// ownsChange reports whether this group is responsible for copying a change. That holds for the keys that it serves,
// and for those that are migrating to it, which are copied as soon as they are stored. But a large value migrates in
// several log entries, so what is stored may be only a part of it. Such a key is left to the resync after the
// migration.
func (c *copier) ownsChange(m fsm.State, ch *changefeed.Change) bool {
	if ch.All || m.Serves([]byte(ch.Key)) {
		return true
	}
	i, exists := m.Image(ch.DB, ch.Key)
	if exists && i.Bytes() >= minFragment {
		c.changes.KeepOldValues(false) // the target may lack this value, so no delta can be based on it
		return false
	}
	return exists && m.Receives([]byte(ch.Key))
}

// isExtra reports whether a target key belongs to this group and must be deleted. The replica decides
// ownership, because the node's routing table may be older or newer. The table is used only if the cluster has
// never had a migration: it may assign keys to this group that have not reached the replica yet.
func (c *copier) isExtra(m fsm.State, db int, key string) bool {
	if _, toCopy := payload(m, db, key); toCopy {
		return false
	}
	if m.Migration().Number == 0 {
		return c.mirror.cfg.Layout.Owner([]byte(key)) == c.group && !c.mirror.cfg.Layout.Migrated()
	}
	return m.Serves([]byte(key))
}

// isCopied reports whether a key stored by this group belongs in the target.
func (c *copier) isCopied(m fsm.State, db int, key string, i changefeed.Summary) bool {
	return c.mirror.Wanted(db, key) && copiesValue(key, i) && m.Serves([]byte(key))
}
