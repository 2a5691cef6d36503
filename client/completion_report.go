package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/client/admin"
	"phonond/client/internal/wire"
)

// outcome is how a claim ends.
type outcome struct {
	*job
	err   error // nil if the record is stored, unless yield is set
	yield bool  // the claim is given up without counting an attempt
	// interrupted is set, with yield, if closing the process has cancelled the call. The claim then ends with the session,
	// which counts as a crash: the record may be why the worker shuts down.
	interrupted bool
	maxAttempts int    // the record becomes a dead letter once it has failed this often
	chain       bool   // claim the resource's next completion in the same round trip
	until       uint64 // the latest generation for chain; 0 for any

	// Set by [Process.report].
	dead      bool  // the record has become a dead letter
	next      *job  // the claim that chain has won, or nil
	reportErr error // why the report itself has failed
}

// stored reports whether the record is stored, and the cluster knows that.
func (o *outcome) stored() bool { return o.err == nil && !o.yield && o.reportErr == nil }

// unreported returns the error for an execution that the cluster may not have heard of.
func (o *outcome) unreported() error {
	return fmt.Errorf("executed, but it may be executed again: %w", o.reportErr)
}

// failure returns the error for an execution that has failed. It also tells if the cluster has refused the report.
func (o *outcome) failure() error {
	if o.reportErr == nil || isTransient(o.reportErr) {
		return o.err
	}
	return fmt.Errorf("%w; the cluster refuses to count the attempt: %w", o.err, o.reportErr)
}

// command returns the command that reports the outcome.
func (o *outcome) command() []any {
	token := wire.Uint(o.Token)
	switch {
	case o.yield:
		return []any{"REF.YIELD", o.Resource, token}
	case o.err != nil:
		return []any{"REF.FAIL", o.Resource, token, errorText(o.err), "MAXATTEMPTS", o.maxAttempts}
	}
	return []any{"REF.DONE", o.Resource, token}
}

// maxErrorText is how many bytes of an error REF.FAIL stores.
const maxErrorText = 1024

// errorText returns as much of an error as the cluster stores. fmt survives an Error method that panics.
func errorText(err error) string {
	s := fmt.Sprint(err)
	return strings.Clone(strings.ToValidUTF8(s[:min(len(s), maxErrorText)], ""))
}

// unsuitableDelay is how much longer than the cluster's backoff a process avoids a record that it cannot execute.
// It exceeds the interval at which other processes poll, so a suitable one gets the record.
const unsuitableDelay = 3 * takeoverEvery

// report ends claims in one pipeline, even if ctx is done. Claims that it makes for outcome.chain obey sel.
func (p *Process) report(ctx context.Context, all []*outcome, sel selector) {
	all = slices.DeleteFunc(slices.Clone(all), func(o *outcome) bool { return o.interrupted })
	if len(all) == 0 {
		return
	}
	later, cancel := withGracePeriod(ctx)
	defer cancel()
	commands := make([][]any, len(all))
	for i, o := range all {
		commands[i] = o.command()
	}
	replies := p.sendReports(later, all, commands, sel)

	for i, o := range all {
		r := replies[i]
		o.unregister()
		if !errors.Is(r.err, redis.Nil) {
			o.reportErr = r.err
		}
		failed := o.err != nil && !o.yield
		if isUnavailable(r.err) || failed && o.reportErr != nil {
			p.scheduleOrphanScan() // the scan gives up the claim, so that a process handles the payload again
		}

		// REF.FAIL replies with "backoff" or "dead", the number of attempts, and the backoff in ms.
		list, _ := r.value.([]any)
		switch {
		case !failed:
			if !o.yield {
				p.delays.clear(o.Resource)
			}
		case len(list) < 3: // the cluster has set no backoff, or its reply was lost
			p.delays.backOff(o.Resource, o.err)
		case list[0] == admin.RecordDead:
			o.dead = true
		case errors.Is(o.err, errUnsuitable):
			ms, _ := list[2].(int64)
			p.delays.set(o.Resource, delay{
				until:     time.Now().Add(time.Duration(ms)*time.Millisecond + unsuitableDelay),
				lastError: errorText(o.err),
			})
		}
	}
}

// sendReports sends commands[i] for all[i] until it is answered, and returns the replies. The claims for
// outcome.chain go with the first attempt only.
func (p *Process) sendReports(ctx context.Context, all []*outcome, commands [][]any, sel selector) []result {
	var chained []*outcome
	var who []claimant
	first := commands
	if s := p.current(); s.lease.Err() == nil {
		for _, o := range all {
			if o.chain {
				w := p.newClaimant(s)
				chained = append(chained, o)
				who = append(who, w)
				first = append(first, w.command(claimRequest{resource: o.Resource, until: o.until}, sel.types))
			}
		}
	}
	if len(chained) == 0 {
		return p.c.pipelineRetrying(ctx, commands)
	}

	replies := p.c.pipeline(ctx, first)
	p.c.window.observe(replies)
	for n, o := range chained {
		// After an error, the next claim that is asked for on its own fails too, and reports it.
		o.next = p.claimReply(who[n], o.Resource, replies[len(all)+n]).claim
	}

	var unanswered []int
	var again [][]any
	for i := range all {
		if isUnavailable(replies[i].err) {
			unanswered = append(unanswered, i)
			again = append(again, commands[i])
		}
	}
	if len(again) > 0 {
		for n, r := range p.c.pipelineRetrying(ctx, again) {
			replies[unanswered[n]] = r
		}
	}
	return replies
}
