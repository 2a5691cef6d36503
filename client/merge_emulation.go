package client

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
)

// This file emulates REF.MERGE for clusters that do not have it yet.

// supportsMerge reports whether the cluster supports REF.MERGE. It probes on each call until it does, and never
// reverts, so no update has both an emulated and a real attempt of unknown outcome.
func (c *Client) supportsMerge(ctx context.Context, resource string) (bool, error) {
	if c.hasMerge.Load() {
		return true, nil
	}
	_, err := c.doCancelable(ctx, "REF.MERGE", resource, randomID(), "", "") // a harmless probe: a random owner has no reference
	switch {
	case needsUpgrade(err), redis.HasErrorPrefix(err, "NOPERM"):
		return false, nil
	case isUnavailable(err):
		return false, withOutcome(ErrNotApplied, err)
	case err != nil && !redis.HasErrorPrefix(err, "WRONGTYPE"):
		return false, err
	}
	c.hasMerge.Store(true)
	return true, nil
}

// emulatedReceiptTTL is the TTL of the key that marks an emulated REF.MERGE as applied.
const emulatedReceiptTTL = 10 * time.Minute

// receiptKey returns the key that marks an emulated REF.MERGE as applied. Its hash tag places it in the
// resource's group; if no tag can do that, the result is "".
func (r *Reference) receiptKey() string {
	_, rest, _ := strings.Cut(r.resource, "{")
	switch {
	case strings.Index(rest, "}") > 0:
		return "phonon_" + r.resource + ".receipt." + r.owner
	case strings.Contains(r.resource, "}"):
		return ""
	}
	return "phonon_{" + r.resource + "}.receipt." + r.owner
}

// emulateMerge emulates REF.MERGE with a transaction and returns the same replies. It WATCHes the hash of
// reference holders, so even a delayed transaction applies only while the reference exists.
//
// If no key can mark the merge as applied (see receiptKey), a lost reply ends as an unknown outcome.
func (c *Client) emulateMerge(ctx context.Context, a attempt) result {
	// The call may outlive ctx, so it must not read a.merge.
	resource, owner, receipt, expected := a.ref.resource, a.ref.owner, a.ref.receiptKey(), digest(a.stored)
	nodelist := "phonon_" + resource + ".nodelist"
	release := []any{"REF.RELEASE", resource, owner}
	if a.complete {
		release = append(release, "COMPLETE")
	}
	merged := func(release any) any {
		list, ok := release.([]any)
		if !ok { // a repeated REF.RELEASE gets its original reply only if it released the last reference
			list = []any{int64(0), int64(0), int64(0), int64(0), nil, nil}
		}
		return append([]any{"merged"}, list...)
	}

	value, err := runCancelable(ctx, func() (reply any, _ error) {
		committing := false
		err := c.redis.Watch(ctx, func(tx *redis.Tx) error {
			pipe := tx.Pipeline()
			// Read the "applied" marker last, in case a delayed transaction has just removed the reference.
			held := pipe.HExists(ctx, nodelist, owner)
			stored := pipe.Do(ctx, "GET", resource)
			applied := pipe.Get(ctx, receipt)
			pipe.Exec(ctx)
			errs := []error{held.Err(), stored.Err()}
			window := time.Duration(0)
			if receipt != "" && !redis.HasErrorPrefix(applied.Err(), "NOPERM") {
				errs = append(errs, applied.Err())
				window = emulatedReceiptTTL
			}
			for _, err := range errs {
				if err != nil && !errors.Is(err, redis.Nil) {
					return err
				}
			}
			reply = []any{"changed", stored.Val(), ""}
			switch {
			case window > 0 && applied.Err() == nil:
				again := tx.Pipeline()
				answer := again.Do(ctx, release...)
				_, err := again.Exec(ctx)
				reply = merged(answer.Val())
				return err
			case !held.Val():
				reply = []any{"noref", window.Milliseconds()}
				return nil
			case digest(payloadOf(stored.Val())) != expected:
				return nil
			}
			committing = true
			pipe = tx.TxPipeline()
			pipe.Set(ctx, resource, a.payload, 0)
			if window > 0 {
				pipe.Do(ctx, "SET", receipt, 1, "NX", "PX", window.Milliseconds()) // NX and PX keep the mirror from copying this marker to Redis
			}
			pipe.Do(ctx, "REF.TOUCH", resource, owner, "MODIFIED")
			answer := pipe.Do(ctx, release...)
			_, err := pipe.Exec(ctx)
			if err == nil {
				reply = merged(answer.Val())
			}
			return err
		}, resource, nodelist)
		switch classified := Classify(err); {
		case err == nil, errors.Is(err, redis.Nil), errors.Is(err, redis.TxFailedErr):
			return reply, nil
		case !committing && isUnavailable(classified):
			return nil, withOutcome(ErrNotApplied, classified)
		default:
			return nil, classified
		}
	})
	return result{value: value, err: err}
}

// deleteReceipts deletes the "applied" marker keys of finished emulated merges. Any that remain expire.
func (c *Client) deleteReceipts(ctx context.Context, merges []*merge) {
	var commands [][]any
	for _, m := range merges {
		if m.hasReceiptKey && m.ref.receiptKey() != "" {
			commands = append(commands, []any{"DEL", m.ref.receiptKey()})
		}
	}
	c.pipeline(ctx, commands)
}
