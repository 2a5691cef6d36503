package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"time"

	"phonond/client/admin"
)

// Completion is a resource's final payload, which must be processed once its last reference is released.
//
// One process at a time executes a completion, and a resource's completions run in generation order. Execution
// is at least once: if a process dies after storing the result but before reporting it, another executes the
// completion again. For exactly-once results in PostgreSQL or SQLite, use the package sqlguard. In another database,
// keep one Generation per resource and database number, apart from your own rows, which several resources may write.
// Store it in the transaction of the result, and skip any completion whose Generation is not larger.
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

// Complete processes a resource's final payload, for example by storing it. If it fails or panics, this or another
// process retries after a backoff, until the payload becomes a dead letter as [CacheOptions.MaxAttempts] describes
// by default. ctx is cancelled if the session is lost, since another process may then take over.
type Complete func(ctx context.Context, c Completion) error

// Permanent marks an error of [Update.Execute], [Update.ExecuteBatch] or a [Complete] that no retry can cure, such
// as a violated constraint. The record becomes a dead letter at once. Permanent(nil) is nil.
func Permanent(err error) error {
	if err == nil {
		return nil
	}
	return markedError{error: err, mark: errPermanent}
}

// Marks that decide what follows a failed attempt.
var (
	errPermanent = errors.New("permanent")
	// errUnsuitable marks a record that this process cannot execute at present, although another may.
	errUnsuitable = errors.New("unsuitable")
)

// markedError is an error that also matches mark, without showing it.
type markedError struct {
	error
	mark error
}

func (e markedError) Unwrap() []error { return []error{e.error, e.mark} }

// recovering calls one of the program's callbacks, and returns a panic as an error.
func recovering(f func() error) (err error) {
	defer func() {
		if v := recover(); v != nil {
			err = fmt.Errorf("panic: %v\n%s", v, debug.Stack())
		}
	}()
	err = f()
	// The callback may return a nil pointer as its error, whose Is or Unwrap method then panics. Provoke that here,
	// where the panic is recovered.
	_ = errors.Is(err, errPermanent)
	return err
}

// The initial and maximum interval at which a completion that another process holds is polled.
const (
	minPoll = 2 * time.Millisecond
	maxPoll = 250 * time.Millisecond
)

// completeUntil executes a resource's completions up to a generation in the caller's goroutine, or waits for other
// processes to do so. next is the claim that the caller already holds, or nil.
func (p *Process) completeUntil(ctx context.Context, q claimRequest, next *job, f Complete) error {
	ctx, cancel := p.withProcess(ctx)
	defer cancel()
	for wait := minPoll; ; wait = min(2*wait, maxPoll) {
		for next != nil {
			o := p.complete(ctx, next, f, q.until)
			switch {
			case o.dead && o.Generation >= q.until:
				return fmt.Errorf("%w: %w", ErrDeadLetter, o.err)
			case o.err != nil && !o.dead:
				return o.failure()
			case o.reportErr != nil && o.next == nil:
				return o.unreported()
			case o.Generation >= q.until:
				return nil
			}
			next = o.next
			wait = minPoll
		}

		r := p.claimAll(ctx, []claimRequest{q}, selector{})[0]
		switch {
		case r.claim != nil:
			next = r.claim
		case r.err != nil && !isTransient(r.err):
			return r.err
		case r.err == nil && r.state == stateNone:
			return nil
		case r.state == admin.RecordDead:
			return r.deadLetter()
		case !pause(ctx, jitter(wait)):
			return fmt.Errorf("%w: %w", ErrPending, context.Cause(ctx))
		}
	}
}

// complete calls f for a claim and reports the outcome. It also claims the next completion up to generation until.
func (p *Process) complete(ctx context.Context, c *job, f Complete, until uint64) *outcome {
	inner, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(c.lease, cancel)()
	// The report is deferred, so that the claim also ends if f calls runtime.Goexit. o.err then keeps this value.
	o := &outcome{job: c, err: errGoexit, until: until}
	defer func() {
		switch {
		case o.err == nil:
			p.callbacks.noteStored()
			o.chain = c.Generation < until
		case inner.Err() != nil || c.lease.Err() != nil: // f was cancelled, which is not the record's fault
			o.yield = true
		default:
			o.err = cmp.Or(refusalIn(o.err, c), o.err)
			o.maxAttempts = p.callbacks.noteFailed(c, o.err)
		}
		p.report(ctx, []*outcome{o}, selector{})
	}()
	o.err = recovering(func() error { return f(inner, c.Completion) })
	return o
}

var errGoexit = errors.New("the callback has called runtime.Goexit")

// isTransient reports whether a claim may succeed later, possibly in the process's next session.
func isTransient(err error) bool { return isUnavailable(err) || errors.Is(err, ErrSessionLost) }
