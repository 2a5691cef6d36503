package client

import (
	"context"
	"fmt"
	"time"
)

// Completion is a resource's final payload, which must be processed once its last reference is released.
//
// One process at a time executes a completion, and a resource's completions run in generation order. Execution
// is at least once: if a process dies after storing the result but before reporting it, another executes the
// completion again. For exactly-once results, store Generation with the result and skip any completion whose
// Generation is not larger.
type Completion struct {
	// Resource is the name that was passed to [Process.Reference].
	Resource string
	// Generation identifies the period of use that produced the payload. Later periods have larger numbers.
	Generation uint64
	// Token is the fencing token of this attempt to process the payload. Later attempts have larger tokens.
	Token uint64
	// TimesModified is the number of calls of [Reference.Modified].
	TimesModified int64
	// Payload is the value of the key named Resource, or nil if it did not exist. The key is deleted, so the
	// next generation starts without a payload.
	Payload []byte
}

// Complete processes a resource's final payload, for example by storing it. If it fails, this or another
// process retries later. ctx is cancelled if the session is lost, since another process may then take over.
type Complete func(ctx context.Context, c Completion) error

// Permanent marks an error that no retry can cure, such as a violated constraint. Permanent(nil) is nil.
func Permanent(err error) error {
	if err == nil {
		return nil
	}
	return permanentError{err}
}

type permanentError struct{ error }

func (e permanentError) Unwrap() error { return e.error }

// executeAll calls f for completions (final payloads) that this process has claimed, and returns an error for
// each. It reports the results in one pipeline: REF.DONE on success, REF.YIELD on failure.
func (p *Process) executeAll(ctx context.Context, all []Completion, f Complete) []error {
	inner, cancel := p.withProcess(ctx)
	defer cancel()
	errs, reports := make([]error, len(all)), make([][]any, len(all))
	forEach(len(all), concurrency, func(i int) {
		report := "REF.DONE"
		if errs[i] = f(inner, all[i]); errs[i] != nil {
			report = "REF.YIELD"
		}
		reports[i] = []any{report, all[i].Resource, decimal(all[i].Token)}
	})
	later, cancel := withGracePeriod(ctx)
	defer cancel()
	for i, r := range p.c.pipelineRetrying(later, reports) {
		if isUnavailable(r.err) {
			p.scheduleOrphanScan() // the scan gives up the claim, so that a process handles the payload again
		}
		if errs[i] == nil && r.err != nil {
			errs[i] = fmt.Errorf("executed, but it may be executed again: %w", r.err)
		}
	}
	return errs
}

// awaitTurn waits for completions (final payloads) that are queued behind older ones, and runs h under ctx for
// any that no process has claimed. It returns an error for each, once all are done, by any process, or when
// waitCtx is cancelled.
func (p *Process) awaitTurn(ctx, waitCtx context.Context, all []Completion, h completionHandler) []error {
	waitCtx, cancel := p.withProcess(waitCtx)
	defer cancel()
	errs, index := make([]error, len(all)), map[string]int{}
	for i, c := range all {
		index[c.Resource] = i
	}
	for open, wait := all, time.Millisecond; len(open) > 0; wait = min(2*wait, retryMax/4) {
		var still []Completion
		for rest := open; len(rest) > 0; {
			batch := rest[:min(len(rest), p.c.window.size())]
			rest = rest[len(batch):]
			for i, t := range p.takeOver(ctx, resourcesOf(batch), h) {
				switch c := batch[i]; {
				case t.err != nil && (t.executed != 0 || !isUnavailable(t.err)):
					errs[index[c.Resource]] = t.err
				case !t.done(c.Generation):
					if still = append(still, c); t.executed != 0 {
						wait = time.Millisecond
					}
				}
			}
		}
		if open = still; len(open) > 0 && !pause(waitCtx, jitter(wait)) {
			for _, c := range open {
				errs[index[c.Resource]] = fmt.Errorf("%w: %w", ErrPending, context.Cause(waitCtx))
			}
			break
		}
	}
	return errs
}

func resourcesOf(all []Completion) []string {
	resources := make([]string, len(all))
	for i, c := range all {
		resources[i] = c.Resource
	}
	return resources
}
