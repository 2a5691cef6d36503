package client

import (
	"context"
	"errors"
	"iter"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/client/internal/wire"
)

// Election is a leader election. The leader is the holder of a lock.
type Election struct {
	p          *Process
	key, value string
}

// Election returns the election at key. While this process leads, others see value, such as its address.
func (p *Process) Election(key, value string) Election { return Election{p: p, key: key, value: value} }

// Campaign waits until this process is the leader, and calls lead, whose context is cancelled before another process
// leads. After such a loss, and through outages, it campaigns again.
//
// It returns when ctx is done or the process is closed, or with the result of lead if that returns while it leads.
func (e Election) Campaign(ctx context.Context, lead func(ctx context.Context, l *Lock) error) error {
	for {
		var called, lost bool
		var result error
		err := e.p.WithLock(ctx, e.key, func(ctx context.Context, l *Lock) error {
			called = true
			result = lead(ctx, l)
			why := context.Cause(l.Context())
			lost = why != nil && why != context.Canceled // which follows a release by lead itself
			return result
		}, LockOptions{Meta: e.value})

		switch {
		case called && !lost:
			return result // if the release has failed, the process repeats it in the background
		case ctx.Err() != nil:
			return ctx.Err()
		case e.p.ended() != nil:
			return e.p.ended()
		case !called && !isTransient(err) && !errors.Is(err, ErrLost):
			return err
		}
		pause(ctx, jitter(retryEvery))
	}
}

// Leader returns the value of the leader. ok is false if nobody leads.
func (e Election) Leader(ctx context.Context) (value string, ok bool, err error) {
	info, err := e.p.c.Admin().Lock(ctx, e.key)
	if errors.Is(err, redis.Nil) {
		return "", false, nil
	}
	if err != nil || len(info.Holders) == 0 { // a lost lock has no holder during its delay
		return "", false, err
	}
	return info.Holders[0].Meta, true, nil
}

// observeTimeout is how long [Election.Observe] waits for an event. A recovery or FLUSHALL ends a lock without one.
const observeTimeout = 10 * time.Second

// Observe yields the value of the leader, or "" while there is none: at once, and whenever it changes. It may skip a
// short leadership. It goes on through outages, and ends with an error if ctx is done, the process is closed, or the
// cluster refuses a command.
func (e Election) Observe(ctx context.Context) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		ctx, cancel := e.p.withProcess(ctx)
		defer cancel()
		var last *string
		for {
			var cursor string
			leader, err := retry(ctx, func() (leader string, err error) {
				if cursor, err = e.cursor(ctx); err == nil { // first, so that no change is missed
					leader, _, err = e.Leader(ctx)
				}
				return leader, err
			})
			if err != nil {
				yield("", endedBy(ctx, err))
				return
			}
			if (last == nil || *last != leader) && !yield(leader, nil) {
				return
			}
			last = &leader

			waiting, stop := context.WithTimeout(ctx, observeTimeout+e.p.c.timeout)
			_, err = e.p.c.wait(waiting, "EVENTS", e.key, "FROM", cursor, "COUNT", 1, "BLOCK", milliseconds(observeTimeout))
			stop()
			if err != nil { // if it lasts, the next round meets it too
				pause(ctx, jitter(retryEvery))
			}
		}
	}
}

// cursor returns the position after the latest event.
func (e Election) cursor(ctx context.Context) (string, error) {
	reply, err := e.p.c.doCancelable(ctx, "EVENTS", e.key, "FROM", "$")
	if list, _ := reply.([]any); len(list) > 0 {
		reply = list[0]
	}
	return wire.Text(reply, err)
}
