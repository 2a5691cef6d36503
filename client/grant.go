package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/client/internal/wire"
)

// grant is a lock, set of locks or number of permits that a process holds under one fencing token.
type grant struct {
	p          *Process
	kind       string // command prefix: LOCK or SEM
	keys       []string
	owner      string
	token      uint64
	delayed    bool // it stays unavailable for a while if it is lost
	ctx        context.Context
	end        context.CancelCauseFunc
	unregister func() // releases the owner name; see [Process.registerOwner]

	renewing  sync.Mutex
	stopTimer func() // cancels the timer of the grant's own TTL; nil without a TTL
}

// Token returns the fencing token, which is larger than that of every earlier grant of the key. Send it with
// each write to the protected storage, which should reject tokens below the highest it has seen: a suspended
// process keeps running for a moment before it notices that its lock is lost.
func (g *grant) Token() uint64 { return g.token }

// Context is cancelled when the grant is lost or not confirmed in time, with a cause that wraps [ErrLost] or
// [ErrSessionLost]. After a release, the cause is [context.Canceled].
func (g *grant) Context() context.Context { return g.ctx }

// Key returns the key, or the first of several.
func (g *grant) Key() string { return g.keys[0] }

// grantRequest describes the command that asks for a grant.
type grantRequest struct {
	command string // LOCK.ACQUIRE, LOCK.MULTI or SEM.ACQUIRE
	kind    string
	keys    []string
	ttl     time.Duration // the grant's own TTL; 0 means until the session ends
	delayed bool          // the options have a DELAY
	options []any
}

// args returns the command with its arguments.
func (q *grantRequest) args(session, owner string) []any {
	args := []any{q.command}
	if q.command == "LOCK.MULTI" {
		args = append(args, len(q.keys))
	}
	for _, k := range q.keys {
		args = append(args, k)
	}
	args = append(args, owner, milliseconds(q.ttl), "SESSION", session)
	return append(args, q.options...)
}

// waitMode says what a request does while others hold what it asks for.
type waitMode int

const (
	failIfHeld  waitMode = iota // return ErrNotAcquired
	queueIfHeld                 // wait in the cluster's queue until the context is done
)

// acquire obtains a grant, and watches for its loss.
func (p *Process) acquire(ctx context.Context, q grantRequest, mode waitMode) (*grant, error) {
	g := &grant{p: p, kind: q.kind, keys: q.keys, owner: p.newOwner(), delayed: q.delayed}
	g.unregister = p.registerOwner(g.owner)
	reply, t, sent, err := p.requestGrant(ctx, q, g.owner, mode)
	switch {
	case errors.Is(err, redis.Nil):
		err = ErrNotAcquired
	case err == nil && len(reply) != 3:
		err = wire.ErrBadReply
	}
	if err != nil {
		g.unregister()
		return nil, err
	}

	g.token = uint64(reply[0])
	p.mu.Lock()
	g.ctx, g.end = context.WithCancelCause(t.ctx)
	p.held[g] = struct{}{}
	p.mu.Unlock()
	p.listening.Do(func() { p.start(p.listen) })

	if q.ttl > 0 {
		err = g.startTTL(ctx, q.ttl, sent)
	}
	if ended := g.ended(); ended != nil { // the grant was lost before it was returned
		err = ended
	}
	if err != nil {
		g.release(ctx)
		return nil, err
	}
	return g, nil
}

// requestGrant sends the acquire command, which is idempotent per owner. It returns the send time, or the zero time if
// the command had to queue.
//
// The reply has the fencing token, the remaining TTL, and the number of holds or permits.
func (p *Process) requestGrant(
	ctx context.Context, q grantRequest, owner string, mode waitMode,
) (reply []int64, t *tenure, sent time.Time, err error) {
	reply, t, err = inSession(ctx, p, owner, heldByProgram, func(ctx context.Context, session string) ([]int64, error) {
		if mode == failIfHeld { // a non-blocking caller should not wait long for the cluster either
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, p.c.timeout)
			defer cancel()
		}

		// The first request does not wait, so it can use a pooled connection.
		args := q.args(session, owner)
		v, err := retry(ctx, func() (any, error) {
			sent = p.c.now()
			return p.noteUnknownOutcome(p.c.doCancelable(ctx, args...))
		})

		heldByOthers := errors.Is(err, redis.Nil)
		if heldByOthers && mode == queueIfHeld {
			v, err = p.waitForGrant(ctx, args...)
			sent = time.Time{}
		}
		return wire.Numbers(v, err)
	})
	return reply, t, sent, err
}

// waitForGrant sends an acquire command with WAIT and blocks until it is granted. If the connection breaks, it
// resends the command through another node.
func (p *Process) waitForGrant(ctx context.Context, args ...any) (any, error) {
	blocking := append(slices.Clip(args), "WAIT", 0)
	v, err := retry(ctx, func() (any, error) { return p.noteUnknownOutcome(p.c.wait(ctx, blocking...)) })
	return v, endedBy(ctx, err)
}

// startTTL schedules the local expiry of the grant, one TTL after the acquire request was sent. If the request had
// to queue, the start of the TTL is unknown, so startTTL renews the grant.
func (g *grant) startTTL(ctx context.Context, ttl time.Duration, sent time.Time) error {
	if sent.IsZero() {
		return g.renew(ctx, ttl)
	}
	g.renewing.Lock()
	defer g.renewing.Unlock()
	g.setExpiry(ttl, sent)
	return nil
}

// setExpiry schedules the loss of the grant at the end of its TTL. g.renewing must be held.
func (g *grant) setExpiry(ttl time.Duration, sent time.Time) {
	if g.stopTimer != nil {
		g.stopTimer()
	}
	g.stopTimer = g.p.c.at(sent.Add(validFor(ttl)), func() {
		g.lose(fmt.Errorf("%w: the TTL of %s expired", ErrLost, g.keys[0]))
	})
}

// renew sets the time left to ttl.
func (g *grant) renew(ctx context.Context, ttl time.Duration) error {
	g.renewing.Lock()
	defer g.renewing.Unlock()
	asking, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(g.ctx, func() { cancel(context.Cause(g.ctx)) })()

	sent := g.p.c.now()
	for _, key := range g.keys {
		n, err := wire.Number(g.p.c.doRetrying(asking, g.kind+".RENEW", key, wire.Uint(g.token), milliseconds(ttl)))
		if err == nil && n == 0 {
			g.lose(fmt.Errorf("%w: %s was revoked or expired", ErrLost, key))
		}
		if isUnavailable(err) {
			g.p.scheduleOrphanScan() // the renewal may have been applied; a background scan will release the grant
		}
		if ended := g.ended(); ended != nil {
			return ended
		}
		if err != nil {
			return err
		}
	}
	g.setExpiry(ttl, sent)
	return nil
}

// lose marks the grant as lost, and cancels its context with the given cause.
func (g *grant) lose(why error) {
	g.end(why)
	if g.forget() {
		g.unregister()
	}
}

// forget removes the grant from those that the process holds. It returns false if that was done already.
func (g *grant) forget() bool {
	g.p.mu.Lock()
	defer g.p.mu.Unlock()
	_, held := g.p.held[g]
	delete(g.p.held, g)
	return held
}

// ended returns why the grant is not held any more, or nil if it is.
func (g *grant) ended() error {
	why := context.Cause(g.ctx)
	if why == context.Canceled {
		return fmt.Errorf("%w: %s was released", ErrLost, g.keys[0])
	}
	return why
}

// release releases the grant, even if ctx is done. If the grant was already lost, it returns the cause.
func (g *grant) release(ctx context.Context) error {
	defer g.unregister()
	if !g.forget() {
		return g.ended()
	}

	g.end(context.Canceled)
	g.renewing.Lock()
	if g.stopTimer != nil {
		g.stopTimer()
	}
	g.renewing.Unlock()
	if why := context.Cause(g.ctx); why != context.Canceled {
		return why // the grant was already lost, or is released with its session
	}

	args := []any{g.kind + ".RELEASE", g.keys[0], wire.Uint(g.token)}
	for _, k := range g.keys[1:] {
		args = append(args, k)
	}

	// The release is idempotent: the token keeps it from releasing a newer grant.
	ctx, cancel := withGracePeriod(ctx)
	defer cancel()
	var sent atomic.Int32
	_, err := g.p.c.retryWithTimeout(ctx, func(ctx context.Context) (any, error) {
		return g.p.c.doHedged(ctx, &sent, args...)
	})
	switch {
	case errors.Is(err, redis.Nil) && sent.Load() == 1: // the only attempt found no such grant
		return fmt.Errorf("%w: %s", ErrLost, g.keys[0])
	case errors.Is(err, redis.Nil): // an earlier attempt has already released the grant
		return nil
	case isUnavailable(err):
		g.p.scheduleOrphanScan() // a background scan will release the grant once the cluster responds
	}
	return err
}
