//go:build linux

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// connection is one benchmark client. A single goroutine drives all clients: with a goroutine each, they would
// use more CPU than the servers.
type connection struct {
	*wire
	requests []request
	each     int // requests per operation
	next     int
	began    time.Time // when the current operation started
	sent     []byte    // the last request
	reply    []byte    // the bytes of the reply received so far
}

// drive runs a workload against a server for d.
func drive(ctx context.Context, to endpoint, pids []int, w work, clients int, d time.Duration) (result, error) {
	c, err := newClientPool(to, w, clients)
	if err != nil {
		return result{}, err
	}
	defer c.close()
	return c.measure(ctx, pids, d)
}

// measure runs the clients for d.
func (c *clientPool) measure(ctx context.Context, pids []int, d time.Duration) (result, error) {
	m, err := startMeter(pids)
	if err != nil {
		return result{}, err
	}
	all, err := c.work(ctx, m.began, d)
	times := make([]time.Duration, len(all))
	for i, op := range all {
		times[i] = op.to - op.from
	}
	r, err2 := m.result(len(times), times)
	return r, errors.Join(err, err2)
}

// operation is the start and end of one operation, relative to the start of the run.
type operation struct{ from, to time.Duration }

// clientPool is the set of clients, multiplexed with epoll.
type clientPool struct {
	epoll int
	all   []*connection
	done  []operation // completed operations
}

func newClientPool(to endpoint, w work, clients int) (c *clientPool, err error) {
	c = &clientPool{done: make([]operation, 0, 2<<20)} // preallocated, because growing it would stall the clients
	if c.epoll, err = unix.EpollCreate1(unix.EPOLL_CLOEXEC); err != nil {
		return nil, err
	}
	for i := range clients {
		conn, err := to.connect(i)
		if err == nil {
			one := &connection{wire: conn}
			one.requests, one.each = w.prepare(i)
			c.all = append(c.all, one)
			err = unix.EpollCtl(c.epoll, unix.EPOLL_CTL_ADD, one.fd, &unix.EpollEvent{Events: unix.EPOLLIN, Fd: int32(i)})
		}
		if err != nil {
			c.close()
			return nil, err
		}
	}
	return c, nil
}

func (c *clientPool) close() {
	for _, one := range c.all {
		unix.Close(one.fd)
	}
	unix.Close(c.epoll)
}

// work runs the clients for d, and returns all operations in order of completion.
func (c *clientPool) work(ctx context.Context, began time.Time, d time.Duration) ([]operation, error) {
	for _, one := range c.all {
		if err := one.send(); err != nil {
			return nil, err
		}
	}
	events := make([]unix.EpollEvent, len(c.all))
	// Finish the operations in progress, so that no lock stays held.
	for working := len(c.all); working > 0 && ctx.Err() == nil; {
		n, err := unix.EpollWait(c.epoll, events, 1000)
		if err != nil && !errors.Is(err, unix.EINTR) {
			return nil, err
		}
		for _, e := range events[:max(n, 0)] {
			one := c.all[e.Fd]
			if err := one.receive(); err != nil {
				return nil, err
			}
			if one.next%one.each == 0 {
				c.done = append(c.done, operation{one.began.Sub(began), time.Since(began)})
				if time.Since(began) > d {
					working--
					continue
				}
			}
			if err := one.send(); err != nil {
				return nil, err
			}
		}
	}
	return c.done, ctx.Err()
}

func (c *connection) send() error {
	if c.next%c.each == 0 {
		c.began = time.Now()
	}
	c.sent = c.requests[c.next%len(c.requests)].bytes
	c.reply = c.reply[:0]
	_, err := c.stream.Write(c.sent)
	return err
}

// receive reads all replies to a request. It must not leave a part for later: epoll cannot see what TLS has buffered.
func (c *connection) receive() error {
	at := 0
	for _, want := range c.requests[c.next%len(c.requests)].replies {
		for replyLength(c.reply[at:]) == 0 {
			c.reply = slices.Grow(c.reply, 4096)
			n, err := c.stream.Read(c.reply[len(c.reply):cap(c.reply)])
			if err != nil {
				return fmt.Errorf("read the reply to %.80q: %w", c.sent, err)
			}
			c.reply = c.reply[:len(c.reply)+n]
		}
		if !bytes.HasPrefix(c.reply[at:], []byte(want)) {
			return fmt.Errorf("unexpected reply to %.80q: %q", c.sent, c.reply[at:])
		}
		at += replyLength(c.reply[at:])
	}
	c.next++
	return nil
}
