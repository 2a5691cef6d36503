package redisproto

import (
	"context"
	"errors"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"phonond/redisproto/stats"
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
var errOutputFull = errors.New("redisproto: client output buffer limit reached")

// replyQueue is a connection whose writes do not block on a slow reader. A client may send a long pipeline
// before reading any reply, so the server must keep reading. Unsent replies go into a bounded queue, drained by
// a goroutine that exits when the queue is empty.
type replyQueue struct {
	net.Conn
	timeout     time.Duration   // time that the client has to accept writeChunk bytes
	wg          *sync.WaitGroup // the server's wait group, which tracks the sending goroutine
	ctx         context.Context // the server's context; its cancellation closes the connection
	open        context.Context // cancelled when shutdown starts
	stats       *stats.Counters
	buffers     *buffers     // the buffer memory budget shared by all clients
	limit       atomic.Int64 // maximum number of queued bytes
	waiting     atomic.Int64 // current number of queued bytes
	rest        atomic.Int64 // size of the replies not yet encoded, while waitForSpace blocks
	soft        atomic.Int64 // soft limit, which may be exceeded for softTimeout; 0 for none
	softTimeout atomic.Int64 // how long the soft limit may be exceeded, in nanoseconds

	mu            sync.Mutex
	queue         backlog
	sending       bool       // the sending goroutine is running; nothing else may write to Conn
	space         *sync.Cond // signalled after each send; created by the first waiter
	queued        bool       // Write queues everything and never blocks
	overSoftSince time.Time  // when the queue exceeded the soft limit
	closeBy       time.Time  // deadline for sending the queued replies; set by Close
	draining      bool       // closeBy has been shortened for shutdown
	halfClose     bool       // CloseWrite was called: shut down the sending side when the queue is empty
	until         time.Time  // the write deadline that Write has set
	err           error
	loopSocket    *socket // non-nil while the event loop owns the connection and Write must not block
}

// Write sends or queues a copy of b. Errors are sticky.
func (o *replyQueue) Write(b []byte) (int, error) {
	if len(b) == 0 {
		return 0, nil
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.err != nil {
		return 0, o.err
	}
	rest := b
	if !o.sending && !o.queued {
		n, err := o.writeSoon(b)
		o.stats.OutputBytes.Add(int64(n))
		if err == nil {
			return n, nil
		}
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			o.err = err
			return n, err
		}
		if rest = b[n:]; len(rest) == 0 {
			return n, nil
		}
	}
	extra := int64(len(rest))
	if o.full(extra) {
		o.fail()
		return len(b) - len(rest), o.err
	}
	if !o.buffers.takeOrEvict(o.waiting.Load()+extra, extra) {
		o.evict()
		return len(b) - len(rest), o.err
	}
	o.waiting.Add(extra)
	o.queue = o.queue.add(rest)
	if !o.sending {
		o.attach()
		o.sending = true
		o.wg.Go(o.send)
	}
	return len(b), nil
}

// waitForSpace blocks until the queue has room for extra more bytes or the connection fails. Meanwhile the size
// of the replies not yet queued (rest) counts towards the client's buffer usage.
func (o *replyQueue) waitForSpace(extra, rest int64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	full := func() bool { return o.sending && o.err == nil && o.waiting.Load()+extra > o.limit.Load() }
	if !full() {
		return
	}
	if o.space == nil {
		o.space = sync.NewCond(&o.mu)
	}
	o.rest.Store(rest)
	o.buffers.held.Add(rest)
	defer func() {
		o.rest.Store(0)
		o.buffers.held.Add(-rest)
	}()
	for full() {
		if !o.buffers.takeOrEvict(o.held(), 0) {
			o.evict()
			return
		}
		o.space.Wait()
	}
}

// evict closes the connection because [Config.MaxBuffers] is reached. o.mu must be held.
func (o *replyQueue) evict() {
	o.err = errBuffersFull
	o.stats.Evicted.Add(1)
	o.Conn.Close()
}

// held returns the bytes retained because the client has not read them.
func (o *replyQueue) held() int64 { return o.waiting.Load() + o.rest.Load() }

// signalSpace wakes waitForSpace. o.mu must be held.
func (o *replyQueue) signalSpace() {
	if o.space != nil {
		o.space.Broadcast()
	}
}

// writeSoon writes what the client accepts within writeGrace, or without blocking in the event loop. o.mu must
// be held.
func (o *replyQueue) writeSoon(b []byte) (int, error) {
	if o.loopSocket != nil {
		return o.loopSocket.writeNow(b)
	}
	if now := time.Now(); o.until.Sub(now) < writeGrace {
		o.until = now.Add(2 * writeGrace)
		o.Conn.SetWriteDeadline(o.until)
	}
	return o.Conn.Write(b)
}

// detach hands the socket to the event loop, which makes Write non-blocking until something is queued or
// reattach is called. It returns false, changing nothing, if bytes are queued or the connection has failed.
func (o *replyQueue) detach(socket *socket, detach func() bool) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.sending || o.queued || o.err != nil || !detach() {
		return false
	}
	o.loopSocket, o.until = socket, time.Time{}
	return true
}

// detached reports whether the socket is still detached and usable by the event loop.
func (o *replyQueue) detached() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.loopSocket != nil && !o.queued && o.err == nil
}

// looped reports whether the event loop serves the client.
func (o *replyQueue) looped() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.loopSocket != nil
}

// reattach undoes detach.
func (o *replyQueue) reattach() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.attach()
}

// attach returns the connection to Go's poller. o.mu must be held.
func (o *replyQueue) attach() {
	if o.loopSocket != nil {
		o.loopSocket.attach()
		o.loopSocket = nil
	}
}

// full reports whether queueing extra bytes would exceed a limit. o.mu must be held.
func (o *replyQueue) full(extra int64) bool {
	n := o.waiting.Load() + extra
	soft := o.soft.Load()
	switch {
	case n > o.limit.Load():
		return true
	case soft == 0 || n <= soft:
		o.overSoftSince = time.Time{}
	case o.overSoftSince.IsZero():
		o.overSoftSince = time.Now()
	default:
		return time.Since(o.overSoftSince) > time.Duration(o.softTimeout.Load())
	}
	return false
}

// fail closes the connection because the client does not read its replies. o.mu must be held.
func (o *replyQueue) fail() {
	if o.err == nil {
		o.err = errOutputFull
		o.stats.OutputLimit.Add(1)
		o.Conn.Close()
	}
}

// overflow closes the connection because the client's held Pub/Sub messages exceed the output limit. Any
// goroutine may call it.
func (o *replyQueue) overflow() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.fail()
}

// setQueued sets whether Write queues all bytes, so that it never waits for the client.
// Otherwise Write may block, see [writeGrace].
func (o *replyQueue) setQueued(on bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.queued = on
}

// send writes the queue to the client until the queue is empty.
func (o *replyQueue) send() {
	defer context.AfterFunc(o.ctx, o.abort)()
	for {
		o.mu.Lock()
		batch := o.queue
		o.queue = nil
		if len(batch) == 0 || o.err != nil {
			batch.free()
			o.sending = false
			o.signalSpace()
			o.buffers.held.Add(-o.waiting.Swap(0))
			o.until = time.Time{}
			last := o.err != nil || !o.closeBy.IsZero()
			if o.halfClose && !last {
				o.closeWrite()
			}
			o.mu.Unlock()
			if last {
				o.Conn.Close()
			}
			return
		}
		o.mu.Unlock()
		for i, part := range batch {
			n, err := o.writeSome(part.b[:part.n])
			batch[i : i+1].free() // free each chunk right away, since sending the next may take long
			o.waiting.Add(-int64(n))
			o.buffers.held.Add(-int64(n))
			o.stats.OutputBytes.Add(int64(n))
			if err != nil {
				o.mu.Lock()
				if o.err == nil {
					o.err = err
					if o.closeBy.IsZero() && errors.Is(err, os.ErrDeadlineExceeded) {
						o.stats.WriteTimeouts.Add(1)
					}
				}
				o.mu.Unlock()
				batch[i+1:].free()
				break
			}
		}
	}
}

func (o *replyQueue) writeSome(b []byte) (int, error) {
	o.mu.Lock()
	o.signalSpace()
	by := time.Now().Add(o.timeout)
	if o.waiting.Load() <= o.soft.Load() {
		o.overSoftSince = time.Time{}
	}
	if !o.closeBy.IsZero() {
		grace := time.Now().Add(closeGrace)
		if o.open.Err() != nil && !o.draining {
			o.draining, o.closeBy = true, earlier(o.closeBy, grace)
		}
		by = earlier(by, earlier(grace, o.closeBy))
	}
	o.Conn.SetWriteDeadline(by)
	o.mu.Unlock()
	return o.Conn.Write(b)
}

func earlier(a, b time.Time) time.Time {
	if a.Before(b) {
		return a
	}
	return b
}

// Close closes the connection immediately if the queue is empty. Otherwise it returns, and the sending
// goroutine closes it once the queue is drained or the client stalls for [closeGrace].
func (o *replyQueue) Close() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.sending && o.err == nil {
		if o.closeBy.IsZero() {
			o.closeBy = time.Now().Add(closeTime)
			o.Conn.SetWriteDeadline(time.Now().Add(closeGrace))
		}
		return nil
	}
	if o.err == nil {
		o.err = net.ErrClosed
	}
	return o.Conn.Close()
}

// SetWriteDeadline is a no-op, because the queue manages deadlines itself. Closing a TLS connection would
// otherwise set an expired deadline while replies are queued.
func (o *replyQueue) SetWriteDeadline(time.Time) error { return nil }

// CloseWrite shuts down the sending side of the connection, after the queued replies. It does
// nothing if the transport cannot be closed in one direction.
func (o *replyQueue) CloseWrite() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.sending {
		o.halfClose = true
		return nil
	}
	return o.closeWrite()
}

func (o *replyQueue) closeWrite() error {
	if half, ok := o.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return nil
}

// abort closes the connection immediately, dropping queued replies. Any goroutine may call it.
func (o *replyQueue) abort() { o.Conn.Close() }

// backlog is a byte queue made of chunks, so that growing it copies nothing.
type backlog []*chunk

// chunk is a part of a backlog; b[:n] is in use.
type chunk struct {
	n int
	b [writeChunk]byte
}

var chunkPool = sync.Pool{New: func() any { return new(chunk) }}

// add appends a copy of b and returns the longer backlog.
func (q backlog) add(b []byte) backlog {
	for len(b) > 0 {
		if len(q) == 0 || q[len(q)-1].n == writeChunk {
			q = append(q, chunkPool.Get().(*chunk))
		}
		last := q[len(q)-1]
		n := copy(last.b[last.n:], b)
		last.n += n
		b = b[n:]
	}
	return q
}

// free returns the chunks to the pool.
func (q backlog) free() {
	for _, p := range q {
		p.n = 0
		chunkPool.Put(p)
	}
}
