package client

import (
	"context"
	"errors"
	"fmt"
	"path"
	"strings"
	"sync/atomic"

	"github.com/redis/go-redis/v9"

	"phonond/client/internal/wire"
)

// Reference is a counted reference to a resource, released at the latest when its session ends. The count
// includes clients of the Python library phonon.
//
// Those clients remove references that have been unused for half an hour. If they share the resource, call
// [Reference.TimesModified] periodically to keep a reference longer.
type Reference struct {
	p          *Process
	resource   string
	owner      string
	generation uint64
	unregister func()                 // releases the owner name; see [Process.registerOwner]
	tenure     atomic.Pointer[tenure] // in which it was last acquired; nil until generation is set
	suspect    atomic.Bool            // the cluster may have removed it since, so a cache must acquire it again
	released   atomic.Bool
}

// Reference acquires a reference to a resource. The key named resource may hold its payload, the data that the
// processes share. A process may hold several references to a resource; each counts and must be released. The
// errors are those of [Process.Lock], and [ErrBackpressure].
func (p *Process) Reference(ctx context.Context, resource string) (*Reference, error) {
	r := p.newReference(resource)
	if err := r.take(ctx, heldByProgram); err != nil {
		r.unregister()
		return nil, err
	}
	return r, nil
}

// newReference returns a reference that is not acquired yet.
func (p *Process) newReference(resource string) *Reference {
	r := &Reference{p: p, resource: resource, owner: p.newOwner()}
	r.unregister = p.registerOwner(r.owner)
	return r
}

// take acquires the reference. It is idempotent per owner.
func (r *Reference) take(ctx context.Context, as ownerState) error {
	reply, t, err := inSession(ctx, r.p, r.owner, as, func(asking context.Context, session string) ([]int64, error) {
		return retry(asking, func() ([]int64, error) {
			v, err := r.p.c.doCancelable(asking, "REF.ACQUIRE", r.resource, r.owner, "SESSION", session)
			return wire.Numbers(r.p.noteUnknownOutcome(v, err))
		})
	})
	if err != nil {
		return wrapBackpressure(err)
	}
	return r.acquired(reply, t)
}

// acquired records the reply to a REF.ACQUIRE that [Process.keep] has accepted.
//
// The reply has the reference count and the generation.
func (r *Reference) acquired(reply []int64, t *tenure) error {
	if len(reply) != 2 {
		return wire.ErrBadReply
	}
	r.generation = uint64(reply[1])
	r.tenure.Store(t)
	r.suspect.Store(false)
	return nil
}

// isHeld reports whether the reference has been acquired, and is not known to be lost.
func (r *Reference) isHeld() bool {
	t := r.tenure.Load()
	return t != nil && t.ctx.Err() == nil && !r.suspect.Load()
}

// The cluster keeps auxiliary keys for a resource R, such as R.lock, and places them in R's group by their suffix. If a
// resource's own name has such a suffix, it is mistaken for an auxiliary key. It can then be placed in another group
// than its real auxiliary keys, and its commands fail with CROSSSLOT. A cache then appends escapeSuffix to the name, as
// the Python client does.
const escapeSuffix = "\x1f"

func endsLikeAuxiliaryKey(resource string) bool {
	switch path.Ext(resource) {
	case ".lock", ".nodelist", ".refcount", ".times_modified", ".reflist", ".completions":
		return true
	}
	return false
}

// escape appends escapeSuffix to the resource if err calls for that, and reports whether it did. The caller should then
// try again. The reference must not be held.
func (r *Reference) escape(err error) bool {
	if !redis.HasErrorPrefix(err, "CROSSSLOT") || !endsLikeAuxiliaryKey(r.resource) {
		return false
	}
	r.resource += escapeSuffix
	return true
}

func unescaped(resource string) string {
	if plain, ok := strings.CutSuffix(resource, escapeSuffix); ok && endsLikeAuxiliaryKey(plain) {
		return plain
	}
	return resource
}

// acquireAll makes one attempt to acquire each of a cache's references, in one pipeline.
func (p *Process) acquireAll(ctx context.Context, refs []*Reference) []error {
	session := p.ID()
	commands := make([][]any, len(refs))
	errs := make([]error, len(refs))
	for i, r := range refs {
		commands[i] = []any{"REF.ACQUIRE", r.resource, r.owner, "SESSION", session}
	}
	for i, answer := range p.c.pipeline(ctx, commands) {
		reply, err := wire.Numbers(p.noteUnknownOutcome(answer.value, answer.err))
		err = p.wrapSessionLost(session, err)
		var t *tenure
		if err == nil {
			t = p.keep(refs[i].owner, session, heldByCache)
		}
		switch {
		case t != nil:
			errs[i] = refs[i].acquired(reply, t)
		case err == nil:
			signal(p.renewNow)
			errs[i] = errUnconfirmed
		case errors.Is(err, ErrSessionLost):
			signal(p.renewNow)
			errs[i] = errNoSession
		default:
			errs[i] = err
		}
	}
	return errs
}

// The errors of a request that can succeed once a heartbeat has confirmed or replaced the session.
var (
	errUnconfirmed = fmt.Errorf("%w: the session is unconfirmed", ErrNotApplied)
	errNoSession   = fmt.Errorf("%w: the session has ended", ErrNotApplied)
)

// wrapBackpressure wraps an error in ErrBackpressure if it means that the resource's queue of completions is full.
func wrapBackpressure(err error) error {
	if wire.IsQueueFull(err) {
		return fmt.Errorf("%w: %w: %w", ErrNotApplied, ErrBackpressure, err)
	}
	return err
}

// Resource returns the name of the resource.
func (r *Reference) Resource() string { return r.resource }

// Generation identifies the resource's current period of use. A new, higher generation starts whenever an
// unreferenced resource gets a reference.
func (r *Reference) Generation() uint64 { return r.generation }

// Count returns the number of references to the resource.
func (r *Reference) Count(ctx context.Context) (int, error) {
	n, err := wire.Number(r.p.c.doRetrying(ctx, "REF.COUNT", r.resource))
	return int(n), err
}

// Lock acquires the resource's lock, the same one that the Python library phonon uses.
func (r *Reference) Lock(ctx context.Context) (*Lock, error) {
	return r.p.Lock(ctx, r.resource+".lock", LockOptions{})
}

// Modified increments and returns the resource's modification count. After [ErrUnknownOutcome], the increment
// may have been applied. [ErrLost] means that the reference is gone.
func (r *Reference) Modified(ctx context.Context) (int64, error) {
	return r.touch(r.p.c.doCancelable(ctx, "REF.TOUCH", r.resource, r.owner, "MODIFIED"))
}

// TimesModified returns the resource's modification count in this generation. [ErrLost] means that the
// reference is gone.
func (r *Reference) TimesModified(ctx context.Context) (int64, error) {
	return r.touch(r.p.c.doRetrying(ctx, "REF.TOUCH", r.resource, r.owner))
}

// touch returns the modification count in a reply of REF.TOUCH: reference count, modification count, generation.
func (r *Reference) touch(v any, err error) (int64, error) {
	reply, err := wire.Numbers(v, err)
	switch {
	case errors.Is(err, redis.Nil):
		return 0, fmt.Errorf("%w: the reference to %s", ErrLost, r.resource)
	case err != nil:
		return 0, err
	case len(reply) != 3:
		return 0, wire.ErrBadReply
	}
	return reply[1], nil
}

// Release releases the reference, even if ctx is done. If it was the last one, Release calls complete and
// returns true with its error. It first waits for the resource's older completions, executing those that have
// no executor and waiting out their backoff; meanwhile another process may execute this one. The error wraps
// [ErrDeadLetter] if the completion has become a dead letter.
//
// If complete is nil, the completion is deferred to a process that uses [Process.OnCompletion]. If the resource
// gets a new reference first, the payload carries over to the new generation instead. A second Release does
// nothing.
func (r *Reference) Release(ctx context.Context, complete Complete) (last bool, err error) {
	if r.released.Swap(true) {
		return false, nil
	}
	defer r.unregister()
	if lost := context.Cause(r.tenure.Load().ctx); lost != nil {
		return false, lost
	}
	later, cancel := withGracePeriod(ctx)
	defer cancel()
	if complete == nil {
		_, last, err = r.p.abandon(later, r.resource, r.owner)
		return last, err
	}

	c, last, err := r.p.dereference(later, r.resource, r.owner)
	if err != nil || !last {
		return false, err
	}
	request := claimRequest{resource: r.resource, until: c.Generation}
	return true, r.p.completeUntil(ctx, request, r.claimOf(c, ""), complete)
}

// claimOf returns the claim that the release of the reference has won, or nil if c has no token. The claim inherits the
// reference's owner name, which counts as holding a grant. Losing the session therefore ends the tenure, whose context
// can serve as the claim's lease.
func (r *Reference) claimOf(c Completion, recordType string) *job {
	if c.Token == 0 {
		return nil
	}
	return &job{Completion: c, recordType: recordType, lease: r.tenure.Load().ctx, unregister: r.unregister, fresh: true}
}

// abandon releases a reference. If it was the last, another process must store the resource's payload.
func (p *Process) abandon(ctx context.Context, resource, owner string) (c Completion, last bool, err error) {
	c, last, err = p.dereference(ctx, resource, owner, "DEFER")
	if c.Token != 0 { // an earlier release by this owner may have won a claim, which it will not execute
		if _, err := p.c.doRetrying(ctx, "REF.YIELD", resource, wire.Uint(c.Token)); isUnavailable(err) {
			p.scheduleOrphanScan()
		}
	}
	return c, last, err
}

// dereference sends REF.RELEASE. If the reference was the last, it returns the resource's final payload.
func (p *Process) dereference(
	ctx context.Context, resource, owner string, options ...any,
) (c Completion, last bool, err error) {
	if err := p.ended(); err != nil {
		return c, false, err
	}
	// REF.RELEASE is idempotent: a retry after releasing the last reference gets the same reply.
	reply, err := p.c.doRetrying(ctx, append([]any{"REF.RELEASE", resource, owner}, options...)...)
	switch {
	case errors.Is(err, redis.Nil):
		return c, false, nil // an earlier attempt has released the reference, or the cluster has removed it
	case err != nil:
		if isUnavailable(err) {
			p.scheduleOrphanScan()
		}
		return c, false, err
	}
	return parseRelease(resource, reply)
}

// parseRelease parses the reply to REF.RELEASE. last reports whether the last reference was released.
//
//	references generation-ended times-modified generation token payload
//
// The token and the payload are set only if the caller must execute the completion.
func parseRelease(resource string, reply any) (c Completion, last bool, err error) {
	list, ok := reply.([]any)
	if !ok || len(list) != 6 {
		return c, false, wire.ErrBadReply
	}
	ns, err := wire.Numbers(list[:4], nil)
	if err != nil {
		return c, false, err
	}
	token, _ := list[4].(int64)
	c = Completion{
		Resource:      resource,
		TimesModified: ns[2],
		Generation:    uint64(ns[3]),
		Token:         uint64(token),
		Payload:       payloadOf(list[5]),
	}
	return c, ns[1] == 1, nil
}

// payloadOf converts the payload field of a reply to bytes. It returns nil only if there is no payload.
func payloadOf(reply any) []byte {
	if payload, ok := reply.(string); ok {
		return append([]byte{}, payload...)
	}
	return nil
}
