package transfer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/client"
	"phonond/redisproto/errprefix"
	"phonond/redisproto/externalredis"
)

// reasonKeyLong is the reason in the report for keys that are too long.
const reasonKeyLong = "the key is longer than the target takes"

// copyPage copies the keys of a page.
func (c *Copier) copyPage(ctx context.Context, p page) (t Tally, err error) {
	items, err := c.selectKeys(ctx, p, &t)
	if err != nil {
		return t, err
	}
	err = c.eachBatch(ctx, p, items, func(batch []item) error {
		if err := c.noteMemberTTLs(ctx, p.from.DB, batch, &t); err != nil {
			return err
		}
		switch {
		case c.o.DryRun:
			return c.dryRun(ctx, p.from.DB, batch, &t)
		case batch[0].large:
			return c.copyLarge(ctx, p.from.DB, batch[0], &t)
		}
		return c.copyWhole(ctx, p.from.DB, batch, &t)
	})
	return t, err
}

// selectKeys returns the keys of a page to copy, and counts the others in t.
func (c *Copier) selectKeys(ctx context.Context, p page, t *Tally) ([]item, error) {
	t.Keys += int64(len(p.keys))
	keys := make([]item, 0, len(p.keys))
	var referenced map[string]bool
	if c.cluster != nil {
		var err error
		if referenced, err = c.cluster.referenced(ctx, p.from.DB, p.keys); err != nil {
			return nil, err
		}
	}

	for _, it := range p.keys {
		if k := it.key; !c.wanted(k) {
			t.Excluded++
		} else if _, held := slices.BinarySearch(c.held[p.from.DB], k); held || referenced[k] {
			c.noteSourceKey(p.from.DB, k)
			t.skip(reasonHeld, p.from.DB, k)
		} else {
			keys = append(keys, it)
		}
	}

	all, err := c.from.inspect(ctx, p.from.DB, keys)
	items := all[:0]
	for _, it := range all {
		if it.kind != "" {
			c.noteSourceKey(p.from.DB, it.key)
		}
		_, known := externalredis.Types[it.kind]
		switch {
		case it.kind == "":
			t.Gone++
		case !known:
			t.skip("the target has no values of type "+it.kind, p.from.DB, it.key)
		case it.kind == "string" && c.stringIsLong(ctx, p.from.DB, it):
			reason := fmt.Sprintf("the string is longer than the %d bytes that the target takes", c.to.maxString())
			t.skip(reason, p.from.DB, it.key)
		case it.kind == "stream" && it.entry != nil && it.entry.DumpLen() > c.to.maxArg:
			t.skip(c.reasonValueLong(), p.from.DB, it.key)
		default:
			it.large = it.size > min(largeBytes, c.to.maxArg/2) && it.kind != "stream"
			items = append(items, it)
		}
	}
	return items, err
}

// stringIsLong reports whether a string is known to be too long for the target.
func (c *Copier) stringIsLong(ctx context.Context, db int, it item) bool {
	if it.size <= c.to.maxString() {
		return false
	}
	n, err := c.from.length(ctx, db, it)
	return err == nil && n > c.to.maxString()
}

func (c *Copier) reasonValueLong() string {
	return fmt.Sprintf("the value is longer than the %d bytes that the target takes", c.to.maxArg)
}

// batches splits items into batches. The values of a batch are read together. A large item has its own batch.
func batches(items []item) (list [][]item) {
	size := int64(0)
	for i, it := range items {
		if i == 0 || it.large || items[i-1].large || size+it.size > batchBytes {
			list = append(list, items[i:i])
			size = 0
		}
		last := len(list) - 1
		// A batch is a subslice of items, so extending it by one adds this item.
		list[last] = list[last][:len(list[last])+1]
		size += it.size
	}
	return list
}

// copyWhole copies values with one RESTORE each.
func (c *Copier) copyWhole(ctx context.Context, db int, items []item, t *Tally) error {
	values, err := c.from.read(ctx, db, items)
	if err != nil {
		return err
	}
	// Keys expire by the target's clock. Below, now.Add(time.Since(at)) is its current time.
	now, err := c.to.now(ctx)
	if err != nil {
		return err
	}
	at := time.Now()

	p := c.to.db(c.target(db)).Pipeline()
	sent := make([]*redis.StatusCmd, len(items)) // nil for the items that get no RESTORE
	sizes := make([]int, len(items))
	var oversized []item
	for i, v := range values {
		left := remaining(v.ttl, v.at)
		if v.kind == "" || left <= 0 { // do not send 0: for RESTORE it means "never expires"
			t.Gone++
			continue
		}
		data := v.dump(c.to.phonond)
		sizes[i] = len(data)
		if int64(len(data)) > c.to.maxArg {
			if items[i].large || v.kind == "stream" {
				t.skip(c.reasonValueLong(), db, items[i].key)
			} else {
				oversized = append(oversized, items[i]) // the item's estimated size was too low: copy the value in chunks
			}
			continue
		}

		// The command is RESTORE key ttl payload [ABSTTL] [REPLACE]. An absolute deadline is preferred, because the
		// time in transit does not extend it.
		args := []any{"restore", items[i].key, 0, data}
		if v.ttl >= 0 {
			args[2] = left
			if c.to.version >= absoluteSince {
				args[2] = v.deadline(now.Add(time.Since(at)))
				args = append(args, "absttl")
			}
		}
		if c.o.Existing == Replace {
			args = append(args, "replace")
		}
		sent[i] = redis.NewStatusCmd(ctx, args...)
		p.Process(ctx, sent[i])
	}
	if err := send(ctx, p); err != nil {
		c.noteUnanswered(ctx, err)
		return err
	}

	var busy []item // the keys that the target already has
	// Without ABSTTL, the TTLs started only when the target received the values. If that took long, a second pipeline
	// corrects the deadlines.
	late := c.to.version < absoluteSince && time.Since(at).Milliseconds() > maxTTLLatency
	p = c.to.db(c.target(db)).Pipeline()
	for i, cmd := range sent {
		if cmd == nil {
			continue
		}
		switch err := cmd.Err(); {
		case err == nil:
			t.Copied++
			t.Bytes += int64(sizes[i])
			if late && values[i].ttl >= 0 {
				p.PExpireAt(ctx, items[i].key, time.UnixMilli(values[i].deadline(now.Add(time.Since(at)))))
			}
		case redis.HasErrorPrefix(err, "BUSYKEY"):
			busy = append(busy, items[i])
		case errprefix.KeyTooLong.Matches(err):
			t.skip(reasonKeyLong, db, items[i].key)
		case values[i].kind == "stream" && externalredis.IsReply(err) && strings.Contains(err.Error(), "Bad data format"):
			t.skip("the target cannot read this stream: it is invalid, or the target has an older version",
				db, items[i].key)
		default:
			return err
		}
	}
	if err := send(ctx, p); err != nil {
		return err
	}

	for _, it := range oversized {
		it.large = true
		if err := c.copyLarge(ctx, db, it, t); err != nil {
			return err
		}
	}
	return c.resolveExisting(ctx, db, busy, t)
}

// noteUnanswered records the error of a write if a node of the target has fallen silent. A node that is paused or cut
// off may apply the write after the copy has ended. One that has closed the connection will not.
func (c *Copier) noteUnanswered(ctx context.Context, err error) {
	closed := errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) ||
		errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
	unknown := errors.Is(client.Classify(err), client.ErrUnknownOutcome) && !errors.Is(err, ErrRestarted)
	if !unknown || closed || externalredis.IsReply(err) || ctx.Err() != nil {
		return
	}

	text := err.Error()
	if op, ok := errors.AsType[*net.OpError](err); ok { // omit the local port, which differs for each worker
		text = fmt.Sprintf("%v: %v", op.Addr, op.Err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if !slices.Contains(c.unanswered, text) {
		c.unanswered = append(c.unanswered, text)
	}
}

// absoluteSince is the first version of Redis that has RESTORE ... ABSTTL.
const absoluteSince = 50000 // 5.0.0

// resolveExisting handles keys that already exist in the target. An equal value needs no copy; often an earlier
// attempt wrote it. A different value is skipped, or fails the copy with ErrExists.
func (c *Copier) resolveExisting(ctx context.Context, db int, items []item, t *Tally) error {
	found, err := c.compare(ctx, db, items)
	if err != nil {
		return err
	}
	for i, it := range items {
		switch found[i] {
		case gone:
			t.Gone++
		case same, differentTTL:
			t.Equal++
		case missing:
			return errChanged // the key has since been deleted in the target: the retry will copy it
		case different:
			if c.o.Existing != Skip && !c.o.DryRun {
				return fmt.Errorf("%w: %s", ErrExists, name(db, it.key))
			}
			t.skip(ErrExists.Error(), db, it.key)
		}
	}
	return nil
}

// dryRun counts the keys that would be copied.
func (c *Copier) dryRun(ctx context.Context, db int, items []item, t *Tally) error {
	p := c.to.db(c.target(db)).Pipeline()
	there := make([]*redis.IntCmd, len(items))
	for i, it := range items {
		there[i] = p.Exists(ctx, it.key)
	}
	if err := send(ctx, p); err != nil {
		return err
	}

	var busy []item
	for i, it := range items {
		n, err := there[i].Result()
		if err == nil && it.large && it.size > c.to.maxArg {
			err = c.from.readChunks(ctx, db, it, c.to.maxArg, c.checkElementSize)
		}
		switch {
		case errprefix.KeyTooLong.Matches(err):
			t.skip(reasonKeyLong, db, it.key)
		case errors.Is(err, errTooLong):
			t.skip(c.reasonElementLong(), db, it.key)
		case err != nil:
			return err
		case n > 0 && c.o.Existing != Replace:
			busy = append(busy, it)
		default:
			t.Copied++
			t.Bytes += it.size
		}
	}
	return c.resolveExisting(ctx, db, busy, t)
}
