//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"time"

	"phonond/scripts/harness/proctest"
)

// The regions of the workload [wan]. Keys, leaders and clients are in the first.
const home, away, third = "home", "away", "third"

// links is the network between regions: a [relay] process, and a connection through it that measures the
// round trip.
type links struct {
	relay   *proctest.Process
	control io.Writer    // the relay's standard input
	echo    net.Listener // an echo server in the region away
	probe   net.Conn     // from the region home to echo
}

func startLinks(ctx context.Context, rtt time.Duration) (_ *links, err error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	l := &links{}
	cmd := exec.Command(self, relayCommand, rtt.String())
	// With one processor, the relay's goroutines hand over data without waking another thread.
	cmd.Stderr, cmd.Env = os.Stderr, append(os.Environ(), "GOMAXPROCS=1")
	if l.control, err = cmd.StdinPipe(); err != nil {
		return nil, err
	}
	if l.relay, err = proctest.StartProcess(cmd); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			l.stop()
		}
	}()
	if l.echo, err = net.Listen("tcp", "127.0.0.1:0"); err != nil {
		return nil, err
	}
	go serve(l.echo, func(conn net.Conn) { _, _ = io.Copy(conn, conn) })
	if err := l.place(os.Getpid(), home); err != nil {
		return nil, err
	}
	addr, err := l.route(l.echo.Addr().String(), away)
	if err != nil {
		return nil, err
	}
	if err := proctest.Within(ctx, startTimeout, func() (err error) { l.probe, err = net.Dial("tcp", addr); return err }); err != nil {
		return nil, err
	}
	_, err = l.ping() // the first exchange includes the handshake
	return l, err
}

func (l *links) stop() {
	_ = l.relay.Kill()
	for _, c := range []io.Closer{l.echo, l.probe} {
		if c != nil {
			c.Close()
		}
	}
}

// route returns the address that a server in a region must advertise if it listens on target.
func (l *links) route(target, region string) (string, error) {
	addr, err := proctest.FreeAddr()
	if err == nil {
		_, err = fmt.Fprintln(l.control, addr, target, region)
	}
	return addr, err
}

// place puts a process in a region.
func (l *links) place(pid int, region string) error {
	_, err := fmt.Fprintln(l.control, "process", pid, region)
	return err
}

func (l *links) ping() (time.Duration, error) {
	var b [1]byte
	began := time.Now()
	_, err1 := l.probe.Write(b[:])
	_, err2 := l.probe.Read(b[:])
	return time.Since(began), errors.Join(err1, err2)
}

// roundTrip samples the round trip until ctx is done, and returns a quantile.
func (l *links) roundTrip(ctx context.Context, quantile float64) (time.Duration, error) {
	var times []time.Duration
	for more := true; more; more = proctest.Sleep(ctx, 20*time.Millisecond) {
		took, err := l.ping()
		if err != nil {
			return 0, err
		}
		times = append(times, took)
	}
	return proctest.Quantile(times, quantile), nil
}
