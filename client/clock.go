package client

import (
	"context"
	"time"
)

// now returns a monotonic time that, like the cluster's clock and unlike [time.Now], keeps running while the
// machine is suspended. Compare the result only with other results of now.
func (c *Client) now() time.Time { return time.Now().Add(c.asleep()) }

// until is like [time.Until], but uses the clock of [Client.now].
func (c *Client) until(t time.Time) time.Duration { return t.Sub(c.now()) }

// clockPollInterval bounds how late [Client.at] fires after a suspension, during which timers stop.
const clockPollInterval = 500 * time.Millisecond

// at calls f when [Client.now] reaches t, unless stop is called first.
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

// milliseconds converts a duration for a command. It rounds away from 0, which has a special meaning.
func milliseconds(d time.Duration) int64 {
	ms := d.Milliseconds()
	switch {
	case d%time.Millisecond > 0:
		ms++
	case d%time.Millisecond < 0:
		ms--
	}
	return ms
}
