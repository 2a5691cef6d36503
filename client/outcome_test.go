package client

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/scripts/harness/virtualtime"
)

// refusing returns a client whose dials all fail with ECONNREFUSED.
func refusing(t *testing.T) *Client {
	c, err := New(Config{Addrs: []string{"node:6379"}, Dial: func(context.Context, string, string) (net.Conn, error) {
		return nil, &net.OpError{Op: "dial", Err: os.NewSyscallError("connect", syscall.ECONNREFUSED)}
	}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

func TestCallWithCancelledContextReturnsErrNotApplied(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := refusing(t).Do(ctx, "INCR", "n")
	if !errors.Is(err, ErrNotApplied) || errors.Is(err, ErrUnknownOutcome) || !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want not applied and cancelled", err)
	}
}

func TestRetryReportsUnknownOutcomeIfAnyAttemptHadOne(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		next := ErrUnknownOutcome
		_, err := retry(ctx, func() (any, error) {
			defer func() { next = ErrNotApplied }()
			return nil, fmt.Errorf("%w: %w", next, redis.ErrPoolTimeout)
		})
		if !errors.Is(err, ErrUnknownOutcome) || errors.Is(err, ErrNotApplied) ||
			!errors.Is(err, redis.ErrPoolTimeout) {
			t.Errorf("got %v, want an unknown outcome with its cause", err)
		}
	})
}

// dialLog counts go-redis's log lines about dials of the refusing client.
type dialLog struct{ lines atomic.Int32 }

func (l *dialLog) Printf(_ context.Context, _ string, args ...any) {
	for _, arg := range args {
		if failed, ok := arg.(*DialError); ok && failed.Attempts[0].Addr == "node:6379" {
			l.lines.Add(1)
		}
	}
}

var logged dialLog

func init() { redis.SetLogger(&logged) }

func TestOpenProcessFailsFastWithoutANode(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		began := time.Now()
		_, err := refusing(t).OpenProcess(t.Context(), ProcessOptions{})
		var dial *DialError
		took := time.Since(began)
		if !errors.Is(err, ErrNotApplied) || !errors.As(err, &dial) || took > DefaultDialTimeout+retryMax {
			t.Errorf("OpenProcess returned after %v with %v, want a DialError soon after the dial timeout", took, err)
		}
		if n := logged.lines.Load(); n > 0 {
			t.Errorf("go-redis has logged %d lines", n)
		}
	})
}
