package client

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/client/internal/wire"
)

// Up to 0.2.1: nodes lack REF.MERGE, and users created for them may not run it. This file emulates it.

// legacySendAttempts is [Process.sendAttempts] for emulated attempts.
func (p *Process) legacySendAttempts(ctx context.Context, batch []attempt) {
	sent := p.c.now()
	results := make([]result, len(batch))
	forEach(len(batch), concurrency, func(i int) { results[i] = p.c.emulateMerge(ctx, batch[i]) })
	for i, r := range results {
		p.recordResult(batch[i], r, sent)
	}
}

// supportsMerge reports whether the cluster supports REF.MERGE. It probes on each call until it does, and never
// reverts, so no update has both an emulated and a real attempt of unknown outcome.
func (c *Client) supportsMerge(ctx context.Context, resource string) (bool, error) {
	if c.legacy.hasMerge.Load() {
		return true, nil
	}
	// A harmless probe: a random owner has no reference.
	_, err := c.doCancelable(ctx, "REF.MERGE", resource, randomID(), "", "")
	switch {
	case wire.LegacyLacksCommand(err), redis.HasErrorPrefix(err, "NOPERM"):
		return false, nil
	case isUnavailable(err):
		return false, withOutcome(ErrNotApplied, err)
	case err != nil && !redis.HasErrorPrefix(err, "WRONGTYPE"):
		return false, err
	}
	c.legacy.hasMerge.Store(true)
	return true, nil
}

// emulatedReceiptTTL is the TTL of the key that marks an emulated REF.MERGE as applied.
const emulatedReceiptTTL = 10 * time.Minute

// receiptKey returns the key that marks an emulated REF.MERGE as applied. Its hash tag places it in the
// resource's group; if no tag can do that, the result is "".
func (r *Reference) receiptKey() string {
	_, rest, _ := strings.Cut(r.resource, "{")
	switch {
	case strings.Index(rest, "}") > 0: // the resource has a hash tag, which the key inherits
		return "phonon_" + r.resource + ".receipt." + r.owner
	case strings.Contains(r.resource, "}"): // the brace would end a tag too early
		return ""
	}
	return "phonon_{" + r.resource + "}.receipt." + r.owner
}

// emulateMerge emulates REF.MERGE with a transaction and returns the same replies. It WATCHes the hash of
// reference holders, so even a delayed transaction applies only while the reference exists.
//
// If no key can mark the merge as applied (see receiptKey), a lost reply ends as an unknown outcome.
func (c *Client) emulateMerge(ctx context.Context, a attempt) result {
	e := &emulatedMerge{
		resource:   a.ref.resource,
		owner:      a.ref.owner,
		holdersKey: "phonon_" + a.ref.resource + ".nodelist",
		receiptKey: a.ref.receiptKey(),
		expected:   digest(a.stored),
		payload:    a.payload,
		complete:   a.complete,
	}
	value, err := runCancelable(ctx, func() (any, error) {
		err := c.redis.Watch(ctx, func(tx *redis.Tx) error { return e.run(ctx, tx) }, e.resource, e.holdersKey)
		if err == nil || errors.Is(err, redis.Nil) || errors.Is(err, redis.TxFailedErr) {
			return e.reply, nil
		}
		err = Classify(err)
		if !e.committing && isUnavailable(err) {
			return nil, withOutcome(ErrNotApplied, err)
		}
		return nil, err
	})
	return result{value: value, err: err}
}

// emulatedMerge is the transaction of one attempt. It may outlive its context, so it must not refer to the merge.
type emulatedMerge struct {
	resource   string
	owner      string
	holdersKey string
	receiptKey string
	expected   string // the digest of the stored record
	payload    []byte
	complete   bool

	reply      any  // what REF.MERGE would reply
	committing bool // the transaction may have been sent
}

// run reads the watched keys, and commits if the reference exists and the record is the expected one.
//
// It is the callback of Watch, which can return only an error, so it leaves its result in e.reply.
func (e *emulatedMerge) run(ctx context.Context, tx *redis.Tx) error {
	// Read the receipt last, in case a delayed transaction has just removed the reference.
	pipe := tx.Pipeline()
	held := pipe.HExists(ctx, e.holdersKey, e.owner)
	stored := pipe.Do(ctx, "GET", e.resource)
	receipt := pipe.Get(ctx, e.receiptKey)
	pipe.Exec(ctx)

	errs := []error{held.Err(), stored.Err()}
	var receiptTTL time.Duration // 0 if there can be no receipt
	if e.receiptKey != "" && !redis.HasErrorPrefix(receipt.Err(), "NOPERM") {
		errs = append(errs, receipt.Err())
		receiptTTL = emulatedReceiptTTL
	}
	for _, err := range errs {
		if err != nil && !errors.Is(err, redis.Nil) {
			return err
		}
	}

	e.reply = []any{"changed", stored.Val(), ""} // also if WATCH aborts the transaction
	switch {
	case receiptTTL > 0 && receipt.Err() == nil: // an earlier attempt was applied
		again := tx.Pipeline()
		released := again.Do(ctx, e.releaseCommand()...)
		_, err := again.Exec(ctx)
		e.reply = mergedReply(released.Val())
		return err
	case !held.Val():
		e.reply = []any{"noref", receiptTTL.Milliseconds()}
		return nil
	case digest(payloadOf(stored.Val())) != e.expected:
		return nil
	}
	return e.commit(ctx, tx, receiptTTL)
}

// commit writes the record and the receipt, and releases the reference, atomically.
func (e *emulatedMerge) commit(ctx context.Context, tx *redis.Tx, receiptTTL time.Duration) error {
	e.committing = true
	pipe := tx.TxPipeline()
	pipe.Set(ctx, e.resource, e.payload, 0)
	if receiptTTL > 0 {
		// NX and PX keep the mirror from copying the receipt to Redis.
		pipe.Do(ctx, "SET", e.receiptKey, 1, "NX", "PX", receiptTTL.Milliseconds())
	}
	pipe.Do(ctx, "REF.TOUCH", e.resource, e.owner, "MODIFIED")
	released := pipe.Do(ctx, e.releaseCommand()...)
	if _, err := pipe.Exec(ctx); err != nil {
		return err
	}
	e.reply = mergedReply(released.Val())
	return nil
}

func (e *emulatedMerge) releaseCommand() []any {
	args := []any{"REF.RELEASE", e.resource, e.owner}
	if e.complete {
		args = append(args, "COMPLETE")
	}
	return args
}

// mergedReply converts the reply to REF.RELEASE into that of a successful REF.MERGE.
func mergedReply(released any) any {
	list, ok := released.([]any)
	// A repeated REF.RELEASE gets its original reply only if it released the last reference, and nil otherwise. For
	// nil, substitute a reply which says that no generation has ended: see parseRelease.
	if !ok {
		list = []any{int64(0), int64(0), int64(0), int64(0), nil, nil}
	}
	return append([]any{"merged"}, list...)
}

// legacyDeleteReceipts deletes the "applied" marker keys of finished emulated merges. Any that remain expire.
func (c *Client) legacyDeleteReceipts(ctx context.Context, merges []*merge) {
	var commands [][]any
	for _, m := range merges {
		if m.receipt.legacy == dialectEmulated && m.ref.receiptKey() != "" {
			commands = append(commands, []any{"DEL", m.ref.receiptKey()})
		}
	}
	c.pipeline(ctx, commands)
}
