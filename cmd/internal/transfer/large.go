package transfer

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/redisproto/errprefix"
)

// tempKey returns a temporary key under which to build a large value. Its hash tag puts it in the same slot as
// key. Each attempt gets a new name, because a chunk from a failed attempt may still arrive.
func tempKey(key string) string {
	tag := key
	if _, rest, ok := strings.Cut(key, "{"); ok {
		if inner, _, ok := strings.Cut(rest, "}"); ok && inner != "" {
			tag = inner
		}
	}
	return fmt.Sprintf("{%s}phononctl-%016x", tag, rand.Uint64())
}

// isTempKey matches the names that tempKey returns.
var isTempKey = regexp.MustCompile(`(?s)^\{.*\}phononctl-[0-9a-f]{16}$`)

// tempKeyTTL is the TTL of a temporary key. Each chunk refreshes it.
const tempKeyTTL = 30 * time.Second

// adders are the commands that add elements to values of each type.
var adders = map[string]string{"string": "append", "list": "rpush", "set": "sadd", "hash": "hmset", "zset": "zadd"}

var (
	errTooLong = errors.New("an element is too long")
	errBusy    = errors.New("the target has the key")
)

// copyLarge copies a value in chunks. The value appears under its key only once it is complete.
func (c *Copier) copyLarge(ctx context.Context, db int, it item, t *Tally) error {
	to := c.to.db(c.target(db))
	temp := tempKey(it.key)
	there, err := to.Exists(ctx, it.key).Result()
	switch {
	case errprefix.KeyTooLong.Matches(err):
		t.skip(reasonKeyLong, db, it.key)
		return nil
	case err != nil:
		return err
	case there > 0 && c.o.Existing != Replace:
		return c.resolveExisting(ctx, db, []item{it}, t)
	}

	size, err := c.build(ctx, db, it, temp)
	if err == nil && size > 0 {
		err = c.publish(ctx, db, it, temp)
	}
	if err != nil {
		to.Del(context.WithoutCancel(ctx), temp)
	}

	switch {
	case err == nil && size == 0:
		t.Gone++
	case err == nil:
		t.Copied++
		t.Bytes += size
	case errors.Is(err, errTooLong):
		t.skip(c.reasonElementLong(), db, it.key)
	case errors.Is(err, errBusy):
		return c.resolveExisting(ctx, db, []item{it}, t)
	case redis.HasErrorPrefix(err, "CROSSSLOT") || errprefix.KeyTooLong.Matches(err):
		// Fall back to one RESTORE: a temporary key would be too long, or in another slot.
		return c.copyWhole(ctx, db, []item{it}, t)
	default:
		return err
	}
	return nil
}

func (c *Copier) reasonElementLong() string {
	return fmt.Sprintf("an element is longer than the %d bytes that the target takes", c.to.maxArg)
}

// checkElementSize returns an error if an element is too long for the target.
func (c *Copier) checkElementSize(_ int64, elems []string) error {
	if slices.ContainsFunc(elems, func(e string) bool { return int64(len(e)) > c.to.maxArg }) {
		return errTooLong
	}
	return nil
}

// build assembles a value chunk by chunk under a temporary key. It returns the approximate size in bytes, which
// is 0 only if the source key no longer exists.
func (c *Copier) build(ctx context.Context, db int, it item, temp string) (size int64, err error) {
	err = c.readPacedChunks(ctx, db, it, c.to.maxArg, func(at int64, elems []string) error {
		if err := c.checkElementSize(at, elems); err != nil {
			return err
		}
		args := []any{adders[it.kind], temp}
		begun := size > 0
		for i, e := range elems {
			size += int64(len(e)) + 1 // add 1, because size must not stay 0 even if all elements are empty
			if it.kind == "zset" {
				e = elems[i^1] // ZADD expects the score before the member
			}
			args = append(args, e)
		}

		// One transaction, so that the key has an expiry time even if this process is killed.
		p := c.to.db(c.target(db)).TxPipeline()
		there := p.Exists(ctx, temp)
		p.Do(ctx, args...)
		p.PExpire(ctx, temp, tempKeyTTL)
		if err := transact(ctx, p); err != nil {
			return err
		}
		if begun && there.Val() == 0 {
			return errChanged // the temporary key has expired, for example because this process was suspended
		}
		return nil
	})
	return size, err
}

// transact executes a transaction. On EXECABORT it returns the error of the command that caused the abort.
func transact(ctx context.Context, p redis.Pipeliner) error {
	const refused = "EXECABORT"
	cmds, err := p.Exec(ctx)
	if redis.HasErrorPrefix(err, refused) {
		for _, cmd := range cmds {
			if why := cmd.Err(); why != nil && !redis.HasErrorPrefix(why, refused) {
				return why
			}
		}
	}
	return err
}

// publish sets the TTL of a completed temporary key and renames it to its final key.
func (c *Copier) publish(ctx context.Context, db int, it item, temp string) error {
	now, err := c.to.now(ctx)
	if err != nil {
		return err
	}
	at := time.Now()
	v, err := c.from.readTTL(ctx, db, it)
	if err != nil {
		return err
	}

	p := c.to.db(c.target(db)).TxPipeline()
	switch {
	case v.kind == "":
		return errChanged // the source key was deleted: the retry will count it as gone
	case v.ttl >= 0:
		p.Do(ctx, "pexpireat", temp, v.deadline(now.Add(time.Since(at))))
	default:
		p.Persist(ctx, temp)
	}

	var renamed *redis.BoolCmd
	if c.o.Existing == Replace {
		p.Rename(ctx, temp, it.key)
	} else {
		renamed = p.RenameNX(ctx, temp, it.key)
	}
	err = transact(ctx, p)
	c.noteUnanswered(ctx, err)
	switch {
	case redis.HasErrorPrefix(err, "no such key"):
		return errChanged // the temporary key has expired
	case err != nil:
		return err
	case renamed != nil && !renamed.Val():
		return errBusy
	}
	return nil
}
