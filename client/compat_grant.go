package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/redis/go-redis/v9"
)

// Up to 0.1.0, nodes: if a blocked acquire command is resent and the leader grants the first request, it never answers
// the second.

// pollInterval is how often legacyAlsoPoll polls while a resent request is queued.
const pollInterval = time.Second

// legacyAlsoPoll returns the result of resend, unless polling finds the grant first.
func (p *Process) legacyAlsoPoll(ctx context.Context, resend func(context.Context) (any, error), args []any) (any, error) {
	poll := func(ctx context.Context) (any, error) { return p.pollForGrant(ctx, args) }
	return race(ctx, resend, poll)
}

// pollForGrant repeats an acquire command without WAIT until the cluster grants it or replies with an error.
func (p *Process) pollForGrant(ctx context.Context, args []any) (any, error) {
	for pause(ctx, pollInterval) {
		v, err := p.noteUnknownOutcome(p.c.doCancelable(ctx, args...))
		if !isUnavailable(err) && !errors.Is(err, redis.Nil) {
			return v, err
		}
	}
	return nil, fmt.Errorf("%w: %w", ErrUnknownOutcome, context.Cause(ctx))
}
