package clients

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/go-redis/redis_rate/v10"
	"github.com/redis/go-redis/v9"

	"phonond/scripts/harness/proctest"
)

// redisRate checks the rate limiter that the manual recommends for a busy key. Its script reads TIME, and reads and
// writes the key, so concurrent calls must neither fail on a conflict nor spend the same allowance twice.
func redisRate(ctx context.Context, r *report) error {
	const calls = 400
	limit := redis_rate.Limit{Rate: 100, Burst: 100, Period: 24 * time.Hour} // nothing is replenished during the check
	var limiters []*redis_rate.Limiter
	for _, addr := range r.nodes {
		rdb := redis.NewClient(&redis.Options{Addr: addr, MaxRetries: -1, ReadTimeout: checkTimeout})
		defer rdb.Close()
		limiters = append(limiters, redis_rate.NewLimiter(rdb))
	}
	var allowed atomic.Int64
	err := proctest.Parallel(calls, func(i int) error {
		result, err := limiters[i%len(limiters)].Allow(ctx, "busy", limit)
		if err == nil {
			allowed.Add(int64(result.Allowed))
		}
		return err
	})
	if err != nil {
		return err
	}
	if got := allowed.Load(); got != int64(limit.Burst) {
		return fmt.Errorf("%d calls were allowed, want %d", got, limit.Burst)
	}
	r.ok(fmt.Sprintf("of %d concurrent calls on one key, none fails, and exactly %d are allowed", calls, limit.Burst))
	return nil
}
