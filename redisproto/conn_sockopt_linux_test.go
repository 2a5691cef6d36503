package redisproto

import (
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// The shortest timeout determines TCP_KEEPIDLE and TCP_USER_TIMEOUT.
func TestSetPeerTimeoutSetsSocketOptions(t *testing.T) {
	cfg := DefaultConfig()
	var client *Client
	cfg.Commands = []Command{{Spec: command.Spec{Name: "meet", Arity: 1}, Run: func(c *Client, _ [][]byte) resp.Value {
		client = c
		return resp.OK
	}}}
	_, addr := start(t, cfg, newMemBackend())
	dial(t, addr).exchange(cmd("MEET"), "+OK\r\n")
	option := func(name int) int {
		n, err := unix.GetsockoptInt(client.wire.Descriptor(), unix.IPPROTO_TCP, name)
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	for _, tt := range []struct {
		d           time.Duration
		idle        int // expected TCP_KEEPIDLE, in seconds
		userTimeout int // expected TCP_USER_TIMEOUT, in milliseconds
	}{{30 * time.Second, 15, 30_000}, {time.Minute, 15, 30_000}, {12 * time.Second, 6, 12_000}, {0, 1, 2000}} {
		client.SetPeerTimeout(tt.d)
		if idle, userTimeout := option(unix.TCP_KEEPIDLE), option(unix.TCP_USER_TIMEOUT); idle != tt.idle || userTimeout != tt.userTimeout {
			t.Errorf("timeout %v: TCP_KEEPIDLE = %d s, TCP_USER_TIMEOUT = %d ms; want %d and %d", tt.d, idle, userTimeout, tt.idle, tt.userTimeout)
		}
	}
}
