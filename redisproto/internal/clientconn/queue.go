package clientconn

import (
	"context"
	"errors"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// writeGrace is how long a write may block (in the worst case, twice as long) before its remaining bytes
	// are queued. The connection executes no commands meanwhile.
	writeGrace = 20 * time.Millisecond
	// After Close, the client has closeGrace to accept each chunk, and closeTime to accept all queued replies.
	// During shutdown, closeGrace covers all of them.
	closeGrace = 5 * time.Second
	closeTime  = time.Minute
	// writeChunk is the number of bytes that the client has to accept within the write
	// timeout.
	writeChunk = 64 << 10
	// maxUnauthOutput is the output limit before AUTH, where a client could otherwise pile up unread error
	// replies.
	maxUnauthOutput = 16 << 10
)

// errOutputFull is returned, and the connection closed, when the queue reaches its limit.
var errOutputFull = errors.New("clientconn: client output buffer limit reached")

// Queue is a connection whose writes do not block on a slow reader. A client may send a long pipeline
// before reading any reply, so the server must keep reading. Unsent replies go into a bounded queue, drained by
// a goroutine that exits when the queue is empty.
type Queue struct {
	net.Conn
	t      *Transport
	socket *socket // the same as Conn, or nil if the event loop cannot adopt the connection

	authenticated, subscriber atomic.Bool   // these select the limits
	waiting                   atomic.Int64  // current number of queued bytes
	sent                      atomic.Int64  // the queued bytes that the client has accepted so far
	progress                  chan struct{} // signalled when waiting has fallen
	reserved                  atomic.Int64  // see Reserve
	failed                    atomic.Bool   // a limit has closed the connection

	mu            sync.Mutex
	queue         backlog
	sending       bool      // the sending goroutine is running; nothing else may write to Conn
	queued        bool      // Write queues everything and never blocks
	detached      bool      // the event loop owns the socket, and Write must not block
	overSoftSince time.Time // when the queue exceeded the soft limit
	closeBy       time.Time // deadline for sending the queued replies; set by Close
	draining      bool      // closeBy has been shortened for shutdown
	halfClose     bool      // CloseWrite was called: shut down the sending side when the queue is empty
	until         time.Time // the write deadline that Write has set
	err           error
}

// Limit returns how many bytes may be queued. Any goroutine may call it.
func (q *Queue) Limit() int64 {
	limit := q.t.Limits.Output.Load()
	if q.subscriber.Load() {
		limit = q.t.Limits.PubSub.Load()
	}
	if !q.authenticated.Load() {
		return min(limit, maxUnauthOutput)
	}
	return limit
}

// softLimit returns the limit that may be exceeded for [Limits.SoftTimeout], or 0 if there is none.
func (q *Queue) softLimit() int64 {
	if !q.subscriber.Load() {
		return 0
	}
	return q.t.Limits.PubSubSoft.Load()
}

// SetSubscriber sets whether the limits of subscribers apply.
func (q *Queue) SetSubscriber(on bool) { q.subscriber.Store(on) }

// Len returns how many bytes are queued. Any goroutine may call it.
func (q *Queue) Len() int64 { return q.waiting.Load() }

// Sent returns how many queued bytes the client has accepted so far.
func (q *Queue) Sent() int64 { return q.sent.Load() }

// Write sends or queues a copy of b. Errors are sticky.
func (q *Queue) Write(b []byte) (int, error) {
	if len(b) == 0 {
		return 0, nil
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.err != nil {
		return 0, q.err
	}

	// If nothing is queued ahead of b, try the socket first. A timeout only means that the client is slow, and the
	// remaining bytes are queued.
	rest := b
	if !q.sending && !q.queued {
		n, err := q.writeSoon(b)
		q.t.Stats.OutputBytes.Add(int64(n))
		if err == nil {
			return n, nil
		}
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			q.err = err
			return n, err
		}
		rest = b[n:]
		if len(rest) == 0 {
			return n, nil
		}
	}

	extra := int64(len(rest))
	if q.full(extra) {
		q.fail(errOutputFull, &q.t.Stats.OutputLimit)
		return len(b) - len(rest), q.err
	}
	if !q.t.Budget.takeOrEvict(q.waiting.Load()+extra, extra) {
		q.fail(errBuffersFull, &q.t.Stats.Evicted)
		return len(b) - len(rest), q.err
	}

	q.waiting.Add(extra)
	q.queue = q.queue.add(rest)
	if !q.sending {
		// The sending goroutine makes blocking writes, for which the socket must be in Go's poller.
		q.attach()
		q.sending = true
		q.t.Tasks.Go(q.send)
	}
	return len(b), nil
}

// held returns the bytes retained because the client has not read them.
func (q *Queue) held() int64 { return q.waiting.Load() + q.reserved.Load() }

// signalProgress wakes [Conn.AwaitRoom].
func (q *Queue) signalProgress() {
	select {
	case q.progress <- struct{}{}:
	default:
	}
}

// writeSoon writes what the client accepts within writeGrace, or without blocking in the event loop. q.mu must
// be held.
func (q *Queue) writeSoon(b []byte) (int, error) {
	if q.detached {
		return q.socket.writeNow(b)
	}
	// Set the deadline twice as far ahead as needed, so that most writes need not move it.
	if now := time.Now(); q.until.Sub(now) < writeGrace {
		q.until = now.Add(2 * writeGrace)
		q.Conn.SetWriteDeadline(q.until)
	}
	return q.Conn.Write(b)
}

// Detached reports whether the event loop owns the socket. Any goroutine may call it.
func (q *Queue) Detached() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.detached
}

// attach returns the connection to Go's poller. q.mu must be held.
func (q *Queue) attach() {
	if q.detached {
		q.socket.attach()
		q.detached = false
	}
}

// full reports whether queueing extra bytes would exceed a limit. q.mu must be held.
func (q *Queue) full(extra int64) bool {
	n := q.waiting.Load() + extra
	soft := q.softLimit()
	switch {
	case n > q.Limit():
		return true
	case soft == 0 || n <= soft:
		q.overSoftSince = time.Time{}
	case q.overSoftSince.IsZero():
		q.overSoftSince = time.Now()
	default:
		return time.Since(q.overSoftSince) > time.Duration(q.t.Limits.SoftTimeout.Load())
	}
	return false
}

// fail closes the connection because the client does not read its replies, and counts that. q.mu must be held.
func (q *Queue) fail(why error, count *atomic.Int64) {
	if q.err == nil {
		q.err = why
		q.failed.Store(true)
		count.Add(1)
		q.Conn.Close()
	}
}

// Overflow closes the connection because the client's held Pub/Sub messages exceed the output limit. Any
// goroutine may call it.
func (q *Queue) Overflow() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.fail(errOutputFull, &q.t.Stats.OutputLimit)
}

// SetQueued sets whether Write queues all bytes, so that it never waits for the client.
// Otherwise Write may block, see [writeGrace].
func (q *Queue) SetQueued(on bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.queued = on
}

// send writes the queue to the client until the queue is empty.
func (q *Queue) send() {
	defer context.AfterFunc(q.t.Running, q.Abort)()
	for {
		q.mu.Lock()
		batch := q.queue
		q.queue = nil
		if len(batch) == 0 || q.err != nil {
			batch.free()
			q.sending = false
			q.t.Budget.Held.Add(-q.waiting.Swap(0))
			q.signalProgress()
			q.until = time.Time{}
			// Close and CloseWrite leave their work to this goroutine while it is sending.
			last := q.err != nil || !q.closeBy.IsZero()
			if q.halfClose && !last {
				closeWrite(q.Conn)
			}
			q.mu.Unlock()
			if last {
				q.Conn.Close()
			}
			return
		}
		q.mu.Unlock()
		for i, part := range batch {
			n, err := q.writeSome(*part)
			batch[i : i+1].free() // free each chunk right away, since sending the next may take long
			q.waiting.Add(-int64(n))
			q.t.Budget.Held.Add(-int64(n))
			q.t.Stats.OutputBytes.Add(int64(n))
			q.sent.Add(int64(n))
			q.signalProgress()
			if err != nil {
				q.mu.Lock()
				if q.err == nil {
					q.err = err
					if q.closeBy.IsZero() && errors.Is(err, os.ErrDeadlineExceeded) {
						q.t.Stats.WriteTimeouts.Add(1)
					}
				}
				q.mu.Unlock()
				batch[i+1:].free()
				break
			}
		}
	}
}

// writeSome writes one chunk of the queue within the write timeout. After Close, the client has at most closeGrace for
// the chunk, and until closeBy for all of them. A shutdown brings closeBy forward, once.
func (q *Queue) writeSome(b []byte) (int, error) {
	q.mu.Lock()
	by := time.Now().Add(q.t.Limits.WriteTimeout)
	if q.waiting.Load() <= q.softLimit() {
		q.overSoftSince = time.Time{}
	}
	if !q.closeBy.IsZero() {
		grace := time.Now().Add(closeGrace)
		if q.t.Open.Err() != nil && !q.draining {
			q.draining = true
			q.closeBy = earlier(q.closeBy, grace)
		}
		by = earlier(by, earlier(grace, q.closeBy))
	}
	q.Conn.SetWriteDeadline(by)
	q.mu.Unlock()
	return q.Conn.Write(b)
}

func earlier(a, b time.Time) time.Time {
	if a.Before(b) {
		return a
	}
	return b
}

// Close closes the connection immediately if the queue is empty. Otherwise it returns, and the sending
// goroutine closes it once the queue is drained or the client stalls for [closeGrace].
func (q *Queue) Close() error {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.sending && q.err == nil {
		if q.closeBy.IsZero() {
			q.closeBy = time.Now().Add(closeTime)
			q.Conn.SetWriteDeadline(time.Now().Add(closeGrace))
		}
		return nil
	}
	if q.err == nil {
		q.err = net.ErrClosed
	}
	return q.Conn.Close()
}

// SetWriteDeadline is a no-op, because the queue manages deadlines itself. Closing a TLS connection would
// otherwise set an expired deadline while replies are queued.
func (q *Queue) SetWriteDeadline(time.Time) error { return nil }

// CloseWrite shuts down the sending side of the connection, after the queued replies. It does
// nothing if the transport cannot be closed in one direction.
func (q *Queue) CloseWrite() error {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.sending {
		q.halfClose = true
	} else if err := closeWrite(q.Conn); err != errors.ErrUnsupported {
		return err
	}
	return nil
}

// Abort closes the connection immediately, dropping queued replies. Any goroutine may call it.
func (q *Queue) Abort() { q.Conn.Close() }
