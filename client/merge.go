package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/client/admin"
	"phonond/client/internal/wire"
)

// This file drives merges to their outcome. merge_attempt.go sends the single calls of REF.MERGE, which
// docs/reference/commands.md describes.

// REF.MERGE is a compare-and-swap. The client merges its update into the record that it believes to be stored, at first
// none, and sends the result with the digest of that record. If the cluster has another record, it returns that, and
// the client tries again. Otherwise it stores the result, releases the reference, and keeps a receipt under the
// reference's owner name. The receipt makes a retry harmless, but only until it expires.

// mergeState is the progress of a merge within one flush. A merge alternates between the first two states until it
// reaches one of the others, which are final. A conflict or a retryable error leaves the state as it is.
//
// Whether an unanswered attempt may have been applied is a separate matter, which outlasts the flush: see [doubt].
type mergeState int

const (
	// mergePending means that REF.MERGE is sent next, once the reference has been acquired.
	mergePending mergeState = iota
	// mergeUnreferenced means that REF.MERGE found no reference, so REF.ACQUIRE must be sent again.
	mergeUnreferenced
	// mergeApplied means that the cluster has the update.
	mergeApplied
	// mergeFailed means that this flush cannot merge the update, which stays in the cache.
	mergeFailed
	// mergeExpired means that the cluster may have forgotten the merge, so its outcome will never be known. The update
	// must not be sent again.
	mergeExpired
)

// doubt records, across flushes, that a merge may have been applied. The zero value means it certainly was not.
type doubt struct {
	// since is when the first attempt that may have been applied was sent, in the time of [Client.now].
	since time.Time
}

func (d doubt) exists() bool { return !d.since.IsZero() }

// merge is a cached update that is being merged into a resource's shared value with REF.MERGE.
type merge struct {
	ref        *Reference
	recordType string
	due        time.Time // when the record's generation must end
	noClaim    bool      // the executor has no room for the record
	// holder is set for a checkpoint. It is the entry's own reference, which keeps the merge from ending the generation.
	holder *Reference
	// mustJoin is set if the merge should rather fail than start a record of its own.
	mustJoin bool
	// empty is set if checkpoints have merged the whole update, so that REF.RELEASE takes the place of REF.MERGE.
	empty bool
	// encode returns the record with the update merged into it. stored is nil if there is no record. If stored
	// cannot be decoded without loss, encode returns the update alone, and sets split.
	encode func(stored []byte, storedType string) (payload []byte, split bool, err error)

	state   mergeState
	doubt   doubt
	err     error        // of the latest attempt
	receipt mergeReceipt // zero unless the state is mergeApplied

	stored     []byte // the record as last seen or written
	storedType string
	// conflicts counts the replies that had another record. The first is not a lost race, since the first attempt is
	// sent without knowing the record.
	conflicts int
	contended time.Time // when the first conflict occurred

	// These hold in any state, and are never reset.
	sessionEnded bool // all sessions of the process have ended, so no delayed REF.ACQUIRE can restore the reference
	split        bool // an attempt has asked to end the stored record's generation
}

// mergeReceipt describes a merge that was applied.
type mergeReceipt struct {
	completion      Completion // it has a token if the merge has won the claim
	endedGeneration bool
}

// finished reports whether the state is final.
func (m *merge) finished() bool { return m.state != mergePending && m.state != mergeUnreferenced }

// retrying reports whether the latest attempt has failed, and another will follow.
func (m *merge) retrying() bool { return !m.finished() && m.err != nil }

// leavesCache reports whether the update must never be sent again.
func (m *merge) leavesCache() bool { return m.state == mergeApplied || m.state == mergeExpired }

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
	m.err = wrapBackpressure(err)
	retryable := isUnavailable(err) && !errors.Is(err, redis.ErrClosed)
	if !retryable && !m.finished() {
		m.state = mergeFailed
	}
}

// noteConflict records the stored record, into which the next attempt must merge the update.
func (m *merge) noteConflict(stored []byte, storedType string) {
	m.stored = stored
	m.storedType = storedType
	m.conflicts++
	if m.conflicts == 1 {
		m.contended = time.Now()
	}
}

// noteNoReference records that the cluster has neither the reference nor a receipt of the merge. It returns an error
// if that proves nothing, because a receipt is kept only for receiptTTL.
func (m *merge) noteNoReference(now time.Time, receiptTTL time.Duration) error {
	age := now.Sub(m.doubt.since)
	if m.doubt.exists() && age >= validFor(receiptTTL) {
		m.state = mergeExpired
		return fmt.Errorf("the update was sent %v ago, and its receipt may have expired", age.Round(time.Second))
	}

	// The merge is known to have failed only once the sessions have ended. Until then, a delayed REF.ACQUIRE
	// could restore the reference and let a delayed REF.MERGE succeed.
	m.state = mergeUnreferenced
	if m.sessionEnded {
		m.doubt = doubt{}
	}
	return nil
}

// mergeAll merges updates in pipelines until all have finished. It returns an error if ctx is done or no merge
// finishes for [Process.stallTimeout].
//
// Once alive is done, it only resolves merges of unknown outcome, which needs no session.
func (p *Process) mergeAll(ctx, alive context.Context, merges []*merge) (err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stalled := time.AfterFunc(p.stallTimeout(), func() {
		cancel(fmt.Errorf("no merge has succeeded for %v", p.stallTimeout()))
	})
	defer stalled.Stop()

	open := slices.Clone(merges)
	for wait := retryEvery; len(open) > 0; {
		active := open[:min(len(open), p.c.window.size())]
		if alive.Err() == nil {
			p.acquireMissing(ctx, active)
		}
		p.reacquire(ctx, alive, active)
		p.sendMerges(ctx, alive, active)

		failing := slices.ContainsFunc(active, (*merge).retrying)
		before := len(open)
		open = slices.DeleteFunc(open, (*merge).finished)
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
		if m.state != mergeApplied {
			m.err = m.failure(err, context.Cause(alive))
		}
	}
	return err
}

// failure returns the error of an unsuccessful merge. It wraps ErrUnknownOutcome exactly if any attempt, not
// just the last, may have been applied.
func (m *merge) failure(stopped, processErr error) error {
	err := m.err
	if !m.finished() {
		err = errors.Join(processErr, stopped)
		if m.err != nil {
			err = fmt.Errorf("%w: last attempt: %w", err, m.err)
		}
	}
	switch {
	case m.empty:
		return pendingError(err)
	case m.doubt.exists():
		return withOutcome(ErrUnknownOutcome, err)
	}
	return withOutcome(ErrNotApplied, err)
}

// acquireMissing acquires the references that are not held. That takes a round trip of its own. If REF.ACQUIRE and
// REF.MERGE shared a pipeline, a delayed copy of it could arrive after the receipt has been evicted, restore the
// reference, and apply the update a second time. For the same reason, a merge in doubt must first learn its outcome.
func (p *Process) acquireMissing(ctx context.Context, merges []*merge) {
	var missing []*merge
	var refs []*Reference
	for _, m := range merges {
		if m.holder != nil && !m.holder.isHeld() {
			missing, refs = append(missing, m), append(refs, m.holder)
		}
		if !m.ref.isHeld() && !m.doubt.exists() && m.state == mergePending {
			missing, refs = append(missing, m), append(refs, m.ref)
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
func (p *Process) reacquire(ctx, alive context.Context, merges []*merge) {
	var lost []*merge
	var refs []*Reference
	for _, m := range merges {
		if m.state == mergeUnreferenced && (alive.Err() == nil || m.doubt.exists()) {
			lost, refs = append(lost, m), append(refs, m.ref)
		}
	}

	for i, err := range p.acquireAll(ctx, refs) {
		switch m, ended := lost[i], p.ended(); {
		case err == nil, redis.HasErrorPrefix(err, "MERGED"): // MERGED means that REF.MERGE will find a receipt
			m.state = mergePending
		case ended == nil || err != errUnconfirmed && err != errNoSession:
			m.fail(err)
		case err == errUnconfirmed: // the session of the ended process is still open, and has the reference
			m.state = mergePending
		case p.countUnclosed(0) == 0:
			// The next REF.MERGE reveals whether an earlier attempt was applied.
			m.state = mergePending
			m.sessionEnded = true
		default:
			m.fail(ended)
		}
	}
}

// isReady reports whether the next attempt may be sent.
func (m *merge) isReady() bool {
	isHeld := m.ref.isHeld() && (m.holder == nil || m.holder.isHeld())
	return m.state == mergePending && (isHeld || m.doubt.exists())
}

// sendMerges makes one attempt for each merge that is ready for it.
func (p *Process) sendMerges(ctx, alive context.Context, merges []*merge) {
	var ready []*merge
	for _, m := range merges {
		switch ended := context.Cause(alive); {
		case m.finished():
		case ended != nil && !m.doubt.exists():
			m.fail(ended)
		case m.isReady():
			ready = append(ready, m)
		}
	}

	var batch []attempt
	size := 0
	for _, m := range ready {
		a := attempt{merge: m, complete: m.holder == nil && !time.Now().Before(m.due)}
		if err := p.c.encodeAttempt(ctx, &a); err != nil {
			m.fail(err)
			continue
		}
		if !a.canJoin(batch, size) {
			p.sendAttempts(ctx, batch)
			batch, size = nil, 0
		}
		batch = append(batch, a)
		size += len(a.payload)
	}
	p.sendAttempts(ctx, batch)
}

// splitGenerations returns the generations that successful merges with SPLIT have ended, and that are not stored yet.
// The reply names only the update's own generation, so this takes those since the reference was acquired. After an
// error, some may be missing.
func (p *Process) splitGenerations(ctx context.Context, merges []*merge) (ended []generationID, failure error) {
	var splits []*merge
	var commands [][]any
	for _, m := range merges {
		if m.state == mergeApplied && m.split {
			splits = append(splits, m)
			commands = append(commands, []any{"REF.INSPECT", m.ref.resource})
		}
	}

	for i, r := range p.c.pipeline(ctx, commands) {
		acquiredIn := splits[i].ref.generation
		mergedInto := splits[i].receipt.completion.Generation
		rows, err := wire.Decode[[]admin.RecordInfo](r.value, r.err)
		if err != nil {
			failure = err
			// The two ends of the range are known without the list.
			rows = []admin.RecordInfo{{Generation: acquiredIn}, {Generation: mergedInto - 1}}
		}
		for _, row := range rows {
			if acquiredIn <= row.Generation && row.Generation < mergedInto {
				ended = append(ended, generationID{resource: splits[i].ref.resource, generation: row.Generation})
			}
		}
	}
	return ended, failure
}
