package client

import (
	"context"
	"slices"
	"sync"

	"github.com/redis/go-redis/v9"
)

// result is the reply to a command, or its error as [Classify] returns it.
type result struct {
	value any
	err   error
}

// pipeline sends commands in one round trip, once. It returns as soon as ctx ends.
func (c *Client) pipeline(ctx context.Context, commands [][]any) []result {
	if len(commands) == 0 {
		return nil
	}
	results, err := prompt(ctx, func() ([]result, error) {
		pipe := c.redis.Pipeline()
		replies := make([]*redis.Cmd, len(commands))
		for i, args := range commands {
			replies[i] = pipe.Do(ctx, args...)
		}
		pipe.Exec(ctx) // each command has its own error
		results := make([]result, len(commands))
		for i, reply := range replies {
			v, err := reply.Result()
			results[i] = result{v, Classify(err)}
		}
		return results, nil
	})
	if err != nil {
		return slices.Repeat([]result{{err: err}}, len(commands))
	}
	return results
}

// persistAll is [Client.persist] for a pipeline: it resends the commands that were not answered.
func (c *Client) persistAll(ctx context.Context, commands [][]any) []result {
	if len(commands) == 1 {
		v, err := c.persist(ctx, commands[0]...)
		return []result{{v, err}}
	}
	results := slices.Repeat([]result{{err: ErrNotApplied}}, len(commands))
	c.inTime(ctx, func(ctx context.Context) (_ any, again error) {
		var open []int
		var resend [][]any
		for i, r := range results {
			if unanswered(r.err) {
				open, resend = append(open, i), append(resend, commands[i])
			}
		}
		for i, r := range c.pipeline(ctx, resend) {
			if results[open[i]] = r; unanswered(r.err) {
				again = r.err
			}
		}
		return nil, again
	})
	return results
}

// concurrency bounds the calls that cannot share a pipeline, such as those of [Update.Execute].
const concurrency = 8

// forEach calls f for 0 to n-1 concurrently. A single call runs in the caller's goroutine.
func forEach(n int, f func(i int)) {
	if n == 1 {
		f(0)
		return
	}
	next := make(chan int)
	var workers sync.WaitGroup
	for range min(concurrency, n) {
		workers.Go(func() {
			for i := range next {
				f(i)
			}
		})
	}
	for i := range n {
		next <- i
	}
	close(next)
	workers.Wait()
}
