package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"phonond/client/internal/wire"
)

// LockOptions configures a lock. The zero value is an exclusive lock held until it is released or the session
// ends. Durations are rounded up to milliseconds.
//
// Each method that acquires a lock by its key takes one LockOptions, which [Process.WithLock] lets you omit.
type LockOptions struct {
	// Shared acquires the lock in shared mode, together with other Shared holders.
	Shared bool
	// TTL limits how long the lock is held; [Lock.Renew] restarts it. Default 0: until the session ends.
	TTL time.Duration
	// Delay keeps the lock unavailable for this long after it is lost rather than released, so that the holder
	// can notice. Default 0.
	Delay time.Duration
	// Meta describes the holder in at most 4096 bytes, such as a leader's address. [admin.Admin.Lock] returns it.
	Meta string
}

func (o LockOptions) args() []any {
	var list []any
	if o.Shared {
		list = append(list, "SHARED")
	}
	if o.Delay > 0 {
		list = append(list, "DELAY", milliseconds(o.Delay))
	}
	return wire.WithOptional(list, "META", o.Meta)
}

// Lock is a lock that this process holds, or several locks with one token.
type Lock struct{ *grant }

// Lock blocks until it acquires the lock at key. Waiters are served in FIFO order. It is the same lock that
// Redis clients take with SET NX. Like a [sync.Mutex], it is not reentrant.
//
// If ctx is done first, Lock returns its error immediately, and a grant that arrives later is released in the
// background. Lock keeps waiting through an outage, unless the process loses another of the program's locks, permits or
// references. It then returns [ErrSessionLost].
func (p *Process) Lock(ctx context.Context, key string, o LockOptions) (*Lock, error) {
	return p.lock(ctx, []string{key}, o, queueIfHeld)
}

// TryLock is like [Process.Lock], but returns [ErrNotAcquired] instead of waiting.
func (p *Process) TryLock(ctx context.Context, key string, o LockOptions) (*Lock, error) {
	return p.lock(ctx, []string{key}, o, failIfHeld)
}

// LockAll blocks until all keys are free and acquires them atomically under one token, so callers cannot
// deadlock. The keys must be in one region, or the cluster replies CROSSSLOT. That always holds for keys with
// the same {hash tag}, and for all keys if the cluster neither spreads keys nor has placement rules.
func (p *Process) LockAll(ctx context.Context, keys []string, o LockOptions) (*Lock, error) {
	return p.lock(ctx, keys, o, queueIfHeld)
}

func (p *Process) lock(ctx context.Context, keys []string, o LockOptions, mode waitMode) (*Lock, error) {
	q := grantRequest{command: "LOCK.ACQUIRE", kind: "LOCK", keys: slices.Clone(keys), ttl: o.TTL, options: o.args()}
	q.delayed = o.Delay > 0
	if len(keys) != 1 {
		q.command = "LOCK.MULTI"
	}
	g, err := p.acquire(ctx, q, mode)
	if err != nil {
		return nil, err
	}
	return &Lock{g}, nil
}

// WithLock acquires the lock, calls f, and releases the lock, even if f panics. f's context is cancelled if the
// lock is lost. WithLock returns f's error, which also wraps [ErrLost] or [ErrSessionLost] if the lock was lost
// before f returned. If the options have a TTL, f must call [Lock.Renew] to run longer. The options may be omitted; a
// second LockOptions is an [ErrConfig].
func (p *Process) WithLock(
	ctx context.Context, key string, f func(ctx context.Context, l *Lock) error, options ...LockOptions,
) (err error) {
	var o LockOptions
	switch len(options) {
	case 0:
	case 1:
		o = options[0]
	default:
		return fmt.Errorf("%w: WithLock takes one LockOptions, not %d", ErrConfig, len(options))
	}

	l, err := p.Lock(ctx, key, o)
	if err != nil {
		return err
	}
	defer func() {
		if context.Cause(l.Context()) == context.Canceled {
			return // f has released the lock itself
		}
		released := l.Unlock(ctx)
		switch {
		case err == nil:
			err = released
		case errors.Is(released, ErrLost) || errors.Is(released, ErrSessionLost):
			err = fmt.Errorf("%w: %w", released, err)
		}
	}()

	inner, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(l.Context(), func() { cancel(context.Cause(l.Context())) })()
	return f(inner, l)
}

// Unlock releases the lock. If ctx is done, it still tries for up to five seconds. If no node responds in that
// time or within [Config.Timeout], it returns an error and the lock is released in the background.
//
// An error that wraps [ErrLost] or [ErrSessionLost] means that the lock was already lost, so another process
// may have held it. A second Unlock also returns [ErrLost].
func (l *Lock) Unlock(ctx context.Context) error { return l.release(ctx) }

// Renew resets the lock's TTL to ttl, at least 1 ms. The lock is still released when the session ends. If the
// lock was lost, the error wraps [ErrLost].
func (l *Lock) Renew(ctx context.Context, ttl time.Duration) error { return l.renew(ctx, ttl) }

// RWLock is a reader/writer lock.
type RWLock struct {
	p   *Process
	key string
}

// RWLock returns the reader/writer lock at key. Readers that arrive after a waiting writer queue behind it.
func (p *Process) RWLock(key string) RWLock { return RWLock{p: p, key: key} }

// RLock blocks until it acquires the lock in shared mode.
func (rw RWLock) RLock(ctx context.Context) (*Lock, error) {
	return rw.p.Lock(ctx, rw.key, LockOptions{Shared: true})
}

// Lock blocks until it acquires the lock exclusively.
func (rw RWLock) Lock(ctx context.Context) (*Lock, error) {
	return rw.p.Lock(ctx, rw.key, LockOptions{})
}

// Semaphore is a counting semaphore shared by processes.
type Semaphore struct {
	p     *Process
	key   string
	limit int
	meta  string
}

// Semaphore returns the semaphore at key with limit permits, at least 1. Each request is granted by its own
// limit, so a rolling deployment can change it. A limit that an operator has set with SEM.LIMIT prevails.
func (p *Process) Semaphore(key string, limit int) Semaphore {
	return Semaphore{p: p, key: key, limit: limit}
}

// WithMeta returns the same semaphore, but its permits carry a text for operators: see [LockOptions.Meta].
func (s Semaphore) WithMeta(meta string) Semaphore {
	s.meta = meta
	return s
}

// Permits are permits of a semaphore that this process holds.
type Permits struct{ *grant }

// Acquire blocks until it acquires n permits. Waiters are served in FIFO order. Its errors are those of
// [Process.Lock].
func (s Semaphore) Acquire(ctx context.Context, n int) (*Permits, error) {
	return s.acquire(ctx, n, queueIfHeld)
}

// TryAcquire acquires n permits, or returns [ErrNotAcquired] without waiting if fewer are free.
func (s Semaphore) TryAcquire(ctx context.Context, n int) (*Permits, error) {
	return s.acquire(ctx, n, failIfHeld)
}

func (s Semaphore) acquire(ctx context.Context, n int, mode waitMode) (*Permits, error) {
	g, err := s.p.acquire(ctx, grantRequest{
		command: "SEM.ACQUIRE",
		kind:    "SEM",
		keys:    []string{s.key},
		options: wire.WithOptional([]any{"LIMIT", s.limit, "PERMITS", n}, "META", s.meta),
	}, mode)
	if err != nil {
		return nil, err
	}
	return &Permits{g}, nil
}

// Release releases the permits. Its errors are those of [Lock.Unlock].
func (p *Permits) Release(ctx context.Context) error { return p.release(ctx) }
