package client

import (
	"context"
	"time"
)

// now returns a time that includes the time for which the machine was suspended, like the time of the cluster. The
// monotonic clock of [time.Now] stops meanwhile. Compare the result only with other results of now.
func (c *Client) now() time.Time { return time.Now().Add(c.asleep()) }

// until returns the time that is left until now returns t.
func (c *Client) until(t time.Time) time.Duration { return t.Sub(c.now()) }

// clockPollInterval is the longest time after a suspension until at notices that the time has come. Timers stop during a
// suspension, too.
const clockPollInterval = 500 * time.Millisecond

// at calls f when now reaches t, unless stop is called before.
func (c *Client) at(t time.Time, f func()) (stop func()) {
	ctx, stop := context.WithCancel(context.Background())
	var look func()
	wait := func(left time.Duration) { time.AfterFunc(min(left, clockPollInterval), look) }
	look = func() {
		left := c.until(t)
		switch {
		case ctx.Err() != nil:
		case left > 0:
			wait(left)
		default:
			f()
		}
	}
	wait(c.until(t))
	return stop
}
