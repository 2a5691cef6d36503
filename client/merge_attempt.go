package client

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/client/internal/wire"
)

// attempt is one call of REF.MERGE, or of REF.RELEASE for an empty merge.
type attempt struct {
	*merge
	payload  []byte
	complete bool // the generation is due, and ends with this merge
	splits   bool // the payload is the update alone, and starts a record of its own
	risky    bool // the payload may be too large, which closes the connection, so it is sent in its own pipeline
}

// canJoin reports whether the attempt may be sent with a batch whose payloads have size bytes.
func (a attempt) canJoin(batch []attempt, size int) bool {
	if len(batch) == 0 {
		return true
	}
	if a.risky || batch[0].risky {
		return false
	}
	return size+len(a.payload) <= maxPipelineBytes
}

// encodeAttempt sets an attempt's payload. An update that cannot join the stored record starts a record of its own.
func (c *Client) encodeAttempt(ctx context.Context, a *attempt) (err error) {
	if a.empty {
		return nil
	}
	a.payload, a.splits, err = a.encode(a.stored, a.storedType)
	switch {
	case err != nil:
		return err
	case a.splits && a.mustJoin:
		return errCannotJoin
	}
	a.risky, err = c.checkSize(ctx, len(a.payload))
	tooLarge := errors.Is(err, ErrRecord) && a.stored != nil
	starving := err == nil && a.starves()
	switch {
	case !tooLarge && !starving:
		return err
	case a.mustJoin:
		return errCannotJoin
	}

	a.payload, _, err = a.encode(nil, "")
	if err != nil {
		return err
	}
	a.splits = true
	a.risky, err = c.checkSize(ctx, len(a.payload))
	return err
}

// longestMaxAge is the highest MAXAGE of REF.MERGE, in ms.
const longestMaxAge = 1 << 40

func (a attempt) command() []any {
	if a.empty {
		// The reply does not tell the record's type, so the executor claims the record later. The timer that the
		// checkpoints have set takes the place of COMPLETE.
		return []any{"REF.RELEASE", a.ref.resource, a.ref.owner, "DEFER"}
	}
	// The digest "*" matches any record. A split does not depend on the stored record, so it uses "*", and cannot lose
	// another race.
	expected := "*"
	if !a.splits {
		expected = digest(a.stored)
	}
	args := make([]any, 0, 13)
	args = append(args, "REF.MERGE", a.ref.resource, a.ref.owner, expected, a.payload, "TYPE", a.recordType)
	if a.complete {
		args = append(args, "COMPLETE")
	}
	args = append(args, "MAXAGE", min(max(time.Until(a.due).Milliseconds(), 1), longestMaxAge))
	if a.noClaim {
		args = append(args, "NOCLAIM")
	}
	if a.splits {
		args = append(args, "SPLIT")
	}
	return append(args, "COALESCE")
}

// sendAttempts sends a batch of merges in one pipeline, and records their outcomes.
func (p *Process) sendAttempts(ctx context.Context, batch []attempt) {
	sent := p.c.now()
	commands := make([][]any, len(batch))
	for i, a := range batch {
		commands[i] = a.command()
		a.split = a.split || a.splits // the merge remembers whether any of its attempts has split
	}
	results := p.c.pipeline(ctx, commands)
	p.c.window.observe(results)
	for i, r := range results {
		p.recordResult(batch[i], r, sent)
	}
}

// recordResult updates a merge with the reply to an attempt, or with its error.
func (p *Process) recordResult(a attempt, r result, sent time.Time) {
	m := a.merge
	err := r.err
	switch {
	case m.empty:
		err = m.recordRelease(r)
	case err == nil:
		err = p.recordReply(a, r.value, sent)
	}
	if err == nil {
		m.err = nil
		return
	}

	mayBeApplied := errors.Is(err, ErrUnknownOutcome) || errors.Is(err, wire.ErrBadReply)
	if mayBeApplied && !m.empty && !m.doubt.exists() {
		m.doubt = doubt{since: sent}
	}
	m.fail(err)
}

// recordRelease records the result of REF.RELEASE.
func (m *merge) recordRelease(r result) (err error) {
	if errors.Is(r.err, redis.Nil) {
		// An earlier attempt may have ended the generation. Another reference and release yield one to wait for.
		m.state = mergeUnreferenced
		return nil
	}
	if r.err != nil {
		m.ref.suspect.Store(true)
		return r.err
	}
	if m.receipt.completion, m.receipt.endedGeneration, err = parseRelease(m.ref.resource, r.value); err == nil {
		m.state = mergeApplied
	}
	return err
}

// recordReply records the reply to an attempt, which is one of these lists:
//
//	merged ...             the rest is a reply of REF.RELEASE
//	changed payload type   the stored record is not the expected one
//	noref milliseconds     there is no reference, and the owner has not merged within that time
func (p *Process) recordReply(a attempt, reply any, sent time.Time) error {
	m := a.merge
	list, _ := reply.([]any)
	switch {
	case len(list) > 0 && list[0] == "merged":
		completion, last, err := parseRelease(m.ref.resource, list[1:])
		if err != nil {
			return err
		}
		m.state = mergeApplied
		m.stored, m.storedType = a.payload, m.recordType
		if last && m.holder != nil {
			m.holder.suspect.Store(true)
		}
		m.receipt = mergeReceipt{completion: completion, endedGeneration: last}
		return nil
	case len(list) >= 3 && list[0] == "changed":
		storedType, _ := list[2].(string)
		m.noteConflict(payloadOf(list[1]), storedType)
	case len(list) == 2 && list[0] == "noref":
		receiptMs, _ := list[1].(int64)
		if err := m.noteNoReference(p.c.now(), time.Duration(receiptMs)*time.Millisecond); err != nil {
			return err
		}
	default:
		return wire.ErrBadReply
	}

	// Nothing was merged when this attempt was sent, but a delayed attempt may still be applied later.
	if m.doubt.exists() {
		m.doubt.since = sent
	}
	return nil
}

// digest returns the digest of a payload for REF.MERGE.
func digest(payload []byte) string {
	if payload == nil {
		return ""
	}
	sum := sha256.Sum256(payload)
	return hex.EncodeToString(sum[:])
}

// The minimum and default values of the nodes' setting resp.max_bulk.
const (
	minMaxBulk     = 64 << 10
	defaultMaxBulk = 16 << 20
)

// checkSize rejects a payload above the nodes' limit, which would make a node close the connection. risky is
// set if the limit is unknown because the user may not run CONFIG GET.
func (c *Client) checkSize(ctx context.Context, size int) (risky bool, err error) {
	if size <= minMaxBulk {
		return false, nil
	}

	limit := c.maxBulk.Load()
	// The cached limit may be unset, or the nodes may have raised it since.
	if int64(size) > limit && !c.configForbidden.Load() {
		type settings struct {
			MaxBulk string `json:"proto_max_bulk_len"`
		}
		reply, err := c.doCancelable(ctx, "CONFIG", "GET", "proto-max-bulk-len")
		if isUnavailable(err) {
			return false, withOutcome(ErrNotApplied, err)
		}
		if redis.HasErrorPrefix(err, "NOPERM") {
			c.configForbidden.Store(true)
		}
		if s, err := wire.Decode[settings](reply, err); err == nil {
			limit, _ = strconv.ParseInt(s.MaxBulk, 10, 64)
			c.maxBulk.Store(limit)
		}
	}

	risky = limit == 0
	if risky {
		limit = defaultMaxBulk
	}
	if int64(size) > limit {
		return risky, fmt.Errorf("%w: the record has %d bytes, and the limit is %d (resp.max_bulk)", ErrRecord, size, limit)
	}
	return risky, nil
}
