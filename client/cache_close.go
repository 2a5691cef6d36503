package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
)

// This file is the flush of [Process.Close]. It makes two passes. The caches still take updates during the first,
// because an [Update.Execute] may add some. They are sealed before the second, so that it leaves none behind.

// flusher is a [Cache] of any type.
type flusher interface {
	// flushForClose merges within ctx, and waits for the database within storing.
	flushForClose(ctx, storing context.Context, last bool) closeResult
	hasFailedFlush() bool
}

type closeResult struct {
	unmerged, unstored error
	listed             error // for the updates that are left out: see [cached.listed]
	stalled            error // why merging was given up, if the cluster has not responded
}

func (p *Process) addCache(c flusher) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.caches = append(p.caches, c)
}

func (p *Process) removeCache(c flusher) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.caches = slices.DeleteFunc(p.caches, func(each flusher) bool { return each == c })
}

// hasFailedFlush reports whether the program may be saving the updates of its caches.
func (p *Process) hasFailedFlush() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.ContainsFunc(p.caches, flusher.hasFailedFlush)
}

func (c *Cache[T]) hasFailedFlush() bool { return c.flushFailed.Load() }

// flushAndEnd flushes the caches, and ends the process. stalled reports whether it has waited for the cluster in vain.
func (p *Process) flushAndEnd(ctx, storing context.Context) (stalled bool, _ error) {
	select { // a concurrent Close must not end the process under this flush
	case p.closing <- struct{}{}:
		defer func() { <-p.closing }()
	case <-ctx.Done():
	}
	defer p.end(ErrClosed)
	ctx, giveUp := context.WithCancelCause(ctx)
	defer giveUp(nil)
	storing, cancel := context.WithTimeout(storing, p.c.timeout)
	defer cancel()

	var unmerged, unstored, listed error
	for _, last := range []bool{false, true} {
		if last {
			p.sealed.Store(true)
		}
		p.mu.Lock()
		caches := slices.Clone(p.caches)
		p.mu.Unlock()
		results := make([]closeResult, len(caches))
		forEach(len(caches), len(caches), func(i int) { results[i] = caches[i].flushForClose(ctx, storing, last) })
		for _, r := range results {
			unstored = errors.Join(unstored, r.unstored)
			if last {
				unmerged, listed = errors.Join(unmerged, r.unmerged), errors.Join(listed, r.listed)
			}
			if r.stalled != nil {
				stalled = true
				giveUp(r.stalled) // the last pass then only lists what is left
			}
		}
	}
	if unmerged != nil {
		return stalled, fmt.Errorf("some updates are not merged; retrieve them with Cache.All and Cache.Unknown: %w",
			unsafeError{errors.Join(unmerged, listed, unstored)})
	}
	if listed != nil {
		return stalled, unsafeError{errors.Join(listed, unstored)}
	}
	return stalled, unstored
}

func (c *Cache[T]) flushForClose(ctx, storing context.Context, last bool) (r closeResult) {
	var entries []*cached[T]
	if last {
		entries = c.allEntries()
	} else { // allEntries offers each unknown outcome only once, and the last pass must report it
		entries = c.selectEntries(func(*cached[T]) bool { return true })
	}
	c.mu.Lock()
	all, closed := len(entries), c.closed
	entries = slices.DeleteFunc(entries, (*cached[T]).mayBeSaved)
	c.mu.Unlock()
	if listed := all - len(entries); listed > 0 {
		c.stop() // or a checkpoint would send them meanwhile
		// Only a program that has closed the cache has certainly called All in order to save the updates.
		if !closed {
			r.listed = fmt.Errorf("%w: %d updates are not sent, because Cache.All has yielded them after a failed "+
				"flush; call it again, and save them in place of what you have saved under their names", ErrNotApplied, listed)
		}
	}

	w := c.x.watch(ctx)
	defer w.close()
	c.lendValues(ctx, w, entries, nil)

	// A large cache may take longer than the cluster has to respond, so the flush goes on while it makes progress. The
	// session is no limit: a slow cluster lets it lapse, and the merges then continue in the next one.
	var failed failures
	limit := c.p.c.timeout
	for before := len(entries); before > 0; before = len(failed) {
		limited, cancel := context.WithTimeoutCause(ctx, limit, fmt.Errorf("no merge has succeeded for %v", limit))
		var ended []generationID
		ended, failed = c.flush(limited, entries)
		late := context.Cause(limited)
		cancel()
		w.add(ended, false)
		if late == nil {
			break
		}
		if len(failed) >= before {
			r.stalled = late
			break
		}
	}

	var unstored failures
	if last {
		unstored = slices.DeleteFunc(slices.Clone(failed), func(f failure) bool { return !f.isPending() })
	}
	r.unmerged = c.errorOf(slices.DeleteFunc(failed, failure.isPending))
	if r.stalled != nil {
		var cancel context.CancelCauseFunc
		storing, cancel = context.WithCancelCause(storing)
		cancel(r.stalled)
	}
	r.unstored = c.errorOf(append(unstored, w.wait(storing)...))
	return r
}

// mayBeSaved reports whether the program may have saved changes that the entry or its previous still holds.
func (e *cached[T]) mayBeSaved() bool {
	return e.listed && !e.gone && (!e.changed.IsZero() || e.previous != nil && !e.previous.changed.IsZero())
}

// noteFlush records what a flush tells the program. After a failure, the program may save what [Cache.All] yields,
// which [Process.Close] must then not send. full says that the flush was for all updates.
func (c *Cache[T]) noteFlush(failed failures, full bool) {
	if unmerged := slices.ContainsFunc(failed, failure.isUnmerged); unmerged || full {
		c.flushFailed.Store(unmerged)
	}
	if full { // the program has chosen to send them
		c.mu.Lock()
		defer c.mu.Unlock()
		for _, e := range c.entries {
			e.listed = false
		}
	}
}
