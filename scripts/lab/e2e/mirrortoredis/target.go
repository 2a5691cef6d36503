package mirrortoredis

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"phonond/scripts/harness/proctest"
)

// target is the redis-server to which a region's nodes mirror the cluster's keys.
type target struct {
	region    string
	redis     *proctest.Redis
	addr      string      // the address at which the nodes reach the redis-server
	dir       string      // the redis-server's data directory
	databases map[int]int // maps the cluster's databases to those of the target; nil for the same numbers
	prefix    string
}

// foreignKeys are unrelated keys that the nodes must not touch. They are planted in mirrors that use a key
// prefix.
var foreignKeys = []string{"User.1", "stranger", "phonon_Update.of.others"}

// config returns the part of a node's configuration about the target.
func (t *target) config() string {
	text := fmt.Sprintf("  %s:\n    addresses: [%q]\n", t.region, t.addr)
	if t.prefix != "" {
		text += fmt.Sprintf("    prefix: %q\n", t.prefix)
	}
	if t.databases != nil {
		var pairs []string
		for db := range databases {
			if to, ok := t.databases[db]; ok {
				pairs = append(pairs, fmt.Sprintf("%d: %d", db, to))
			}
		}
		text += fmt.Sprintf("    databases: {%s}\n", strings.Join(pairs, ", "))
	}
	return text
}

// place returns where a key of the cluster must be in the target; ok is false if it must not be
// there.
func (t *target) place(p place) (place, bool) {
	db, ok := p.db, true
	if t.databases != nil {
		db, ok = t.databases[p.db]
	}
	return place{db: db, key: t.prefix + p.key}, ok && isPayload(p.key)
}

// cursorPrefix is the key prefix of the hashes in which nodes record their progress in a mirror.
const cursorPrefix = "phonond:mirror:"

// differences describes every difference between the keys found in the target and those expected from the
// cluster.
func (t *target) differences(cluster, found keyspace) []string {
	var list []string
	due := map[place]bool{}
	for p, v := range cluster {
		to, ok := t.place(p)
		if !ok {
			continue
		}
		due[to] = true
		copy, there := found[to]
		if text := v.difference(copy, there); text != "" {
			list = append(list, fmt.Sprintf("%s: %v %s", t.region, to, text))
		}
	}
	for p, v := range found {
		switch {
		case due[p], strings.HasPrefix(p.key, t.prefix+cursorPrefix):
		case t.prefix != "" && slices.Contains(foreignKeys, p.key):
		case !v.expires.IsZero() && time.Until(v.expires) < ttlSlack: // the key has just expired in the cluster
		default:
			list = append(list, fmt.Sprintf("%s: unexpected key %v of type %s, expires %s", t.region, p, v.kind, when(v.expires)))
		}
	}
	slices.Sort(list)
	return list
}

// writeForeignKeys writes the foreign keys, if the target has a prefix.
func (t *target) writeForeignKeys() error {
	if t.prefix == "" {
		return nil
	}
	c, err := proctest.Dial(t.redis.Addr)
	if err != nil {
		return err
	}
	defer c.Close()
	for _, key := range foreignKeys {
		if _, err := c.Must("SET", key, "a stranger's"); err != nil {
			return err
		}
	}
	return nil
}

// changedForeignKeys describes the foreign keys that were changed or deleted.
func (t *target) changedForeignKeys(found keyspace) (list []string) {
	for _, key := range foreignKeys {
		if v := found[place{db: 0, key: key}]; t.prefix != "" && !slices.Equal(v.elements, []string{"a stranger's"}) {
			list = append(list, fmt.Sprintf("%s: key %q was changed, although it does not belong to the mirror", t.region, key))
		}
	}
	return list
}

// start restarts the target with the data on its disk.
func (t *target) start(ctx context.Context) error {
	return within(ctx, startTimeout, func(ctx context.Context) error { return t.redis.Start(ctx) })
}
