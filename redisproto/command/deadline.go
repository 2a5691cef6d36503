package command

import (
	"context"
	"time"
)

type spentKey struct{}

// WithSpent records that the calls that run under ctx have already waited for d.
func WithSpent(ctx context.Context, d time.Duration) context.Context {
	if d <= 0 {
		return ctx
	}
	return context.WithValue(ctx, spentKey{}, d)
}

// Remaining returns what is left of the calls' timeout: see [WithSpent].
func Remaining(ctx context.Context, timeout time.Duration) time.Duration {
	spent, _ := ctx.Value(spentKey{}).(time.Duration)
	return timeout - spent
}
