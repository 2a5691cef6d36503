// Package connlimit bounds the connections that anyone can open to the HTTP, gossip and cluster ports. It never
// rejects a new connection, which may be a probe or a peer: it closes an old one instead.
package connlimit

import (
	"net"
	"slices"
	"sync"
	"time"
)

// Set is a bounded set of connections. When it is full, a new one evicts the oldest of the host that has the most, so
// one host cannot displace the others.
type Set struct {
	// Max is the most connections in the set.
	Max int
	// MinAge is how long a connection is safe from eviction. Without it, clients that reconnect immediately would evict
	// one from the same host before it is answered. A full set admits Max connections per MinAge.
	MinAge time.Duration

	mu   sync.Mutex
	open []tracked // oldest first
}

type tracked struct {
	net.Conn
	host     string
	accepted time.Time
}

// Add adds a connection, whose Close must not block. It may wait up to MinAge. The caller accepts no other connection
// meanwhile, so further ones queue in the listen backlog, where they take no file descriptors.
func (s *Set) Add(c net.Conn) {
	for wait := s.tryAdd(c); wait > 0; wait = s.tryAdd(c) {
		time.Sleep(wait)
	}
}

// Remove removes a connection without closing it. It reports false if the connection has been evicted.
func (s *Set) Remove(c net.Conn) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	before := len(s.open)
	s.open = slices.DeleteFunc(s.open, func(t tracked) bool { return t.Conn == c })
	return len(s.open) < before
}

// tryAdd adds a connection, or returns how long to wait until another one can be evicted.
func (s *Set) tryAdd(c net.Conn) (wait time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.open) >= s.Max {
		i := s.victim()
		if wait := s.MinAge - time.Since(s.open[i].accepted); wait > 0 {
			return wait
		}
		s.open[i].Close()
		s.open = slices.Delete(s.open, i, i+1)
	}
	host, _, _ := net.SplitHostPort(c.RemoteAddr().String()) // addresses without a port count as one host
	s.open = append(s.open, tracked{Conn: c, host: host, accepted: time.Now()})
	return 0
}

// victim returns the index of the oldest connection from the host with the most connections.
func (s *Set) victim() int {
	counts, most := map[string]int{}, 0
	for _, c := range s.open {
		counts[c.host]++
		most = max(most, counts[c.host])
	}
	return slices.IndexFunc(s.open, func(c tracked) bool { return counts[c.host] == most })
}
