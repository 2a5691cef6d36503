package client

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

// Defaults and bounds of ProcessOptions.
const (
	DefaultSessionTTL = 30 * time.Second
	MinSessionTTL     = time.Second
	MaxSessionTTL     = 24 * time.Hour
)

var (
	// ErrSessionLost is returned when a process's session has ended or was not confirmed in time. It is also
	// the cancellation cause of the contexts of all that the process held.
	ErrSessionLost = errors.New("client: session lost")
	// ErrLost is returned when a lock, permits or a reference is lost, because its TTL expired or a command
	// such as LOCK.FORCE or DEL removed it.
	ErrLost = errors.New("client: lock, permits or reference lost")
	// ErrNotAcquired is returned by non-blocking calls when others hold the lock or permits.
	ErrNotAcquired = errors.New("client: not acquired: held by others")
	// ErrClosed is returned after a process or a cache was closed.
	ErrClosed = errors.New("client: closed")
)

// ProcessOptions are the options of a process. All fields are optional.
type ProcessOptions struct {
	// Name is shown to operators, at most 256 bytes. The owner of a lock is the name, a slash and a random part.
	// Default: random.
	Name string
	// TTL is how long after the last heartbeat the cluster releases everything that the process holds. The
	// client sends three heartbeats per TTL. From [MinSessionTTL] to [MaxSessionTTL]; default
	// [DefaultSessionTTL].
	TTL time.Duration
	// Meta is shown to operators, at most 4096 bytes.
	Meta string
	// OnJeopardy is called with true when the session has been unconfirmed for half its TTL, and with false
	// once it is confirmed again. Meanwhile the process still holds its locks, but should not start long work.
	OnJeopardy func(inJeopardy bool)
	// OnLost is called whenever a session is lost while the process holds anything, after all its contexts are
	// cancelled. The error wraps [ErrSessionLost].
	OnLost func(error)
}

// Process holds locks, permits and references in a cluster session, which the client renews in the background. When
// the session ends, for any reason, the cluster releases everything it holds.
//
// If no node is reachable, the session is lost within its TTL. Its locks, permits and references then stay lost, even
// if the cluster responds a moment later, because others may hold them by then. The process opens a new session as
// soon as it can, and later calls use that. Its caches keep their updates.
//
// A Process is safe for concurrent use. Besides the client's pool, it uses one connection for heartbeats,
// another once it has held anything, and one per lock that it is waiting for.
type Process struct {
	c    *Client
	o    ProcessOptions
	ctx  context.Context // cancelled when the process or its client is closed
	end  context.CancelCauseFunc
	done sync.WaitGroup
	// renewNow requests an immediate heartbeat; confirmed signals a successful one.
	renewNow, confirmed chan struct{}
	lostNow             chan error // passes a loss to OnLost
	listening           sync.Once
	forbiddenPause      time.Duration // [forbiddenPause], except in tests
	delays              delayTable
	callbacks           retryPolicy   // for each [Complete]
	closing             chan struct{} // holds a value while a call of Close flushes
	sealed              atomic.Bool   // the caches take no more updates

	mu            sync.Mutex
	session       session
	valid         bool      // the session is known to last until validUntil
	validUntil    time.Time // when the session may expire, on the clock of [Client.now]
	stopTimer     func()    // cancels the timer for validUntil
	losses        int64     // the session's count of lost grants, as of the last comparison with the cluster
	held          map[*grant]struct{}
	tenure        *tenure
	lostTenure    *tenure               // the one that [Process.Context] reports as lost, or nil
	knownLoss     *tenure               // the latest that was lost and watched, or nil
	owners        map[string]ownerState // the owner names in use
	unreleased    int                   // owners in the state lostByProgram
	unclosed      int                   // replaced sessions that the cluster may still have
	orphansUntil  time.Time             // until when heartbeats look for grants that the process holds unknowingly
	scanScheduled bool                  // a scan for grants that the process holds unknowingly is scheduled
	executors     []*executor
	caches        []flusher // those that may have updates for Close
}

// OpenProcess opens a session and renews it until [Process.Close]. ctx applies only to opening, which takes at
// most [Config.Timeout], or [Config.DialTimeout] if the client has never connected and nothing listens at any
// address. The error wraps [ErrNotApplied] or [ErrUnknownOutcome] if no node responds, and [ErrConfig] for an
// invalid option.
func (c *Client) OpenProcess(ctx context.Context, o ProcessOptions) (*Process, error) {
	o.TTL = cmp.Or(o.TTL, DefaultSessionTTL)
	if o.TTL < MinSessionTTL || o.TTL > MaxSessionTTL {
		return nil, fmt.Errorf("%w: TTL is %v, must be from %v to %v", ErrConfig, o.TTL, MinSessionTTL, MaxSessionTTL)
	}
	if o.Name == "" {
		o.Name = randomID()
	}

	p := &Process{
		c:         c,
		o:         o,
		renewNow:  make(chan struct{}, 1),
		confirmed: make(chan struct{}, 1),
		closing:   make(chan struct{}, 1),
		held:      map[*grant]struct{}{},
		lostNow:   make(chan error, 1),
		owners:    map[string]ownerState{},
		stopTimer: func() {},

		forbiddenPause: forbiddenPause,
	}

	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	if err := c.dialer.awaitNode(ctx); err != nil {
		return nil, endedBy(ctx, fmt.Errorf("%w: %w", ErrNotApplied, err))
	}
	id, sent, err := p.openSession(func(args ...any) (any, error) {
		return c.retryWithTimeout(ctx, func(ctx context.Context) (any, error) { return c.doCancelable(ctx, args...) })
	})
	if err != nil {
		return nil, err
	}

	p.ctx, p.end = context.WithCancelCause(context.Background())
	forget := context.AfterFunc(c.open, func() { p.end(fmt.Errorf("%w: the client is closed", ErrSessionLost)) })
	context.AfterFunc(p.ctx, func() { forget() })
	p.tenure = p.newTenure()
	p.begin(id, sent)
	p.start(p.keepAlive)
	if o.OnJeopardy != nil || o.OnLost != nil {
		go p.runCallbacks()
	}
	return p, nil
}

// ID returns the id of the session. It changes when the process opens another session.
func (p *Process) ID() string { return p.current().id }

// Name returns the name of the process.
func (p *Process) Name() string { return p.o.Name }

// Context is cancelled when a session is lost while the process holds anything, with a cause that wraps
// [ErrSessionLost], or when the process is closed ([ErrClosed]).
//
// So that no loss goes unnoticed, it returns a new context only once the process has a new session, and the program has
// released each lock, permit and reference that it has lost.
func (p *Process) Context() context.Context { return p.reportedTenure(true).ctx }

// Err returns why [Process.Context] is cancelled, or nil if it is not.
func (p *Process) Err() error { return context.Cause(p.Context()) }

// ended returns why the process has ended, or nil if it has not.
func (p *Process) ended() error { return context.Cause(p.ctx) }

// Close flushes the process's caches, cancels its contexts, waits for background work such as a [Complete], and closes
// the session, which releases everything it holds. If ctx is done, Close still tries for up to five seconds. If the
// cluster does not respond in that time, or within [Config.Timeout], Close returns an error and the session is left to
// expire. Close is idempotent. A [Complete] must not call it.
//
// The flush goes on while updates are being merged, even if the session is lost. It fails as [Cache.ExpireAll] does,
// and [Cache.All] then yields the remaining updates. It waits only for the records that it finishes, for at most
// Config.Timeout; [Cache.Close] waits for all. It leaves out the updates that Cache.All has yielded after a failed
// flush, because the program may have saved them.
func (p *Process) Close(ctx context.Context) error {
	storing, cancel := withDelay(ctx, gracePeriod/2) // the rest is for the last merges and the session
	defer cancel()
	ctx, cancel = withGracePeriod(ctx)
	defer cancel()

	stalled, unflushed := p.flushAndEnd(ctx, storing)
	p.mu.Lock()
	p.stopTimer()
	p.mu.Unlock() // after this, Process.start launches no more goroutines

	over := make(chan struct{})
	go func() {
		p.done.Wait()
		close(over)
	}()
	select {
	case <-over:
	case <-ctx.Done():
	}

	limit := p.closeTimeout()
	if stalled { // the cluster has had its time
		limit = min(limit, time.Second)
	}
	ctx, cancel = context.WithTimeout(ctx, limit)
	defer cancel()
	_, err := p.c.doRetrying(ctx, "SESSION.CLOSE", p.ID())
	if unflushed == nil {
		return err
	}
	if err != nil { // the outcome that matters is that of the updates
		return fmt.Errorf("%w\nclose the session: %w", unflushed, causeError{err})
	}
	return unflushed
}

// closeTimeout is how long Close tries to close the session. After its remaining TTL, the cluster has expired it anyway.
func (p *Process) closeTimeout() time.Duration { return min(max(p.left(), time.Second), p.c.timeout) }

// start runs f in the background, unless the process has ended.
func (p *Process) start(f func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ctx.Err() == nil {
		p.done.Go(f)
	}
}

// drift sets the safety margin for clock rate differences: TTL/drift, or 1 %.
const drift = 100

// validFor returns how long a grant with this TTL is certainly held, allowing for clock drift.
func validFor(ttl time.Duration) time.Duration { return ttl - ttl/drift }

// runCallbacks calls OnJeopardy and OnLost. It runs in its own goroutine, so they may block or close the
// process.
func (p *Process) runCallbacks() {
	jeopardy := false
	for {
		until := p.left() - p.o.TTL/2 // time until the session is in jeopardy (half its TTL unconfirmed)
		if now := until <= 0; now != jeopardy && p.ctx.Err() == nil {
			jeopardy = now
			if p.o.OnJeopardy != nil {
				p.o.OnJeopardy(jeopardy)
			}
			continue
		}

		var begins <-chan time.Time
		if !jeopardy {
			begins = time.After(until)
		}
		select {
		case <-p.confirmed:
		case <-begins:
		case err := <-p.lostNow:
			p.callOnLost(err)
		case <-p.ctx.Done():
			select {
			case err := <-p.lostNow:
				p.callOnLost(err)
			default:
				p.callOnLost(p.ended())
			}
			return
		}
	}
}

func (p *Process) callOnLost(err error) {
	if err != ErrClosed && p.o.OnLost != nil {
		p.o.OnLost(err)
	}
}

// withProcess returns a child of ctx that is also cancelled when the process ends.
func (p *Process) withProcess(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(p.ctx, func() { cancel(p.ended()) })
	return ctx, func() {
		stop()
		cancel(nil)
	}
}

// stallTimeout is how long a call waits without progress: at least the session TTL, to outlast short outages.
func (p *Process) stallTimeout() time.Duration { return max(p.c.timeout, p.o.TTL) }

// failure returns the error for a request that failed with err: the process's error if it has ended, or ctx's
// error together with err if ctx is done.
func (p *Process) failure(ctx context.Context, err error) error {
	ended := ctx.Err()
	switch {
	case p.ended() != nil:
		return p.ended()
	case ended == nil || !isUnavailable(err):
		return err
	case errors.Is(err, ended):
		return ended
	}
	return fmt.Errorf("%w: %v", ended, err) // err says what the request was waiting for
}

// signal does a non-blocking send on c, which must have capacity 1.
func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

func randomID() string {
	var b [8]byte
	rand.Read(b[:]) // crypto/rand.Read never fails
	return hex.EncodeToString(b[:])
}
