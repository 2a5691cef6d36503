package client

import (
	"context"
	"fmt"
	"time"
)

// Completion is the work to do after the last reference of a generation was released.
//
// One process at a time executes a completion; those of one resource are executed in the order of their generations. If
// the process dies after it has stored the result and before the cluster knows, another process executes the completion
// again. To count each result exactly once, store Generation with the result, and skip a completion whose Generation is
// not larger than the stored one.
type Completion struct {
	// Resource is the name of the resource.
	Resource string
	// Generation is the number of the generation. Each generation of a resource has a larger number than the one before.
	Generation uint64
	// Token identifies this execution. Each later execution has a larger token.
	Token uint64
	// TimesModified is the number of calls of [Reference.Modified].
	TimesModified int64
	// Payload is the value of the key with the resource's name, nil if the key did not exist. The key is deleted, so
	// that the next generation starts without a payload.
	Payload []byte
}

// Complete executes a completion. After an error, this process or another one executes the completion later. ctx ends
// if the session of this process is lost, because another process may then execute the completion.
type Complete func(ctx context.Context, c Completion) error

// executeAll executes completions for which this process has the tokens, and returns the error of each.
// It then reports them to the cluster in one pipeline: as done, or after an error as left to others.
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
			p.scheduleOrphanScan() // so that it is executed again
		}
		if errs[i] == nil && r.err != nil {
			errs[i] = fmt.Errorf("executed, but it may be executed again: %w", r.err)
		}
	}
	return errs
}

// awaitTurn handles completions that wait behind older ones of their resources, and returns the error
// of each. It executes the older ones that have no executor, and returns when each of the given ones
// is done, by this process or another, or when waiting ends. Executions get ctx.
func (p *Process) awaitTurn(ctx, waiting context.Context, all []Completion, h completionHandler) []error {
	waiting, cancel := p.withProcess(waiting)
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
		if open = still; len(open) > 0 && !pause(waiting, jitter(wait)) {
			for _, c := range open {
				errs[index[c.Resource]] = fmt.Errorf("%w: %w", ErrPending, context.Cause(waiting))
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
