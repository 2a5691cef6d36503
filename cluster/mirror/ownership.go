package mirror

import (
	"context"
	"fmt"
	"hash/fnv"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/fsm"
	"phonond/redisproto/upstream"
)

// The copiers of all groups write to one target, each by what its own replica knows. A replica that lags, or whose life is
// outdated, may write a key that belongs to another group by then, and that group has no change that would correct it.
//
// So each cursor publishes the life and the ownership under which its writer works, and a writer resyncs whenever any of
// them has changed since its last resync began. A wrong write always precedes a change of the cursor that made it, and
// therefore a resync by the key's owner. All of this state is in the target, so no partition or restart can lose it.

// stallTimeout is how long a move must stand still before its progress is published. Each publication costs a resync.
const stallTimeout = 5 * time.Second

// ownership is what a writer knows about which group has which keys.
type ownership struct {
	published string    // [fsm.Machine.Ownership] for the cursor
	latest    string    // the same as the replica has it
	since     time.Time // when latest has changed

	others string    // see [copier.readOthers]
	readAt time.Time // when others was read

	basis string // see [basisOf]; as it was when the last resync began
}

// followOwnership starts a resync if keys may have changed groups since the last one began.
func (c *copier) followOwnership(ctx context.Context) error {
	o := &c.ownership
	var now string
	c.source.View(func(m *fsm.Machine) { now = m.Ownership() })
	if now != o.latest {
		o.latest, o.since = now, time.Now()
	}
	if !c.mirror.cfg.Layout.Moving() || time.Since(o.since) >= stallTimeout {
		o.published = now
	}
	if time.Since(o.readAt) >= beatEvery {
		others, err := c.readOthers(ctx, c.conn)
		if err != nil {
			return err
		}
		o.others, o.readAt = others, time.Now()
	}
	if basis := basisOf(o.published, o.others); basis != o.basis {
		o.basis = basis
		c.startResync()
	}
	return nil
}

// readOthers returns what the cursors of the other groups publish. It is "" in a cluster without moves and recoveries.
func (c *copier) readOthers(ctx context.Context, conn *connection) (text string, err error) {
	cursors, err := c.readCursors(ctx, conn)
	for _, group := range slices.Sorted(maps.Keys(cursors)) {
		if at := cursors[group]; group != c.group && at.changed != "" {
			text += fmt.Sprintln(group, at.life, at.ownership, at.changed)
		}
	}
	return text, err
}

// readCursors returns the cursors of this cluster by group.
func (c *copier) readCursors(ctx context.Context, conn *connection) (map[string]cursor, error) {
	groups := c.mirror.cfg.Layout.Groups()
	p := conn.redis.Pipeline()
	for _, group := range groups {
		p.Do(ctx, readCursor(c.mirror.cursorKey(group))...)
	}
	replies, err := p.Exec(ctx)
	if err != nil && !upstream.IsReply(err) {
		return nil, err
	}
	cursors := map[string]cursor{}
	for i, reply := range replies {
		if err := reply.Err(); err != nil && !redis.HasErrorPrefix(err, "WRONGTYPE") {
			return nil, classify(err)
		}
		// A key that is no cursor stops the copy of its own group, which reports it.
		if at, err := parseCursor(reply.(*redis.Cmd).Val()); err == nil && at.cluster == c.mirror.cfg.Cluster {
			cursors[groups[i]] = at
		}
	}
	return cursors, nil
}

// basisOf returns a checksum of a group's own ownership and of what the other groups publish, "" if both are empty.
func basisOf(own, others string) string {
	if own == "" && others == "" {
		return ""
	}
	h := fnv.New64a()
	fmt.Fprintln(h, own, others)
	return strconv.FormatUint(h.Sum64(), 36)
}

// concerns reports whether a listed change is this group's to copy. A key that a move brings is copied when it is stored, which
// is before the group serves it.
func concerns(m *fsm.Machine, ch *fsm.Change) bool {
	if ch.All || m.Serves([]byte(ch.Key)) {
		return true
	}
	_, exists := m.Image(ch.DB, ch.Key)
	return exists && m.Receives([]byte(ch.Key))
}

// isExtra reports whether a key of the target belongs to this group and has to be deleted. The replica decides whose key it is,
// because the node's routing table may be older or newer. Only a group that has seen no move does not know.
func (c *copier) isExtra(m *fsm.Machine, db int, key string) bool {
	if _, toCopy := payload(m, db, key); toCopy {
		return false
	}
	if m.Migration().Number == 0 {
		return c.mirror.cfg.Layout.Owner([]byte(key)) == c.group
	}
	return m.Serves([]byte(key))
}

// isCopied reports whether the target must have a key that this group stores.
func (c *copier) isCopied(m *fsm.Machine, db int, key string, i fsm.Image) bool {
	return c.mirror.Wanted(db, key) && copiesValue(key, i) && m.Serves([]byte(key))
}
