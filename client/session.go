package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/client/internal/wire"
)

// session is a process's current session. If it is lost, the process opens another.
type session struct {
	id  string
	ctx context.Context // cancelled when the session is replaced or the process ends
	end context.CancelFunc
	// lease is cancelled once the session may have expired. A later successful heartbeat replaces it.
	lease    context.Context
	endLease context.CancelFunc
	// over is set once the session has ended, or its grants were reported lost. Late heartbeat replies are then ignored.
	over bool
	// mustExpire is set if it was lost with a lock that has a delay. Closing it would count as a release, which has none.
	mustExpire bool
}

func (p *Process) current() session {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.session
}

// openSession opens a session, which lasts at least one TTL from the returned send time.
func (p *Process) openSession(do func(args ...any) (any, error)) (id string, sent time.Time, err error) {
	// The client chooses the id, so that a retry does not open a second session. The TTL starts no earlier than
	// the first request.
	sent = p.c.now()
	id, err = wire.Text(do("SESSION.OPEN", milliseconds(p.o.TTL), "ID", randomID(), "NAME", p.o.Name, "META", p.o.Meta))
	// If opening was slow, much of the TTL may have elapsed. Renew the session until a reply comes promptly.
	for err == nil && p.c.now().Sub(sent) > p.o.TTL/heartbeatsPerTTL {
		sent = p.c.now()
		_, err = do("SESSION.KEEPALIVE", id)
	}
	return id, sent, err
}

// begin installs a newly opened session.
func (p *Process) begin(id string, sent time.Time) {
	p.mu.Lock()
	if p.session.end != nil {
		p.session.end()
	}
	p.session = session{id: id}
	p.losses = 0
	p.session.ctx, p.session.end = context.WithCancel(p.ctx)
	p.session.lease, p.session.endLease = context.WithCancel(p.session.ctx)
	p.mu.Unlock()
	p.confirm(sent)
}

// needsNewSession reports whether the session has or may have expired while the process holds nothing.
func (p *Process) needsNewSession() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.ctx.Err() == nil && !p.isConfirmed() && !p.holds()
}

// reopenSession replaces the session with a new one.
func (p *Process) reopenSession(conn *dedicatedConn, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(p.ctx, limit)
	defer cancel()
	id, sent, err := p.openSession(func(args ...any) (any, error) { return conn.do(ctx, args...) })
	if err != nil {
		return err
	}
	old := p.current()
	p.countUnclosed(1)
	p.begin(id, sent)
	if old.mustExpire {
		return nil
	}
	// Close the old session: it may still exist and hold grants that this process no longer tracks.
	p.start(func() {
		if _, err := p.c.doRetrying(p.ctx, "SESSION.CLOSE", old.id); err == nil {
			p.countUnclosed(-1)
		}
	})
	return nil
}

// countUnclosed changes and returns the number of replaced sessions that the cluster may still have.
func (p *Process) countUnclosed(change int) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.unclosed += change
	return p.unclosed
}

// confirm extends the session's validity to one TTL after the given send time of a successful request.
func (p *Process) confirm(sent time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.session.over {
		return
	}
	if until := sent.Add(validFor(p.o.TTL)); until.After(p.validUntil) {
		p.validUntil = until
		p.valid = true
		if p.session.lease.Err() != nil {
			p.session.lease, p.session.endLease = context.WithCancel(p.session.ctx)
		}
		p.stopTimer()
		p.stopTimer = p.c.at(until, func() { p.expire(until) })
	}
	signal(p.confirmed)
}

// left returns how much longer the session is certain to last.
func (p *Process) left() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.c.until(p.validUntil)
}

// expire runs at the given time, when the session's validity ends. Unless a heartbeat has extended it since,
// the process loses all that it holds.
func (p *Process) expire(until time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.validUntil.Equal(until) {
		p.valid = false
		p.session.endLease()
		p.loseHoldings(fmt.Errorf("%w: not confirmed by any node for %v", ErrSessionLost, p.o.TTL))
	}
}

// isConfirmed reports whether the session is known to exist. p.mu must be held.
func (p *Process) isConfirmed() bool {
	// Check the clock, since expire runs late after a suspension.
	return p.valid && !p.session.over && p.c.until(p.validUntil) > 0
}

// wrapSessionLost wraps an error in ErrSessionLost if it means that the session has ended. If this is the current
// session, the process loses all that it holds.
func (p *Process) wrapSessionLost(id string, err error) error {
	if !redis.HasErrorPrefix(err, "NOSESSION") {
		return err
	}
	err = fmt.Errorf("%w: %w", ErrSessionLost, err)
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.session.id == id {
		p.session.over = true
		p.session.endLease()
		p.loseHoldings(err)
	}
	return err
}

// inSession calls ask, which must be idempotent, to acquire a grant for owner in the current session. If the
// session is lost before that completes, it retries in the next session. But the program's own request fails if the
// program has lost another grant, on which it may depend.
func inSession[T any](
	ctx context.Context, p *Process, owner string, as ownerState, ask func(ctx context.Context, id string) (T, error),
) (none T, _ *tenure, _ error) {
	asking, cancel := context.WithCancel(ctx)
	defer cancel()
	interrupted := p.ctx
	if as == heldByProgram {
		interrupted = p.currentTenure().program
	}
	defer context.AfterFunc(interrupted, cancel)()
	failure := func(err error) error { return cmp.Or(context.Cause(interrupted), p.failure(ctx, err)) }

	for {
		s := p.current()
		during, cancel := context.WithCancel(asking)
		stop := context.AfterFunc(s.ctx, cancel)
		v, err := ask(during, s.id)
		stop()
		cancel()
		if err == nil {
			if t := p.keep(owner, s.id, as); t != nil {
				return v, t, nil
			}
		}

		err = p.wrapSessionLost(s.id, err)
		sessionLost := s.ctx.Err() != nil || errors.Is(err, ErrSessionLost)
		if err != nil && !sessionLost {
			return none, nil, failure(err)
		}
		// The session is lost or unconfirmed, so even a successful reply cannot be relied on. A heartbeat will confirm
		// the session or replace it, and then the request is repeated.
		signal(p.renewNow)
		if !pause(asking, jitter(retryEvery)) {
			p.scheduleOrphanScan() // the request may have been granted; a background scan then releases the grant
			return none, nil, failure(fmt.Errorf("%w: %w", ErrUnknownOutcome, context.Cause(asking)))
		}
	}
}
