package redisproto

import "time"

// minSilence is the shortest time that [Client.SetPeerTimeout] accepts: the operating system counts
// the idle time in whole seconds.
const minSilence = 2 * time.Second

// SetPeerTimeout makes the operating system close the connection when the peer has been silent for
// d, or for [minSilence] if d is shorter. This detects a machine without power and a broken
// network, which do not close their connections. An idle peer stays connected, because its
// system answers the keepalive probes. After several calls the shortest time applies. Any
// goroutine may call it.
func (c *Client) SetPeerTimeout(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if d = max(d, minSilence); c.silence != 0 && c.silence <= d {
		return
	}
	c.silence = d
	endSilent(c.wire.out.Conn, d, d/2, max(d/6, time.Second), 3)
}
