package client

import (
	"context"
	"errors"
	"math/bits"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/redis/go-redis/v9"
)

// result is the reply to a command, or its error as [Classify] returns it.
type result struct {
	value any
	err   error
}

// pipeline sends commands in one round trip, without retrying. It returns as soon as ctx is done.
func (c *Client) pipeline(ctx context.Context, commands [][]any) []result {
	if len(commands) == 0 {
		return nil
	}
	results, err := runCancelable(ctx, func() ([]result, error) {
		pipe := c.redis.Pipeline()
		replies := make([]*redis.Cmd, len(commands))
		for i, args := range commands {
			replies[i] = pipe.Do(ctx, args...)
		}
		pipe.Exec(ctx) // the error is ignored, because each command carries its own
		results := make([]result, len(commands))
		for i, reply := range replies {
			v, err := reply.Result()
			results[i] = result{value: v, err: Classify(err)}
		}
		return results, nil
	})
	if err != nil {
		return slices.Repeat([]result{{err: err}}, len(commands))
	}
	return results
}

// pipelineRetrying is like [Client.doRetrying] for a pipeline: it resends the unanswered commands.
func (c *Client) pipelineRetrying(ctx context.Context, commands [][]any) []result {
	if len(commands) == 1 {
		v, err := c.doRetrying(ctx, commands[0]...)
		return []result{{value: v, err: err}}
	}

	results := slices.Repeat([]result{{err: ErrNotApplied}}, len(commands))
	c.retryWithTimeout(ctx, func(ctx context.Context) (_ any, again error) {
		var open []int
		var resend [][]any
		for i, r := range results {
			if isUnavailable(r.err) {
				open = append(open, i)
				resend = append(resend, commands[i])
			}
		}
		for i, r := range c.pipeline(ctx, resend) {
			if isUnavailable(r.err) {
				again = r.err
				if errors.Is(results[open[i]].err, ErrUnknownOutcome) {
					r.err = withOutcome(ErrUnknownOutcome, r.err) // an earlier attempt may have been applied
				}
			}
			results[open[i]] = r
		}
		return nil, again
	})
	return results
}

// maxPipelineBytes limits the total payload size of a pipeline with more than one command.
const maxPipelineBytes = 4 << 20

// window is the adaptive pipeline length for commands whose replies carry payloads. Payload sizes are unknown
// in advance, and a node disconnects a client with too much unread output, so the window shrinks after a broken
// pipeline and follows the observed sizes. The zero value is the largest window.
type window struct{ shift atomic.Int32 }

// The largest window has 1<<maxWindowShift commands. window.shift says how often that is halved.
const maxWindowShift = 10

func (w *window) size() int { return 1 << (maxWindowShift - w.shift.Load()) }

// observe adapts the window to the results of a pipeline. The window doubles, or shrinks to an eighth if a reply was
// lost. It is also capped, so that a window full of the largest payload seen fits into maxPipelineBytes.
func (w *window) observe(results []result) {
	size, largest := 2*w.size(), 1
	for _, r := range results {
		if errors.Is(r.err, ErrUnknownOutcome) {
			size = min(size, w.size()/8)
		}
		list, _ := r.value.([]any)
		for _, v := range list {
			payload, _ := v.(string)
			largest = max(largest, len(payload))
		}
	}
	if len(results) > 0 {
		size = max(min(size, maxPipelineBytes/largest, 1<<maxWindowShift), 1)
		w.shift.Store(int32(maxWindowShift + 1 - bits.Len(uint(size)))) // rounds size down to a power of two
	}
}

// concurrency bounds the calls that cannot share a pipeline, such as those of [Update.Execute].
const concurrency = 8

// forEach calls f for 0 to n-1, at most limit at a time. A single call runs in the caller's goroutine.
func forEach(n, limit int, f func(i int)) {
	if n == 1 {
		f(0)
		return
	}

	next := make(chan int)
	var workers sync.WaitGroup
	for range min(limit, n) {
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
