package bulk

import (
	"context"
	"errors"
	"time"

	"phonond/redisproto/errprefix"
)

// RemoteRate returns a RateFunc that sends the subcommand TRAFFIC of command through do. If the user lacks the
// permission, the work runs at full speed.
func RemoteRate(do func(context.Context, ...any) (any, error), command string) RateFunc {
	return func(ctx context.Context) (int64, error) {
		reply, err := do(ctx, command, "TRAFFIC")
		if errprefix.Denied.Matches(err) {
			return 0, errors.ErrUnsupported // asking again would flood the error statistics and the audit log
		}
		rate, _ := reply.(int64)
		return rate, err
	}
}

// CounterRate returns a RateFunc that briefly watches a counter of commands.
func CounterRate(count func() int64) RateFunc {
	const window = 50 * time.Millisecond
	return func(ctx context.Context) (int64, error) {
		before := count()
		began := time.Now()
		select {
		case <-time.After(window):
			return int64(float64(count()-before) / time.Since(began).Seconds()), nil
		case <-ctx.Done():
			return 0, ctx.Err()
		}
	}
}
