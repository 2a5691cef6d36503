// Package pipe is one direction of an in-memory connection: the reader gets the written bytes in order, after a
// delay. Package simnet uses two pipes per connection.
//
// The package starts no goroutine and opens no socket. Its waits are durably blocking in the sense of
// testing/synctest, so tests can use virtual time.
package pipe

import (
	"io"
	"net"
	"os"
	"sync"
	"time"
)

// Pipe is a stream of bytes from one writer to one reader. All methods are safe for concurrent use.
type Pipe struct {
	limit int // the capacity in bytes; Write blocks while it is exhausted

	mu   sync.Mutex
	wake sync.Cond // signalled after every change that Read or Write may wait for

	chunks []chunk   // the data in transit, in order of arrival
	size   int       // total bytes in chunks
	latest time.Time // the arrival time of the last chunk; later chunks never arrive earlier
	held   bool      // true while Hold suspends delivery

	end      error     // the reader's final error: io.EOF comes after all bytes, any other error immediately
	endAt    time.Time // when the final error reaches the reader
	readErr  error     // set when the reader's end was closed or aborted
	writeErr error     // set when the writer's end was closed or aborted

	readDeadline  time.Time
	writeDeadline time.Time
	alarm         *time.Timer // wakes blocked calls; see waitUntil
	alarmAt       time.Time
}

// chunk holds all or part of the bytes of one Write.
type chunk struct {
	at    time.Time // when the chunk reaches the reader
	bytes []byte
}

// New returns a pipe that holds up to limit bytes in transit.
func New(limit int) *Pipe {
	p := &Pipe{limit: limit}
	p.wake.L = &p.mu
	return p
}

// Read waits until bytes arrive. It returns io.EOF after the last byte if the writer has called
// End(io.EOF), net.ErrClosed after CloseRead, and os.ErrDeadlineExceeded after the deadline.
func (p *Pipe) Read(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for {
		now := time.Now()
		switch {
		case p.readErr != nil:
			return 0, p.readErr
		case passed(p.readDeadline, now):
			return 0, os.ErrDeadlineExceeded
		case len(b) == 0:
			return 0, nil
		case p.ended(now) && (p.end != io.EOF || len(p.chunks) == 0):
			return 0, p.end
		}
		if n := p.take(b, now); n > 0 {
			p.wake.Broadcast()
			return n, nil
		}
		p.awaitArrival(now)
	}
}

// Write sends b, which arrives after delay. It blocks while the pipe is full, and returns the number of bytes
// sent. Like a network, it accepts and drops bytes for a closed reader.
func (p *Pipe) Write(b []byte, delay time.Duration) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	written := 0
	for {
		now := time.Now()
		switch {
		case p.writeErr != nil:
			return written, p.writeErr
		case passed(p.writeDeadline, now):
			return written, os.ErrDeadlineExceeded
		case written == len(b):
			return written, nil
		case p.readErr != nil && !p.held:
			return len(b), nil
		case p.size < p.limit:
			n := min(len(b)-written, p.limit-p.size)
			p.put(b[written:written+n], now.Add(delay))
			written += n
			continue
		}
		p.waitUntil(p.writeDeadline, now)
	}
}

// End ends the stream: the reader gets err after delay. With io.EOF, the reader first gets all bytes in
// transit. Any other error works like a reset of the connection: bytes that were not read before it
// arrives are lost. Only the first call of End has an effect.
func (p *Pipe) End(err error, delay time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.writeErr == nil {
		p.writeErr = net.ErrClosed
	}
	if p.end == nil {
		p.end, p.endAt = err, time.Now().Add(delay)
		if err == io.EOF && p.endAt.Before(p.latest) {
			p.endAt = p.latest
		}
	}
	p.wake.Broadcast()
}

// Ended reports whether the end of the stream has arrived, even if the reader has not read all bytes
// before it.
func (p *Pipe) Ended() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.ended(time.Now())
}

// CloseRead closes the reader's end: reads return net.ErrClosed.
func (p *Pipe) CloseRead() { p.failRead(net.ErrClosed) }

// Abort makes both ends return err immediately. Bytes in transit are lost.
func (p *Pipe) Abort(err error) {
	p.failRead(err)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.writeErr = err
	p.wake.Broadcast()
}

func (p *Pipe) failRead(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.readErr == nil {
		p.readErr = err
	}
	p.dropUnread()
	p.wake.Broadcast()
}

// Hold suspends or resumes delivery, without an error at either end. After it resumes, bytes arrive no earlier
// than delay from then.
func (p *Pipe) Hold(held bool, delay time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.held == held {
		return
	}
	p.held = held
	earliest := time.Now().Add(delay)
	if held {
		return
	}
	for i := range p.chunks {
		p.chunks[i].at = later(p.chunks[i].at, earliest)
	}
	p.latest = later(p.latest, earliest)
	if p.end != nil {
		p.endAt = later(p.endAt, earliest)
	}
	p.dropUnread()
	p.wake.Broadcast()
}

// SetReadDeadline sets the deadline of current and later reads. The zero time means none.
func (p *Pipe) SetReadDeadline(t time.Time) { p.setDeadline(&p.readDeadline, t) }

// SetWriteDeadline sets the deadline of current and later writes. The zero time means none.
func (p *Pipe) SetWriteDeadline(t time.Time) { p.setDeadline(&p.writeDeadline, t) }

func (p *Pipe) setDeadline(d *time.Time, t time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	*d = t
	p.wake.Broadcast()
}

// broadcast is called by the alarm. It takes the lock so that it cannot run between a waiter's check of the time
// and its Wait.
func (p *Pipe) broadcast() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.wake.Broadcast()
}

func (p *Pipe) ended(now time.Time) bool {
	return p.end != nil && !p.held && !p.endAt.After(now)
}

// take copies bytes that have arrived to b, and returns their number.
func (p *Pipe) take(b []byte, now time.Time) int {
	if p.held {
		return 0
	}
	n := 0
	for len(p.chunks) > 0 && n < len(b) && !p.chunks[0].at.After(now) {
		c := copy(b[n:], p.chunks[0].bytes)
		n += c
		p.chunks[0].bytes = p.chunks[0].bytes[c:]
		if len(p.chunks[0].bytes) == 0 {
			p.chunks[0] = chunk{}
			p.chunks = p.chunks[1:]
		}
	}
	p.size -= n
	return n
}

func (p *Pipe) put(b []byte, at time.Time) {
	p.latest = later(at, p.latest)
	p.chunks = append(p.chunks, chunk{at: p.latest, bytes: append([]byte(nil), b...)})
	p.size += len(b)
	p.wake.Broadcast()
}

// dropUnread discards the bytes in transit if the reader has closed. While delivery is suspended it keeps them,
// because the writer cannot have learned of the close.
func (p *Pipe) dropUnread() {
	if p.readErr != nil && !p.held {
		p.chunks = nil
		p.size = 0
	}
}

// awaitArrival waits for a change, the read deadline, or the arrival of the next bytes or the end.
func (p *Pipe) awaitArrival(now time.Time) {
	var next time.Time
	if len(p.chunks) > 0 {
		next = p.chunks[0].at
	}
	if p.end != nil && (next.IsZero() || p.endAt.Before(next)) {
		next = p.endAt
	}
	if p.held || !next.After(now) || passed(p.readDeadline, next) {
		next = p.readDeadline
	}
	p.waitUntil(next, now)
}

// waitUntil waits for a change, or at most until at, unless that is zero. It may return early: an alarm that is due
// sooner stays set, because resetting a timer for every deadline would slow down all cluster tests.
func (p *Pipe) waitUntil(at, now time.Time) {
	if pending := p.alarmAt.After(now); !at.IsZero() && (!pending || at.Before(p.alarmAt)) {
		p.alarmAt = at
		if p.alarm == nil {
			p.alarm = time.AfterFunc(at.Sub(now), p.broadcast)
		} else {
			p.wake.Broadcast() // the reset may cancel an alarm that is due and has not fired yet
			p.alarm.Reset(at.Sub(now))
		}
	}
	p.wake.Wait()
}

func passed(deadline, now time.Time) bool { return !deadline.IsZero() && !now.Before(deadline) }

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
