package redisproto

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"phonond/redisproto/internal/clientconn"
)

const (
	// countBits is the width of the per-node counter in a client id. The node number fills the rest of 53 bits,
	// the most that Lua and JavaScript numbers represent exactly.
	countBits = 36
	// NodeNumbers is the exclusive upper bound of the node number in [Server.SetNode].
	NodeNumbers = 1 << (53 - countBits)
	// clientsPerSecond is the average connection rate below which ids keep increasing across a restart.
	clientsPerSecond = 32
)

// idEpoch is the origin of the client id counter: a node started at idEpoch counts from 0.
var idEpoch = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

// registry holds a server's clients, and gives them ids that are unique across the cluster.
type registry struct {
	limit     atomic.Int64 // maxclients
	blocked   atomic.Int64 // number of clients in a blocking command
	rejecting atomic.Bool  // see [Server.RejectClients]
	closed    atomic.Bool  // the server is shutting down

	mu         sync.Mutex
	byID       map[int64]*Client
	node, last int64 // the parts of the latest id
}

// add registers the client that create returns for a new id. It returns nil if the registry is full or refuses clients.
func (r *registry) add(create func(id int64) *Client) (c *Client, full bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if refuses := r.closed.Load() || r.rejecting.Load(); refuses || int64(len(r.byID)) >= r.limit.Load() {
		return nil, !refuses
	}
	for {
		r.last = (r.last + 1) % (1 << countBits)
		if id := r.node<<countBits | r.last; id != 0 && r.byID[id] == nil {
			r.byID[id] = create(id)
			return r.byID[id], false
		}
	}
}

func (r *registry) remove(id int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.byID, id)
}

// get returns the client with the given id, or nil.
func (r *registry) get(id int64) *Client {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.byID[id]
}

// all returns the clients in no particular order, including those that have been killed but are still running.
func (r *registry) all() []*Client {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Collect(maps.Values(r.byID))
}

// matching returns the live clients that f selects, oldest first.
func (r *registry) matching(f *clientFilter) []*Client {
	list := slices.DeleteFunc(r.all(), func(c *Client) bool { return c.ctx.Err() != nil || !f.fits(c) })
	slices.SortFunc(list, func(a, b *Client) int { return cmp.Compare(a.id, b.id) })
	return list
}

// drain makes all clients stop reading at the given time. Set closed or rejecting first, so that none is missed.
func (r *registry) drain(by time.Time) {
	for _, c := range r.all() { // without mu, because waking takes the lock of a reply queue
		c.wire.Drain(by)
		c.loop.wake(c)
	}
}

// evictLargest disconnects the client with the largest buffers if needed; see [clientconn.Budget.EvictLargest].
func (r *registry) evictLargest(b *clientconn.Budget, ownBytes, extra int64) (soon int64, enough bool) {
	var largest *Client // of the clients that hold more than the caller
	largestBytes := ownBytes
	r.mu.Lock()
	defer r.mu.Unlock()
	// soon is the memory that closing connections are about to free. Some of them have left the registry already, so it
	// is computed as the total less what the live clients hold.
	soon = b.Held.Load()
	missing := soon + extra - b.Limit.Load()
	for _, c := range r.byID {
		if c.wire.Closing() {
			continue
		}
		n := c.wire.Held()
		soon -= n
		if n > largestBytes {
			largest, largestBytes = c, n
		}
	}
	if missing <= soon || largest == nil {
		return soon, missing <= max(soon, 0)
	}
	largest.wire.Evict()
	go largest.Kill() // asynchronous, because the caller may hold the lock of another client's reply queue
	return soon + largestBytes, true
}

// SetNode sets the node number (0 to NodeNumbers-1) that is embedded in new client ids, and seeds their counter
// from the node's start time. Without it, ids are 1, 2, 3, as in Redis.
func (s *Server) SetNode(number int64, started time.Time) {
	r := &s.clients
	r.mu.Lock()
	defer r.mu.Unlock()
	r.node = number
	if r.last == 0 {
		r.last = max(int64(started.Sub(idEpoch)/time.Second), 0) * clientsPerSecond
	}
}

// ClientCount returns how many connections are open.
func (s *Server) ClientCount() int {
	s.clients.mu.Lock()
	defer s.clients.mu.Unlock()
	return len(s.clients.byID)
}
