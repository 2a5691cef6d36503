package transfer

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/client"
	"phonond/cmd/internal/poll"
)

// page is the result of one SCAN, or a range of a file.
type page struct {
	from, to scanPosition
	keys     []item
	part     *atomic.Int64 // the number of keys in this page that are done, for Progress
}

// walk calls visit, from concurrent workers, for every page of the source that the state does not mark as done.
func (c *Copier) walk(ctx context.Context, visit func(context.Context, page) (Tally, error)) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	pages := make(chan page)
	var workers, checkpointer sync.WaitGroup
	for i := range c.parts {
		workers.Go(func() {
			for p := range pages {
				var t Tally
				p.part = &c.parts[i]
				err := c.retry(ctx, func() (err error) {
					p.part.Store(0)
					t, err = visit(ctx, p)
					return err
				})
				if err != nil {
					cancel(err)
					return
				}
				c.pageDone(p, t)
			}
		})
	}

	working, stop := context.WithCancel(context.WithoutCancel(ctx)) // the last checkpoint must follow the last page
	checkpointer.Go(func() { c.checkpointLoop(working, cancel) })
	if err := c.scan(ctx, pages); err != nil {
		cancel(err)
	}

	close(pages)
	workers.Wait()
	stop()
	checkpointer.Wait()
	return context.Cause(ctx)
}

// scan reads the keys of all databases page by page, and sends the pages to the workers. It leaves out the pages that
// an earlier run has done.
func (c *Copier) scan(ctx context.Context, pages chan<- page) error {
	done := map[scanPosition]scanPosition{}
	c.mu.Lock()
	for _, d := range c.state.Done {
		done[d.From] = d.To
	}
	c.mu.Unlock()

	var at scanPosition // a completed range may extend over several databases
	for _, db := range c.dbs {
		if at.DB < db {
			at = scanPosition{DB: db}
		}
		for at.DB == db {
			if to, ok := done[at]; ok {
				at = to
				continue
			}
			p := page{from: at}
			err := c.retry(ctx, func() (err error) {
				p.to = scanPosition{DB: db}
				p.keys, p.to.Cursor, err = c.from.page(ctx, at)
				return err
			})
			if err != nil {
				return err
			}
			if p.to.Cursor == 0 {
				p.to = scanPosition{DB: db + 1}
			}
			select {
			case pages <- p:
			case <-ctx.Done():
				return context.Cause(ctx)
			}
			at = p.to
		}
	}
	return nil
}

// retry calls try until it succeeds, fails permanently, or has failed for longer than RetryTimeout.
func (c *Copier) retry(ctx context.Context, try func() error) error {
	var end time.Time
	for wait := 50 * time.Millisecond; ; wait = min(2*wait, 2*time.Second) {
		err := try()
		if err == nil || ctx.Err() != nil || !retryable(err) {
			return err
		}
		now := time.Now()
		if end.IsZero() {
			end = now.Add(c.o.RetryTimeout)
		} else if now.After(end) {
			return fmt.Errorf("gave up after retrying for %v: %w", c.o.RetryTimeout, err)
		}
		if end.Sub(now) < c.o.RetryTimeout-quietRetries {
			c.reportRetry(now, err)
		}
		if !poll.Sleep(ctx, wait) {
			return context.Cause(ctx)
		}
	}
}

// quietRetries is how long retry keeps trying before it logs the reason.
const quietRetries = 3 * time.Second

// reportRetry logs the reason for retrying, at most once per RetryTimeout across all workers.
func (c *Copier) reportRetry(now time.Time, err error) {
	c.mu.Lock()
	again := now.Before(c.quietUntil)
	if !again {
		c.quietUntil = now.Add(c.o.RetryTimeout)
	}
	c.mu.Unlock()
	if !again {
		c.o.Log(fmt.Sprintf("Retrying for up to %v after an error: %v", c.o.RetryTimeout, err))
	}
}

// retryable reports whether a retry may succeed. Every operation in this package is idempotent.
func retryable(err error) bool {
	if errors.Is(err, ErrRestarted) || errors.Is(err, ErrExists) || errors.Is(err, ErrLibrary) || errors.Is(err, errFile) {
		return false
	}
	if redis.HasErrorPrefix(err, "WRONGTYPE") {
		return true // the type of a key has changed since it was read
	}
	err = client.Classify(err)
	return errors.Is(err, client.ErrNotApplied) || errors.Is(err, client.ErrUnknownOutcome)
}
