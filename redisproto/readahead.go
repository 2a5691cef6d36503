package redisproto

import (
	"errors"
	"os"
	"time"
)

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
		// A concurrent call of drain may replace this deadline by a later one, at most
		// drainWindow away.
		w.Conn.SetReadDeadline(time.Unix(1, 0))
		<-done
		w.readBy(time.Time{})
	}
}
