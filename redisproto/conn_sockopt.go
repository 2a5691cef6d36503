package redisproto

import "time"

// minPeerTimeout is the lower bound for [Client.SetPeerTimeout], because keepalive times are whole seconds.
const minPeerTimeout = 2 * time.Second

// SetPeerTimeout makes the operating system close the connection once the peer has been unresponsive for d, at
// least [minPeerTimeout]. This detects power loss and partitions; an idle peer still answers keepalive probes.
// The shortest timeout set so far applies. Any goroutine may call it.
func (c *Client) SetPeerTimeout(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if d = max(d, minPeerTimeout); c.peerTimeout != 0 && c.peerTimeout <= d {
		return
	}
	c.peerTimeout = d
	c.wire.SetPeerTimeout(d)
}
