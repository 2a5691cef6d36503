package client

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"time"

	"github.com/redis/go-redis/v9"
)

// This file is the client's side of REF.MERGE: docs/commands.md describes the command.

// doubt records, across flushes, that a merge may have been applied. The zero value means it certainly was not.
type doubt struct {
	// since is when the first attempt that may have been applied was sent, in the time of [Client.now].
	since time.Time
	// emulated is set if that attempt used [Client.emulateMerge], so that REF.MERGE cannot tell its outcome.
	emulated bool
}

func (d doubt) exists() bool { return !d.since.IsZero() }

// merge is a cached update that is being merged into a resource's shared value with REF.MERGE.
type merge struct {
	ref        *Reference
	recordType string
	due        time.Time // when the record's generation must end
	noClaim    bool      // the executor has no room for the record
	// encode returns the record with the update merged into it. stored is nil if there is no record. If stored
	// cannot be decoded without loss and canSplit is set, encode returns the update alone, and sets split.
	encode func(stored []byte, storedType string, canSplit bool) (payload []byte, split bool, err error)
	doubt  doubt

	stored     []byte // the record as last reported by the cluster
	storedType string
	conflicts  int       // how often the cluster has reported another record, the first time included
	contended  time.Time // when it first did
	noRef      bool      // REF.MERGE found no reference, so REF.ACQUIRE must be sent again
	noSession  bool      // the cluster has reported that the session has ended

	// The merge's outcome. If neither merged nor expired is set, the update still belongs to the cache.
	finished bool
	merged   bool
	expired  bool // the cluster may have forgotten the merge, so its outcome will never be known
	err      error
	released Completion // the reply of a successful merge; it has a token if it has won the claim
	last     bool       // the merge has ended the generation
	split    bool       // an attempt has asked to end the stored record's generation

	hasReceiptKey bool // [Client.emulateMerge] has created a key that marks this merge as applied
}

// An update that has lost maxConflicts races, over at least conflictTime, starts a record of its own. A worker that is
// farther from the cluster than its rivals might never win.
const (
	maxConflicts = 3
	conflictTime = time.Second
)

func (m *merge) starves() bool {
	return m.conflicts > maxConflicts && time.Since(m.contended) >= conflictTime
}

// fail records an attempt's error, and finishes the merge unless the error is retryable.
func (m *merge) fail(err error) {
	m.err, m.finished = wrapBackpressure(err), !isUnavailable(err) || errors.Is(err, redis.ErrClosed)
}

// mergeAll merges updates in pipelines until all have finished. It returns an error if ctx is done or no merge
// finishes for [Process.stallTimeout].
//
// After the process has ended, it only resolves merges of unknown outcome, which needs no session.
func (p *Process) mergeAll(ctx context.Context, merges []*merge) (err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stalled := time.AfterFunc(p.stallTimeout(), func() {
		cancel(fmt.Errorf("no merge has succeeded for %v", p.stallTimeout()))
	})
	defer stalled.Stop()

	open := slices.Clone(merges)
	for wait := retryEvery; len(open) > 0; {
		active := open[:min(len(open), p.c.window.size())]
		p.acquireMissing(ctx, active)
		p.reacquire(ctx, active)
		p.sendMerges(ctx, active)
		failing := slices.ContainsFunc(active, func(m *merge) bool { return !m.finished && m.err != nil })
		before := len(open)
		open = slices.DeleteFunc(open, func(m *merge) bool { return m.finished })
		if len(open) < before {
			stalled.Reset(p.stallTimeout())
		}
		if failing {
			pause(ctx, jitter(wait))
			wait = min(2*wait, retryMax)
		}
		if len(open) > 0 && ctx.Err() != nil {
			err = context.Cause(ctx)
			break
		}
	}
	for _, m := range merges {
		if !m.merged {
			m.err = m.failure(err, p.Err())
		}
	}
	p.c.deleteReceipts(ctx, merges)
	return err
}

// failure returns the error of an unsuccessful merge. It wraps ErrUnknownOutcome exactly if any attempt, not
// just the last, may have been applied.
func (m *merge) failure(stopped, processErr error) error {
	err := m.err
	if !m.finished {
		if err = errors.Join(processErr, stopped); m.err != nil {
			err = fmt.Errorf("%w: last attempt: %w", err, m.err)
		}
	}
	if m.doubt.exists() {
		return withOutcome(ErrUnknownOutcome, err)
	}
	return withOutcome(ErrNotApplied, err)
}

// acquireMissing acquires the references that were never held. They do not share a pipeline with their merges: once
// the receipt has been evicted, a delayed pair could be applied a second time.
func (p *Process) acquireMissing(ctx context.Context, merges []*merge) {
	var missing []*merge
	var refs []*Reference
	for _, m := range merges {
		if !m.ref.held.Load() && p.Err() == nil {
			missing = append(missing, m)
			refs = append(refs, m.ref)
		}
	}
	for i, err := range p.acquireAll(ctx, refs) {
		if err != nil && !refs[i].escape(err) {
			missing[i].fail(err)
		}
	}
}

// reacquire repeats REF.ACQUIRE for the references that the cluster has removed. It reuses the owner name, so
// that a delayed REF.MERGE and its retry cannot both be applied.
func (p *Process) reacquire(ctx context.Context, merges []*merge) {
	var lost []*merge
	var commands [][]any
	session := p.ID()
	for _, m := range merges {
		if m.noRef && !m.finished && (p.Err() == nil || m.doubt.exists()) {
			lost = append(lost, m)
			commands = append(commands, []any{"REF.ACQUIRE", m.ref.resource, m.ref.owner, "SESSION", session})
		}
	}
	for i, r := range p.c.pipeline(ctx, commands) {
		_, err := p.noteUnknownOutcome(r.value, r.err)
		switch m := lost[i]; {
		case err == nil, redis.HasErrorPrefix(err, "MERGED"):
			m.noRef = false
		case errors.Is(p.wrapSessionLost(session, err), ErrSessionLost):
			m.noRef, m.noSession = false, true // the next REF.MERGE reveals whether an earlier attempt was applied
		default:
			m.fail(err)
		}
	}
}

// sendMerges makes one attempt for each merge that is ready for it.
func (p *Process) sendMerges(ctx context.Context, merges []*merge) {
	var ready []*merge
	for _, m := range merges {
		switch ended := p.Err(); {
		case m.finished:
		case ended != nil && !m.doubt.exists():
			m.fail(ended)
		case !m.noRef && m.ref.held.Load():
			ready = append(ready, m)
		}
	}
	if len(ready) == 0 {
		return
	}
	native, err := p.c.supportsMerge(ctx, ready[0].ref.resource)
	hasOptions := false
	if native {
		hasOptions, err = p.c.supportsMergeOptions(ctx, ready[0].ref.resource)
	}
	if err != nil {
		for _, m := range ready {
			m.fail(err)
		}
		return
	}

	var batch []attempt
	size := 0
	for _, m := range ready {
		a := attempt{merge: m, emulated: !native || m.doubt.emulated, complete: !time.Now().Before(m.due)}
		a.hasOptions = hasOptions && !a.emulated
		a.coalesces = a.hasOptions && !p.c.jobs.coalesce.refusedWithin(coalesceRetry)
		a.mayOverride = a.coalesces && p.c.jobs.coalesce.confirmed.Load()
		if err := p.c.encodeAttempt(ctx, &a); err != nil {
			m.fail(err)
			continue
		}
		if len(batch) > 0 && (size+len(a.payload) > maxPipelineBytes || a.risky || batch[0].risky || a.emulated != batch[0].emulated) {
			p.sendAttempts(ctx, batch)
			batch, size = nil, 0
		}
		batch = append(batch, a)
		size += len(a.payload)
	}
	p.sendAttempts(ctx, batch)
}

// encodeAttempt sets an attempt's payload. An update that cannot join the stored record starts a record of its own.
func (c *Client) encodeAttempt(ctx context.Context, a *attempt) (err error) {
	a.payload, a.splits, err = a.encode(a.stored, a.storedType, a.hasOptions)
	if err != nil {
		return err
	}
	a.risky, err = c.checkSize(ctx, len(a.payload))
	tooLarge := errors.Is(err, ErrRecord) && a.hasOptions && a.stored != nil
	if !tooLarge && (err != nil || !a.mayOverride || !a.starves()) {
		return err
	}
	a.payload, _, err = a.encode(nil, "", false)
	if err != nil {
		return err
	}
	a.splits = true
	a.risky, err = c.checkSize(ctx, len(a.payload))
	return err
}

// attempt is one call of REF.MERGE.
type attempt struct {
	*merge
	payload  []byte
	emulated bool
	risky    bool // the payload may be too large, which closes the connection, so it is sent in its own pipeline

	hasOptions       bool // the cluster takes MAXAGE, NOCLAIM and SPLIT
	complete, splits bool
	coalesces        bool // it has COALESCE
	mayOverride      bool // the cluster takes the digest "*"
}

// longestMaxAge is the highest MAXAGE of REF.MERGE, in ms.
const longestMaxAge = 1 << 40

func (a attempt) command() []any {
	expected := "*"
	if !a.splits || !a.mayOverride {
		expected = digest(a.stored)
	}
	args := append(make([]any, 0, 13), "REF.MERGE", a.ref.resource, a.ref.owner, expected, a.payload, "TYPE", a.recordType)
	if a.complete {
		args = append(args, "COMPLETE")
	}
	if !a.hasOptions {
		return args
	}
	args = append(args, "MAXAGE", min(max(time.Until(a.due).Milliseconds(), 1), longestMaxAge))
	if a.noClaim {
		args = append(args, "NOCLAIM")
	}
	if a.splits {
		args = append(args, "SPLIT")
	}
	if a.coalesces {
		args = append(args, "COALESCE")
	}
	return args
}

// sendAttempts sends a batch of merges, either all as REF.MERGE or all emulated, and records their outcomes.
func (p *Process) sendAttempts(ctx context.Context, batch []attempt) {
	sent := p.c.now()
	results := make([]result, len(batch))
	if len(batch) > 0 && batch[0].emulated {
		forEach(len(batch), concurrency, func(i int) { results[i] = p.c.emulateMerge(ctx, batch[i]) })
	} else {
		commands := make([][]any, len(batch))
		for i, a := range batch {
			commands[i] = a.command()
			a.split = a.split || a.splits
		}
		results = p.c.pipeline(ctx, commands)
		p.c.window.observe(results)
	}
	for i, r := range results {
		a, err := batch[i], r.err
		if err == nil {
			err = p.recordReply(a, r.value, sent)
		}
		switch {
		case err == nil:
			a.err = nil
			if a.coalesces && !a.mayOverride {
				p.c.jobs.coalesce.confirmed.Store(true)
			}
			continue
		case a.coalesces && p.c.jobs.coalesce.lacksOption(err),
			a.hasOptions && p.c.jobs.mergeOptions.lacksOption(err),
			!a.emulated && needsUpgrade(err): // the node that replied does not know yet that the upgrade has finished
			err = fmt.Errorf("%w: %w", ErrNotApplied, err)
		case !a.doubt.exists() && (errors.Is(err, ErrUnknownOutcome) || errors.Is(err, errBadReply)):
			a.doubt = doubt{since: sent, emulated: a.emulated}
		}
		a.fail(err)
	}
}

// recordReply records the reply to an attempt.
func (p *Process) recordReply(a attempt, reply any, sent time.Time) error {
	m := a.merge
	list, _ := reply.([]any)
	switch {
	case len(list) > 0 && list[0] == "merged":
		var err error
		m.released, m.last, err = parseRelease(m.ref.resource, list[1:])
		m.merged = err == nil
		m.finished = err == nil
		m.hasReceiptKey = err == nil && a.emulated
		return err
	case len(list) >= 3 && list[0] == "changed":
		m.stored = payloadOf(list[1])
		m.storedType, _ = list[2].(string)
		m.conflicts++
		if m.conflicts == 1 {
			m.contended = time.Now()
		}
	case len(list) == 2 && list[0] == "noref":
		window, _ := list[1].(int64)
		if age := p.c.now().Sub(m.doubt.since); m.doubt.exists() && age >= validFor(time.Duration(window)*time.Millisecond) {
			m.expired = true
			return fmt.Errorf("the update was sent %v ago, and its receipt may have expired", age.Round(time.Second))
		}
		// The merge is known to have failed only once the session has ended. Until then, a delayed REF.ACQUIRE
		// could restore the reference and let a delayed REF.MERGE succeed.
		m.noRef = true
		if m.noSession {
			m.doubt = doubt{}
		}
	default:
		return errBadReply
	}
	// Nothing was merged when this attempt was sent, but a delayed attempt may still be applied later.
	if m.doubt.exists() {
		m.doubt.since = sent
	}
	return nil
}

// splitGenerations returns the generations that successful merges with SPLIT have ended, and that are not stored yet.
// The reply names only the update's own generation, so this takes those since the reference was acquired.
func (p *Process) splitGenerations(ctx context.Context, merges []*merge) (ended []generationID) {
	var splits []*merge
	var commands [][]any
	for _, m := range merges {
		if m.merged && m.split {
			splits = append(splits, m)
			commands = append(commands, []any{"REF.INSPECT", m.ref.resource})
		}
	}
	for i, r := range p.c.pipeline(ctx, commands) {
		m := splits[i]
		rows, err := decodeAs[[]RecordInfo](r.value, r.err)
		if err != nil {
			rows = []RecordInfo{{Generation: m.ref.generation}, {Generation: m.released.Generation - 1}}
		}
		for _, row := range rows {
			if row.Generation >= m.ref.generation && row.Generation < m.released.Generation {
				ended = append(ended, generationID{resource: m.ref.resource, generation: row.Generation})
			}
		}
	}
	return ended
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
	if int64(size) > limit { // the cached limit is unset, or the nodes may have raised it since
		var settings struct {
			MaxBulk string `json:"proto_max_bulk_len"`
		}
		reply, err := c.doCancelable(ctx, "CONFIG", "GET", "proto-max-bulk-len")
		if isUnavailable(err) {
			return false, withOutcome(ErrNotApplied, err)
		}
		if err == nil && decode(reflect.ValueOf(&settings).Elem(), reply) == nil {
			limit, _ = strconv.ParseInt(settings.MaxBulk, 10, 64)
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
