package redisproto

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync/atomic"
	"time"

	"phonond/redisproto/resp"
	"phonond/redisproto/respcodec"
	"phonond/redisproto/stats"
)

const (
	// A closing connection keeps reading, because closing with unread input sends a TCP reset that may destroy
	// the last reply. It stops when fewer than lingerStep bytes arrive within lingerTime, after longLinger in
	// total, or after maxLinger bytes (Redis's largest value). A rejected connection reads at most lingerBytes.
	lingerTime  = 500 * time.Millisecond
	lingerStep  = 64 << 10
	longLinger  = 30 * time.Second
	maxLinger   = 512 << 20
	lingerBytes = 1 << 20
)

// wire is a client's transport: it reads commands and writes replies.
type wire struct {
	net.Conn         // the replyQueue, or TLS over it
	out              *replyQueue
	client           *Client
	tls              *secureConn // nil on a plain connection
	in               respcodec.Reader
	stats            *stats.Counters
	tune             *tunables
	handshakeTimeout time.Duration // timeout of the TLS handshake

	held       atomic.Int64 // size of the read buffer, as counted in Server.buffers
	unanswered int          // bytes read since the last blocking read began; see fillNow
	timed      bool         // the current read deadline comes from the idle timeout
	ahead      []byte       // bytes received while a command was blocked; see readAhead
	drainBy    atomic.Int64 // the read deadline set by drain, in Unix nanoseconds; 0 if unset
}

// fill waits for bytes from the client and reads them.
func (w *wire) fill() error {
	if w.tls != nil {
		if err := w.tls.handshake(w.handshakeTimeout); err != nil {
			return err
		}
	}
	w.unanswered = 0
	w.limitIdle()
	if len(w.ahead) > 0 {
		n := copy(w.in.ReadBuffer(), w.ahead) // ReadBuffer never returns an empty slice, so this makes progress
		w.in.Advance(n)
		if w.ahead = w.ahead[n:]; len(w.ahead) == 0 {
			w.ahead = nil
		}
		return nil
	}
	if w.client.proto > 2 { // only RESP3 clients pay for this wait, which orders pushes after replies; RESP2 subscribers can send few commands
		w.client.awaitBytes()
	}
	w.in.Bulk, w.in.Query = int(w.tune.bulk.Load()), int(w.tune.query.Load())
	room := w.in.ReadBuffer()
	if err := w.reserveBuffer(int64(w.in.Size())); err != nil {
		w.in.Discard()
		return err
	}
	n, err := w.Conn.Read(room)
	for n == 0 && w.expired(err) && w.out.held() > 0 { // the client is not idle while it reads a long reply
		w.limitIdle()
		n, err = w.Conn.Read(room)
	}
	if n == 0 {
		if w.expired(err) {
			w.stats.IdleTimeouts.Add(1)
		}
		return err
	}
	w.advance(n)
	return nil // an error that came with bytes is returned again by the next Read
}

// advance records that n bytes were read into the read buffer.
func (w *wire) advance(n int) {
	w.stats.InputBytes.Add(int64(n))
	w.in.Advance(n)
	w.unanswered += n
}

// A client that has sent minPipeline bytes is probably writing a pipeline, so a further read is worth its system call.
// maxPipeline fills a log entry, and bounds the input that pending calls retain.
const (
	minPipeline = 2 << 10
	maxPipeline = 256 << 10
)

// fillNow reads more of a pipeline if it has already arrived, and reports whether it did. Each part that is executed
// separately costs a commit, and so a round trip to the quorum. Any error is left for fill to meet again.
func (w *wire) fillNow() bool {
	if w.unanswered < minPipeline || w.unanswered >= maxPipeline || len(w.ahead) > 0 || w.drainBy.Load() != 0 {
		return false
	}
	room, size := w.in.ReadBuffer(), int64(w.in.Size())
	if !w.client.srv.buffers.take(size, size-w.held.Load(), 0) {
		return false
	}
	w.held.Store(size)
	n, _, _ := w.readNow(room)
	if n > 0 {
		w.advance(n)
	}
	return n > 0
}

// readNow reads without blocking, and returns [errWouldBlock] if no input has arrived. more is set if further input
// may be waiting.
func (w *wire) readNow(b []byte) (n int, more bool, err error) {
	socket, _ := w.out.Conn.(*socket)
	if w.tls == nil {
		n, err = socket.readNow(b)
		return n, n == len(b), err
	}
	n, err = w.tls.readFrom(socket.readNow, b)
	return n, w.tls.buffered || w.tls.filled, err
}

// buffered reports whether the wire holds input that has not been parsed.
func (w *wire) buffered() bool {
	return !w.in.Empty() || len(w.ahead) > 0 || w.tls != nil && w.tls.buffered
}

// plain returns the underlying socket, or nil with TLS, where readable bytes need not be a command.
func (w *wire) plain() *socket {
	if s, ok := w.out.Conn.(*socket); ok && w.tls == nil {
		return s
	}
	return nil
}

// limitIdle applies the idle timeout, if any, to the read deadline.
func (w *wire) limitIdle() {
	if idle := time.Duration(w.tune.idle.Load()); idle > 0 && !w.client.listening() {
		w.readBy(time.Now().Add(idle))
		w.timed = true
	} else if w.timed {
		w.readBy(time.Time{})
		w.timed = false
	}
}

// expired reports whether err is the idle timeout.
func (w *wire) expired(err error) bool {
	return w.timed && w.drainBy.Load() == 0 && errors.Is(err, os.ErrDeadlineExceeded)
}

// A client that needs buffer memory retries up to evictTries times, evictWait apart, while larger clients are
// evicted.
const (
	evictWait  = time.Millisecond
	evictTries = 1000
	// evictEvery is how many failed tries to reserve buffer memory cause one more client to be evicted.
	evictEvery = 100
)

// reserveBuffer charges a read buffer of this size to the global limit, or returns errBuffersFull.
func (w *wire) reserveBuffer(size int64) error {
	all, more := &w.client.srv.buffers, size-w.held.Load()
	if more == 0 {
		return nil
	}
	late := int64(0) // bytes that evicted clients should have freed by now; one that sent QUIT may read its replies slowly
	for tries := 0; !all.take(size, more, 0); tries++ {
		soon, enough := all.evictLargest(size, more+late)
		if late = 0; tries%evictEvery == evictEvery-1 {
			late = soon
		}
		switch {
		case w.client.evicted.Load(), w.client.ctx.Err() != nil: // this client is being evicted or killed
			return errBuffersFull
		case tries == evictTries, !enough && soon <= 0:
			w.stats.Evicted.Add(1)
			return errBuffersFull
		}
		time.Sleep(evictWait) // wait for an evicted client's memory to be freed
	}
	w.held.Store(size)
	return nil
}

// readBy sets the read deadline, unless drain has set one.
func (w *wire) readBy(t time.Time) {
	w.Conn.SetReadDeadline(t)
	if by := w.drainBy.Load(); by != 0 {
		w.Conn.SetReadDeadline(time.Unix(0, by))
	}
}

// drain stops reading at time t. Commands that arrive earlier are still answered. Any goroutine may call it.
func (w *wire) drain(t time.Time) {
	w.drainBy.Store(t.UnixNano())
	w.Conn.SetReadDeadline(t)
}

// leaving reports whether server shutdown should close the connection after the pending replies. That is safe:
// a client that awaits replies has not sent its next command. A partly received command is completed first.
func (w *wire) leaving() bool {
	by := w.drainBy.Load()
	return by != 0 && time.Until(time.Unix(0, by)) < lastReplies && w.in.Empty() && len(w.ahead) == 0
}

// cork sends the next replies together with the FIN, so that the client cannot send another command in between.
func (w *wire) cork() {
	if w.tls == nil {
		cork(w.out.Conn)
	}
}

// sendProtocolError replies with a protocol error. It sends nothing and returns false if the peer speaks
// another protocol, whose connection must close immediately.
func (w *wire) sendProtocolError(err error) (linger bool) {
	w.stats.ProtocolErrors.Add(1)
	if errors.Is(err, respcodec.ErrTooBigQuery) {
		w.stats.QueryLimit.Add(1)
	}
	if errors.Is(err, respcodec.ErrForeign) {
		w.client.srv.warnForeignProtocol(w.client)
		return false
	}
	if !w.client.drop.all && !w.client.drop.this {
		text := "ERR " + err.Error()
		if err == respcodec.ErrTooBigQuery {
			text += fmt.Sprintf(": client-query-buffer-limit is %d", w.in.Query)
		}
		w.Write(respcodec.AppendReply(nil, resp.Err(text), 2))
	}
	return true
}

// linger half-closes the connection and discards further input, since the client may finish writing a long
// command before it reads the last reply.
func (w *wire) linger() {
	half, ok := w.Conn.(interface{ CloseWrite() error })
	if !ok || half.CloseWrite() != nil {
		return
	}
	w.in.Discard()
	w.reserveBuffer(0)
	end := time.Now().Add(longLinger)
	for range maxLinger / lingerStep {
		w.readBy(earlier(end, time.Now().Add(lingerTime)))
		if _, err := io.CopyN(io.Discard, w.Conn, lingerStep); err != nil {
			return
		}
	}
}

const (
	minAhead = 512
	// maxAhead limits the bytes read from a client while its command is blocked. Beyond that, a disconnect is
	// noticed only after the command returns.
	maxAhead = 64 << 10
)

// readAhead reads into w.ahead in the background while a command is blocked, and calls gone if the client
// disconnects. The caller must call stop, which waits for the goroutine. The idle timeout is suspended
// meanwhile.
func (w *wire) readAhead(gone func()) (stop func()) {
	w.readBy(time.Time{})
	done := make(chan struct{})
	w.client.srv.wg.Go(func() {
		defer close(done)
		for len(w.ahead) < maxAhead {
			if len(w.ahead) == cap(w.ahead) {
				grown := make([]byte, len(w.ahead), max(minAhead, 2*cap(w.ahead)))
				copy(grown, w.ahead)
				w.ahead = grown
			}
			n, err := w.Conn.Read(w.ahead[len(w.ahead):cap(w.ahead)])
			w.ahead = w.ahead[:len(w.ahead)+n]
			w.stats.InputBytes.Add(int64(n))
			if errors.Is(err, os.ErrDeadlineExceeded) {
				return
			}
			if err != nil {
				gone()
				return
			}
		}
	})
	return func() {
		// Interrupt the read. A concurrent shutdown may replace this deadline by a later one, at most
		// drainWindow away.
		w.Conn.SetReadDeadline(time.Unix(1, 0))
		<-done
		w.readBy(time.Time{})
	}
}
