package transport

import (
	"context"
	"net"
	"time"
)

// Network opens all network connections of a node. Tests replace it.
type Network interface {
	// Listen opens a listener at addr, "host:port". With port 0, it picks a port.
	Listen(addr string) (net.Listener, error)
	// Dial connects to addr, or fails when ctx is done.
	Dial(ctx context.Context, addr string) (net.Conn, error)
}

// TCP returns the real network. Its connections use TCP_NODELAY, and fail about 30 seconds after the peer goes
// silent.
func TCP() Network { return tcp{} }

// keepAlive probes an idle connection after 15 s and then every 5 s, and closes it after three unanswered
// probes. Without it, a peer that loses power would go unnoticed.
var keepAlive = net.KeepAliveConfig{Enable: true, Idle: 15 * time.Second, Interval: 5 * time.Second, Count: 3}

type tcp struct{}

func (tcp) Listen(addr string) (net.Listener, error) {
	config := net.ListenConfig{KeepAliveConfig: keepAlive}
	return config.Listen(context.Background(), "tcp", addr)
}

// Go sets TCP_NODELAY on every connection.
func (tcp) Dial(ctx context.Context, addr string) (net.Conn, error) {
	dialer := net.Dialer{KeepAliveConfig: keepAlive}
	return dialer.DialContext(ctx, "tcp", addr)
}
