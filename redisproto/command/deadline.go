package command

import (
	"context"
	"time"
)

type spentKey struct{}

// WithSpent records that the calls that run under ctx have already waited for d.
func WithSpent(ctx context.Context, d time.Duration) context.Context {
	if d == 0 {
		return ctx
	}
	return context.WithValue(ctx, spentKey{}, d)
}

// Deadline returns when calls that may wait for timeout in all must be answered: see [WithSpent].
func Deadline(ctx context.Context, timeout time.Duration) time.Time {
	spent, _ := ctx.Value(spentKey{}).(time.Duration)
	return time.Now().Add(timeout - spent)
}
