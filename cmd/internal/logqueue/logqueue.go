// Package logqueue keeps a process independent of whatever reads its log. The nodes of phonond and "phononctl lock"
// write their standard streams through it. It never blocks a writer: if the reader stalls or exits, lines are lost.
package logqueue

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"
)

const (
	// maxBytes bounds a queue. It holds some 20,000 lines, enough for a burst or a restart of the reader.
	maxBytes = 4 << 20
	// batchBytes is the most that Linux writes to a pipe atomically, so that lines stay whole in a shared one.
	batchBytes = 4 << 10
)

// ExitTimeout is how long a process that is about to exit should wait in [Queue.Flush].
const ExitTimeout = 2 * time.Second

// Queue is an [io.Writer] that passes lines on in the background. When it is full, it drops the oldest ones, because
// the newest explain an exit. It is safe for concurrent use.
type Queue struct {
	out io.Writer

	mu       sync.Mutex
	notice   func(w io.Writer, dropped int64)
	lines    bytes.Buffer
	dropped  int64
	reported int64         // the part of dropped that the reader knows of
	idle     chan struct{} // closed when drain returns; nil unless it is running
}

// New returns a queue that writes to out. From then on, a broken pipe does not end the process.
func New(out io.Writer) *Queue {
	catchSIGPIPE()
	return &Queue{out: out, notice: plainNotice}
}

// catchSIGPIPE does not ignore the signal, because child processes would inherit that.
var catchSIGPIPE = sync.OnceFunc(func() { signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) })

// SetNotice sets the function that formats the line which stands in for dropped ones. The default is plain text.
func (q *Queue) SetNotice(notice func(w io.Writer, dropped int64)) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.notice = notice
}

// Unwrap returns the writer that was passed to [New].
func (q *Queue) Unwrap() io.Writer { return q.out }

// Write queues whole lines. It never blocks or fails.
func (q *Queue) Write(lines []byte) (int, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(lines) > maxBytes {
		q.dropped += count(lines)
	} else {
		for q.lines.Len()+len(lines) > maxBytes {
			q.lines.Next(firstLine(q.lines.Bytes()))
			q.dropped++
		}
		q.lines.Write(lines)
	}

	if q.idle == nil {
		q.idle = make(chan struct{})
		go q.drain()
	}
	return len(lines), nil
}

// Flush waits until the queue is empty, but no longer than timeout.
func (q *Queue) Flush(timeout time.Duration) {
	q.mu.Lock()
	idle := q.idle
	q.mu.Unlock()
	if idle == nil {
		return
	}
	select {
	case <-idle:
	case <-time.After(timeout):
	}
}

// Dropped returns how many lines have been lost, because the queue was full or a write failed.
func (q *Queue) Dropped() int64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.dropped
}

// drain writes until the queue is empty. It holds the lock except while it writes.
func (q *Queue) drain() {
	var batch bytes.Buffer
	q.mu.Lock()
	defer q.mu.Unlock()
	// While writes fail, the notice waits for the next line, or this loop would spin.
	for failed := false; q.lines.Len() > 0 || q.dropped > q.reported && !failed; {
		batch.Reset()
		missing := q.dropped - q.reported
		if missing > 0 {
			q.notice(&batch, missing)
		}
		noticeBytes := batch.Len()
		batch.Write(q.lines.Next(wholeLines(q.lines.Bytes(), batchBytes-noticeBytes)))

		q.mu.Unlock()
		n, err := q.out.Write(batch.Bytes())
		q.mu.Lock()

		failed = err != nil
		if n >= noticeBytes {
			q.reported += missing
		}
		q.dropped += count(batch.Bytes()[max(n, noticeBytes):])
	}
	close(q.idle)
	q.idle = nil
}

func plainNotice(w io.Writer, dropped int64) {
	fmt.Fprintf(w, "[%d lines were dropped, because nothing was reading them]\n", dropped)
}

// firstLine returns the length of the first line of b, with its newline.
func firstLine(b []byte) int {
	if i := bytes.IndexByte(b, '\n'); i >= 0 {
		return i + 1
	}
	return len(b)
}

// wholeLines returns the length of the leading lines of b that fit into limit, or else that of the first one.
func wholeLines(b []byte, limit int) int {
	return max(bytes.LastIndexByte(b[:min(len(b), limit)], '\n')+1, firstLine(b))
}

// count returns the number of lines in b.
func count(b []byte) (n int64) {
	for range bytes.Lines(b) {
		n++
	}
	return n
}
