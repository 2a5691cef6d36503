package mirrortoredis

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"time"

	"phonond/fsm/changefeed"
	"phonond/redisproto/externalredis"
)

// batch accumulates the commands of the next transaction.
type batch struct {
	commands  [][]any
	db        int // the database of the last command, -1 for none
	deletions []dbKey
	bytes     int // approximate size of the commands, in bytes
	copied    int // how many keys the commands copy
	// until is the deadline for executing the commands, in Unix ms, or 0 for none. Some commands send only a
	// delta against a key's old value; if that value expired in the target first, they would create a key that
	// holds only the delta.
	until int64
}

// dbKey identifies a key in a database of the target or the cluster.
type dbKey struct {
	db  int
	key string
}

func byDatabase(a, b dbKey) int { return a.db - b.db }

func newBatch() *batch { return &batch{db: -1} }

func (d *batch) empty() bool { return len(d.commands)+len(d.deletions) == 0 }

// do adds a command for a database.
func (d *batch) do(db int, args ...any) {
	if d.db != db {
		d.commands = append(d.commands, []any{"SELECT", db})
		d.db = db
	}
	d.commands = append(d.commands, args)
	for _, a := range args {
		d.bytes += 16
		if s, ok := a.(string); ok {
			d.bytes += len(s)
		}
	}
}

// remove adds a deletion. Deletions are executed before the commands.
func (d *batch) remove(db int, key string) {
	d.deletions = append(d.deletions, dbKey{db: db, key: key})
	d.bytes += 16 + len(key)
}

// maxDeletions is the maximum number of keys per DEL.
const maxDeletions = 512

// deletionChunks groups keys by database, and yields up to maxDeletions of one database at a time.
func deletionChunks(gone []dbKey) iter.Seq2[int, []any] {
	slices.SortStableFunc(gone, byDatabase)
	return func(yield func(db int, keys []any) bool) {
		for len(gone) > 0 {
			n := 0
			var keys []any
			for n < len(gone) && n < maxDeletions && gone[n].db == gone[0].db {
				keys = append(keys, gone[n].key)
				n++
			}
			if !yield(gone[0].db, keys) {
				return
			}
			gone = gone[n:]
		}
	}
}

// all returns all commands of the transaction, the deletions first.
func (d *batch) all() [][]any {
	del := newBatch()
	for db, keys := range deletionChunks(d.deletions) {
		del.do(db, append([]any{"DEL"}, keys...)...)
	}
	if len(d.commands) > 0 && len(del.commands) > 0 && d.commands[0][0] != "SELECT" {
		panic("mirror: batch does not start with SELECT")
	}
	return append(del.commands, d.commands...)
}

// put adds the commands that write a key's value to the target Redis. It sends only a delta if change is
// non-nil and the previous value is known, and the whole value otherwise.
func (c *copier) put(
	ctx context.Context,
	d *batch,
	db int,
	key string,
	i changefeed.Image,
	change *changefeed.Change,
) error {
	to, ok := c.database(db)
	if !ok {
		c.noteMissingDatabase(db)
		return nil
	}
	db = to
	key = c.mirror.cfg.Target.Prefix + key
	d.copied++

	if change != nil {
		if commands, ok := i.Patch(change, key); ok {
			d.do(db, "RENAME", key, key) // a no-op that fails if another client has deleted the key
			for _, args := range commands {
				d.do(db, args...)
			}
			if change.Old != nil && externalredis.IsHyperLogLog(stringOf(change.Old)) {
				// A reader's PFCOUNT may have cached a count in the header, which the delta would leave valid.
				text := stringOf(i)
				d.do(db, "SETRANGE", key, 0, text[:min(len(text), externalredis.HyperLogLogHeader)])
			}
			if until := i.PatchDeadline(change); until != 0 && (d.until == 0 || until < d.until) {
				d.until = until
			}
			if i.ExpireAt() == 0 {
				d.do(db, "PERSIST", key)
			}
			expire(d, db, key, i)
			return nil
		}
	}

	if i.Bytes() > int64(c.byteLimit) {
		return c.putLarge(ctx, d, db, key, i)
	}
	// Writing a string replaces the old value, but the commands that build a collection would add to it.
	if i.Type() != "string" {
		d.do(db, "DEL", key)
	}
	for args := range i.Build(key) {
		d.do(db, args...)
	}
	expire(d, db, key, i)
	return nil
}

// stringOf returns the value of a string, or "" for another type.
func stringOf(i changefeed.Image) string {
	if i.Type() == "string" {
		for text := range i.Elements() {
			return text
		}
	}
	return ""
}

// putLarge builds a value under a temporary key over several transactions and then renames it, so readers never
// see a partial value. The temporary key expires if the copy is abandoned.
func (c *copier) putLarge(ctx context.Context, d *batch, db int, key string, i changefeed.Image) error {
	part := c.cursorKey() + ":part"
	if !d.empty() {
		if err := c.commit(ctx, d); err != nil {
			return err
		}
	}

	send := func() error {
		d.do(db, "PEXPIRE", part, time.Hour.Milliseconds())
		return c.commit(ctx, d)
	}
	d.do(db, "DEL", part)
	for args := range i.Build(part) {
		d.do(db, args...)
		if c.batchFull(d) {
			if err := send(); err != nil {
				return err
			}
		}
	}
	if err := send(); err != nil {
		return err
	}

	// If the temporary key was evicted or deleted meanwhile, it holds only the elements added since.
	n, err := c.conn.length(ctx, db, part, i.Type())
	if err != nil {
		return err
	}
	if n != i.Len() {
		return fmt.Errorf("%w: keys such as %s in database %d disappear: set maxmemory-policy of that Redis to noeviction, and let no other client delete them",
			errRefused, part, db)
	}

	d.do(db, "RENAME", part, key)
	d.do(db, "PERSIST", key) // RENAME has carried over the temporary key's TTL
	expire(d, db, key, i)
	return nil
}

func expire(d *batch, db int, key string, i changefeed.Image) {
	if at := i.ExpireAt(); at != 0 {
		d.do(db, "PEXPIREAT", key, at)
	}
}
