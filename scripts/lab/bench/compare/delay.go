//go:build linux

package main

import (
	"bytes"
	"io"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// delayLine copies src to dst until src ends, and delivers the data and the end in order, each delay after it
// was read. It buffers without bound, because a bound would limit the bandwidth of a long link.
func delayLine(dst io.Writer, src io.Reader, delay time.Duration) error {
	t, err := newTimer()
	if err != nil {
		return err
	}
	defer t.file.Close()
	type segment struct {
		due  time.Time
		data []byte
		last bool
	}
	var (
		mu      sync.Mutex
		queue   []segment
		arrived = make(chan struct{}, 1)
	)
	go func() {
		buf := make([]byte, 64<<10)
		for last := false; !last; {
			n, err := src.Read(buf)
			last = err != nil
			mu.Lock()
			queue = append(queue, segment{time.Now().Add(delay), bytes.Clone(buf[:n]), last})
			mu.Unlock()
			select {
			case arrived <- struct{}{}:
			default:
			}
		}
	}()
	for {
		<-arrived
		mu.Lock()
		batch := queue
		queue = nil
		mu.Unlock()
		for _, s := range batch {
			if err := t.sleepUntil(s.due); err != nil {
				return err
			}
			if _, err := dst.Write(s.data); err != nil || s.last {
				return err
			}
		}
	}
}

// timer is a timerfd. The runtime's timers fire up to a millisecond late in an idle process, which is half of a
// round trip between availability zones.
type timer struct {
	fd   int
	file *os.File // fd, registered with the runtime's poller
}

func newTimer() (timer, error) {
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return timer{}, err
	}
	return timer{fd, os.NewFile(uintptr(fd), "timerfd")}, nil
}

func (t timer) sleepUntil(due time.Time) error {
	d := time.Until(due)
	if d <= 0 {
		return nil
	}
	if err := unix.TimerfdSettime(t.fd, 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(int64(d))}, nil); err != nil {
		return err
	}
	var expirations [8]byte
	_, err := t.file.Read(expirations[:])
	return err
}
