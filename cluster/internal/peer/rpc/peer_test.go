package rpc

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"phonond/cluster/internal/group/groupapi"
	"phonond/scripts/harness/virtualtime"
)

// sendCall sends a call frame with a raw payload and returns a channel for the reply.
func sendCall(p *Peers, to, text string) <-chan Reply {
	got := make(chan Reply, 2) // a second reply would be a bug, but must not block
	p.Peer(to).send(frameCall, func(b []byte) []byte { return append(b, text...) }, func(a Reply) { got <- a })
	return got
}

func echo(f frame) []byte { return Reply{data: f.payload}.Append(nil) }

// The fake node holds back each reply until the test releases it.
func TestOutOfOrderRepliesReachTheirCallers(t *testing.T) {
	bubble(t, func(r *harness) {
		held := map[string]chan struct{}{"a": make(chan struct{}), "b": make(chan struct{}), "c": make(chan struct{})}
		r.fake("p", func(f frame) ([]byte, bool) {
			<-held[string(f.payload)]
			return echo(f), true
		})
		asked := map[string]<-chan Reply{}
		for _, q := range []string{"a", "b", "c"} {
			asked[q] = sendCall(r.x, "p", q)
		}
		for _, q := range []string{"c", "a", "b"} {
			close(held[q])
			if a := <-asked[q]; string(a.data) != q || a.Err != nil {
				t.Errorf("reply to %s = %q, %v; want an echo", q, a.data, a.Err)
			}
		}
	})
}

func TestConnectionFailuresMapToErrors(t *testing.T) {
	for _, tc := range []struct {
		name string
		peer func(r *harness)
		want error
		// bounds on the time until the call fails
		least, most time.Duration
	}{
		{
			name: "refused",
			peer: func(r *harness) {},
			want: ErrUnreachable,
		},
		{
			name: "dial hangs",
			peer: func(r *harness) {
				r.fake("p", func(frame) ([]byte, bool) { return nil, true })
				r.net.Cut("x", "p")
			},
			want:  ErrUnreachable,
			least: DialTimeout,
			most:  DialTimeout,
		},
		{
			name:  "silence",
			peer:  func(r *harness) { r.fake("p", func(frame) ([]byte, bool) { return nil, true }) },
			want:  groupapi.ErrUncertain,
			least: deadTimeout,
			most:  deadTimeout + 2*pingInterval,
		},
		{
			name: "connection lost",
			peer: func(r *harness) { r.fake("p", func(frame) ([]byte, bool) { return nil, false }) },
			want: groupapi.ErrUncertain,
		},
		{
			name: "slow but alive",
			peer: func(r *harness) {
				r.fake("p", func(f frame) ([]byte, bool) {
					if f.kind == framePing {
						return echo(f), true
					}
					return nil, true
				})
			},
			least: 30 * time.Second,
			most:  30 * time.Second,
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			bubble(t, func(r *harness) {
				tc.peer(r)
				began := time.Now()
				select {
				case a := <-sendCall(r.x, "p", "q"):
					if took := time.Since(began); tc.want == nil || !errors.Is(a.Err, tc.want) || took < tc.least || took > tc.most {
						t.Errorf("unexpected error or timing: %v after %v", a.Err, took)
					}
				case <-time.After(30 * time.Second):
					if tc.want != nil {
						t.Error("call did not fail within 30s")
					}
				}
			})
		})
	}
}

// A peer that is down must not cause a dial per frame.
func TestRedialIsRateLimited(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		dials := 0
		p := New(Config{Links: dialer(func(context.Context, string) (net.Conn, error) {
			dials++
			return nil, errors.New("refused")
		})})
		for range 1000 {
			p.Peer("p").send(framePing, noPayload, func(a Reply) {
				if !errors.Is(a.Err, ErrUnreachable) {
					t.Errorf("send error = %v, want ErrUnreachable", a.Err)
				}
			})
			time.Sleep(time.Millisecond)
		}
		if dials < 5 || dials > 10 {
			t.Errorf("dialed %d times in 1s, want 5 to 10", dials)
		}
		p.Close()
	})
}

// Close must immediately fail both the frames that await a reply and those that await a connection.
func TestCloseFailsPendingCalls(t *testing.T) {
	bubble(t, func(r *harness) {
		r.fake("p", func(frame) ([]byte, bool) { return nil, true })
		r.fake("far", func(frame) ([]byte, bool) { return nil, true })
		x := r.x
		r.net.Cut("x", "far")
		began := time.Now()
		waiting := []<-chan Reply{sendCall(x, "p", "q"), sendCall(x, "far", "q"), sendCall(x, "p", "q")}
		time.Sleep(time.Millisecond)
		x.Close()
		for i, got := range waiting {
			if a := <-got; a.Err == nil {
				t.Errorf("call %d = %+v after Close, want an error", i, a)
			}
		}
		if took := time.Since(began); took > 10*time.Millisecond {
			t.Errorf("Close took %v, want at most 10ms", took)
		}
		if a := <-sendCall(x, "new", "q"); !errors.Is(a.Err, ErrUnreachable) {
			t.Errorf("call after Close: %v, want ErrUnreachable", a.Err)
		}
	})
}

// A peer that does not read must not exhaust this node's memory.
func TestSendQueueIsBounded(t *testing.T) {
	bubble(t, func(r *harness) {
		r.fake("p", func(frame) ([]byte, bool) { return nil, true })
		r.net.Cut("x", "p") // the dial hangs, so all frames stay queued
		large := strings.Repeat("x", 8<<20)
		var waiting []<-chan Reply
		for range 12 {
			waiting = append(waiting, sendCall(r.x, "p", large))
		}
		busy := 0
		for _, got := range waiting {
			if a := <-got; errors.Is(a.Err, groupapi.ErrBusy) {
				busy++
			}
		}
		if busy < 2 || busy > 4 {
			t.Errorf("%d of 12 frames of 8 MiB got ErrBusy, want 2 to 4", busy)
		}
	})
}

func TestCallsBeyondConcurrencyLimitComplete(t *testing.T) {
	bubble(t, func(r *harness) {
		r.e.Register(map[string]Handler{"status": func(in []byte) ([]byte, error) { return append([]byte("status:"), in...), nil }})
		var wg sync.WaitGroup
		for i := range 3 * maxCalls { // more calls than the server runs concurrently
			wg.Go(func() {
				out, err := r.x.Call(context.Background(), "e", "status", fmt.Append(nil, i))
				if err != nil || string(out) != fmt.Sprintf("status:%d", i) {
					t.Errorf("call %d = %q, %v; want an echo", i, out, err)
				}
			})
		}
		wg.Wait()
	})
}

// A call stays unanswered while the test adds other traffic, five times a second.
func TestPingsAreSentUnlessFramesFlowBothWays(t *testing.T) {
	for traffic, want := range map[string]bool{"none": true, "requests": true, "replies": true, "both": false} {
		bubble(t, func(r *harness) {
			var pings atomic.Int64
			release := make(chan struct{})
			defer close(release)
			r.fake("p", func(f frame) ([]byte, bool) {
				switch text := string(f.payload); {
				case f.kind == framePing:
					pings.Add(1)
				case text == "replies":
					<-release
				case text != "both":
					return nil, true
				}
				return echo(f), true
			})
			const steps = 50
			held := sendCall(r.x, "p", "held")
			for i := 0; i < steps && traffic == "replies"; i++ {
				sendCall(r.x, "p", traffic)
			}
			for range steps {
				time.Sleep(pingInterval / 5)
				switch traffic {
				case "requests", "both":
					sendCall(r.x, "p", traffic)
				case "replies":
					release <- struct{}{}
				}
			}
			if n := pings.Load(); len(held) > 0 || want && n < 9 || !want && n > 0 {
				t.Errorf("traffic %s: %d pings in 10 s, and the held call has %d replies", traffic, n, len(held))
			}
		})
	}
}
