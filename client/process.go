package client

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"sync"
	"time"
)

// Defaults and bounds of ProcessOptions.
const (
	DefaultSessionTTL = 30 * time.Second
	MinSessionTTL     = time.Second
	MaxSessionTTL     = 24 * time.Hour
)

var (
	// ErrSessionLost is returned when the session of a process has ended, or was not confirmed in time. It is also the
	// cause with which the contexts of the process end.
	ErrSessionLost = errors.New("client: the session is lost")
	// ErrLost is returned when a single lock, permits or a reference is lost: its TTL is over, or a command such as
	// LOCK.FORCE or DEL has removed it.
	ErrLost = errors.New("client: what was held is lost")
	// ErrNotAcquired is returned by calls that do not wait, when others hold the lock or the permits.
	ErrNotAcquired = errors.New("client: not acquired: held by others")
	// ErrClosed is returned after a process or a cache was closed.
	ErrClosed = errors.New("client: closed")
)

// ProcessOptions are the options of a process. All fields are optional.
type ProcessOptions struct {
	// Name is shown to operators, at most 256 bytes. The owner of a lock is the name, a slash and a random part.
	// Default: random.
	Name string
	// TTL is the time after which the cluster releases all that the process holds, if it does not hear from the
	// process. The client renews the session three times in that time. From [MinSessionTTL] to [MaxSessionTTL], default
	// [DefaultSessionTTL].
	TTL time.Duration
	// Meta is shown to operators, at most 4096 bytes.
	Meta string
	// OnJeopardy is called with true when no node has confirmed the session for half of its TTL, and with false when a
	// node confirms it again. Meanwhile the process still holds its locks, but should start no long work.
	OnJeopardy func(inJeopardy bool)
	// OnLost is called once if the session is lost while the process holds anything. All contexts have ended before.
	// The error wraps [ErrSessionLost]. The process cannot be used any more: open a new one.
	OnLost func(error)
}

// Process is a session in the cluster that holds locks, permits and references for this program. The client renews the
// session in the background. When the session ends, for whatever reason, the cluster releases all that it holds in one
// step.
//
// If no node can be reached, the session is lost after its TTL at the latest. [Process.Context] then ends, and the
// program has to open another process. This also holds if the cluster answers again a moment later, because others may
// hold the locks by then. A process that holds nothing opens another session by itself as soon as the cluster answers.
// It then waits again for the locks that it was waiting for, at the end of their queues.
//
// A Process is safe for use by many goroutines. In addition to the client's pool it has one connection, another one
// after it has first held something, and one for each lock that it waits for.
type Process struct {
	c    *Client
	o    ProcessOptions
	ctx  context.Context // ends when the session is lost
	end  context.CancelCauseFunc
	done sync.WaitGroup
	// renewNow has an element when the session is to be renewed at once, and proven has one after a renewal was confirmed.
	renewNow, confirmed chan struct{}
	listening           sync.Once
	warned              sync.Once // see [Process.warnRefused]

	mu         sync.Mutex
	session    session
	valid      bool      // the session is known to last until validUntil
	validUntil time.Time // in the time of [Client.now]
	stopTimer  func()    // stops the alarm for validUntil
	losses     int64     // the cluster's counter of losses at the last comparison
	held       map[*grant]struct{}
	// busy has the owners that this process uses: true if the owner holds something, false if its request is in progress.
	busy          map[string]bool
	orphansUntil  time.Time // look for strays until then: see losses.go
	scanScheduled bool      // the next look for strays is scheduled
	handlers      []completionHandler
}

// OpenProcess opens a session and renews it until [Process.Close]. ctx limits only the opening, which takes
// [Config.Timeout] at most, or [Config.DialTimeout] if the client has never reached a node and nothing listens at any
// address. If no node answers, the error wraps [ErrNotApplied] or [ErrUnknownOutcome]; if an option is invalid,
// [ErrConfig].
func (c *Client) OpenProcess(ctx context.Context, o ProcessOptions) (*Process, error) {
	if o.TTL == 0 {
		o.TTL = DefaultSessionTTL
	}
	if o.TTL < MinSessionTTL || o.TTL > MaxSessionTTL {
		return nil, fmt.Errorf("%w: TTL is %v, and has to be from %v to %v", ErrConfig, o.TTL, MinSessionTTL, MaxSessionTTL)
	}
	if o.Name == "" {
		o.Name = randomID()
	}
	p := &Process{
		c: c, o: o, renewNow: make(chan struct{}, 1), confirmed: make(chan struct{}, 1),
		held: map[*grant]struct{}{}, busy: map[string]bool{}, stopTimer: func() {},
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

// Context ends when the session is lost (its cause wraps [ErrSessionLost]) or the process is
// closed ([ErrClosed]).
func (p *Process) Context() context.Context { return p.ctx }

// Err returns the reason why the process has ended, nil if it has not ended.
func (p *Process) Err() error { return context.Cause(p.ctx) }

// Close ends all contexts of the process, waits for its background work such as a [Complete], and closes the session,
// so that the cluster releases all that it holds. If ctx has ended, Close still tries for up to five seconds. If the
// cluster does not answer in that time, within [Config.Timeout] or before the session expires, Close returns an error,
// and the session expires by itself. Closing a process twice is safe. A [Complete] must not call Close.
func (p *Process) Close(ctx context.Context) error {
	ctx, cancel := withGracePeriod(ctx)
	defer cancel()
	p.end(ErrClosed)
	p.mu.Lock()
	p.stopTimer()
	p.mu.Unlock() // start runs nothing from here on
	over := make(chan struct{})
	go func() {
		p.done.Wait()
		close(over)
	}()
	select {
	case <-over:
	case <-ctx.Done():
	}
	// The session expires about then in any case.
	ctx, cancel = context.WithTimeout(ctx, max(p.left(), time.Second))
	defer cancel()
	_, err := p.c.doRetrying(ctx, "SESSION.CLOSE", p.ID())
	return err
}

// start runs f in the background, unless the process has ended.
func (p *Process) start(f func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ctx.Err() == nil {
		p.done.Go(f)
	}
}

// drift is the divisor of a TTL that gives the reserve for clocks of different speed: 1 %.
const drift = 100

// validFor returns the time for which a grant with this TTL is certainly held.
func validFor(ttl time.Duration) time.Duration { return ttl - ttl/drift }

// runCallbacks calls OnJeopardy and OnLost. It has its own goroutine, so that these functions may take long and may close the
// process.
func (p *Process) runCallbacks() {
	for jeopardy := false; ; {
		until := p.left() - p.o.TTL/2 // jeopardy begins
		if now := until <= 0; now != jeopardy && p.ctx.Err() == nil {
			if jeopardy = now; p.o.OnJeopardy != nil {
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
		case <-p.ctx.Done():
			if err := p.Err(); err != ErrClosed && p.o.OnLost != nil {
				p.o.OnLost(err)
			}
			return
		}
	}
}

// The session is renewed after the beats-th part of its TTL. A renewal without a reply is cancelled after the
// patience-th part. This leaves time for two more, over new connections and perhaps to other nodes.
const (
	heartbeatsPerTTL        = 3
	heartbeatTimeoutDivisor = 6
	minHeartbeatTimeout     = 250 * time.Millisecond // longer than a slow round trip
	heartbeatBackoff        = 50 * time.Millisecond  // the first pause after a failed renewal; each further pause is twice as long
)

// keepAlive renews the session until the process ends. It has its own connection, because all connections of the pool
// may be waiting for replies.
func (p *Process) keepAlive() {
	limit := max(p.o.TTL/heartbeatTimeoutDivisor, minHeartbeatTimeout)
	each := max(limit/2, minHeartbeatTimeout) // time for each node when connecting
	l, failed := p.c.newDedicatedConn(each, 0), 0
	defer func() { l.close() }()
	again := heartbeatBackoff
	for wait := jitter(p.o.TTL / heartbeatsPerTTL); p.ctx.Err() == nil; {
		t := time.NewTimer(wait)
		select {
		case <-p.ctx.Done():
			return
		case <-t.C:
		case <-p.renewNow:
		}
		t.Stop()
		say := p.heartbeat
		if p.needsNewSession() {
			say = p.reopenSession
		}
		err := say(l, limit)
		if err == nil {
			wait, again, failed = jitter(p.o.TTL/heartbeatsPerTTL), heartbeatBackoff, 0
			continue
		}
		if isUnavailable(err) {
			l.close()
			failed++
			skip := 0 // the first node may be cut off from the cluster: start with another node every second time
			if failed%2 == 1 {
				skip = (failed + 1) / 2
			}
			l = p.c.newDedicatedConn(each, skip)
		}
		wait, again = jitter(again), min(2*again, limit)
	}
}

// heartbeat renews the session once. If the cluster reports losses, beat finds out which grants are lost. Only then does the
// reply prove that the process holds the rest.
func (p *Process) heartbeat(l *dedicatedConn, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(p.ctx, limit)
	defer cancel()
	id, sent := p.ID(), p.c.now()
	reply, err := numbers(l.do(ctx, "SESSION.KEEPALIVE", id))
	switch {
	case err != nil:
		return p.orLost(id, err)
	case len(reply) < 2:
		return errBadReply
	}
	p.mu.Lock()
	losses, orphansUntil := reply[1] > p.losses, time.Now().Before(p.orphansUntil)
	p.mu.Unlock()
	if losses || orphansUntil {
		if err := p.reconcile(l, max(limit, time.Second)); err != nil {
			return err
		}
	}
	p.mu.Lock()
	p.losses = reply[1]
	p.mu.Unlock()
	p.confirm(sent)
	return nil
}

// withProcess returns a context that ends with ctx and with the process.
func (p *Process) withProcess(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(p.ctx, func() { cancel(p.Err()) })
	return ctx, func() { stop(); cancel(nil) }
}

// stallTimeout is how long a call waits without progress. While the session lasts, an outage may still end well.
func (p *Process) stallTimeout() time.Duration { return max(p.c.timeout, p.o.TTL) }

// failure returns the error for a request that has failed with err: if the process has ended, the reason for that; if
// ctx has ended, the error of ctx with err.
func (p *Process) failure(ctx context.Context, err error) error {
	ended := ctx.Err()
	switch {
	case p.Err() != nil:
		return p.Err()
	case ended == nil || !isUnavailable(err):
		return err
	case errors.Is(err, ended):
		return ended
	}
	return fmt.Errorf("%w: %v", ended, err) // err says what the request was waiting for
}

// signal puts an element into a channel with a capacity of 1, unless it has one.
func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

func randomID() string {
	var b [8]byte
	rand.Read(b[:]) // never fails
	return hex.EncodeToString(b[:])
}
