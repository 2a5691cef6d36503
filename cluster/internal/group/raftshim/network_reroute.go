package raftshim

import (
	"errors"
	"net"
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

// rerouted is implemented by the connections of a stream layer whose path to a node can change. For example, a third
// node relays the traffic while the direct link is down. A connection keeps the path on which it was dialled, so it
// must then be replaced by a new one, its successor.
type rerouted interface {
	// Superseded reports whether a new connection would take a better path.
	Superseded() bool
	// Abandoned reports whether the stream layer has closed the connection.
	Abandoned() bool
}

// fixedPath stands in for rerouted on other connections.
type fixedPath struct{}

func (fixedPath) Superseded() bool { return false }
func (fixedPath) Abandoned() bool  { return false }

func pathOf(c net.Conn) rerouted {
	if r, ok := c.(rerouted); ok {
		return r
	}
	return fixedPath{}
}

// errReplaced ends a pipeline whose connection is obsolete. Raft then starts another.
var errReplaced = errors.New("the route to the follower has changed")

// successorRetry is the pause after a failed dial of a successor.
const successorRetry = time.Second

// obsolete reports whether c must not carry another request. If c is superseded, obsolete dials a successor in the
// background, and c stays in use until that is in the pool: a heartbeat that had to wait for a handshake across
// regions could cost the leader its lease.
func (n *network) obsolete(to raft.ServerID, c *conn) bool {
	if c.replaced.Load() || c.path.Abandoned() {
		return true
	}
	if c.path.Superseded() && c.replacing.CompareAndSwap(false, true) {
		go func() {
			raw, err := n.stream.Dial(raft.ServerAddress(to), n.timeout)
			if err != nil {
				time.AfterFunc(successorRetry, func() { c.replacing.Store(false) })
				return
			}
			n.mu.Lock()
			defer n.mu.Unlock()
			c.replaced.Store(true)
			n.idle[to] = append(n.idle[to], n.newConn(raw))
		}()
	}
	return false
}

// dropObsolete closes the obsolete idle connections to a replica. The caller holds n.mu.
func (n *network) dropObsolete(to raft.ServerID) {
	n.idle[to] = slices.DeleteFunc(n.idle[to], func(c *conn) bool {
		obsolete := n.obsolete(to, c)
		if obsolete {
			go c.close() // closing TLS can block
		}
		return obsolete
	})
}
