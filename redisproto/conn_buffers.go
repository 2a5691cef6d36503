package redisproto

import (
	"errors"
	"sync/atomic"
)

// errBuffersFull is returned when a client needs more buffer memory but [Config.MaxBuffers] is reached.
var errBuffersFull = errors.New("redisproto: total client buffer limit reached")

// bufferShare is how many bytes each client may always use for input, and again for output, even at the global
// limit. It keeps a slow but live reader from being disconnected because of other clients.
const bufferShare = 128 << 10

// buffers limits the total memory for incomplete commands and unsent replies. Per-client limits are not enough,
// because memory would run out if all clients reached them.
type buffers struct {
	limit atomic.Int64 // maximum total in bytes; 0 for no limit
	held  atomic.Int64 // bytes in use by all clients
	// evictLargest makes room for a client that needs more memory (extra) and would then hold ownBytes. Unless
	// pending disconnects free enough, it disconnects the client with the largest buffers, if they exceed
	// ownBytes. It returns how many bytes will be freed soon, and whether that may suffice.
	evictLargest func(ownBytes, extra int64) (soon int64, enough bool)
}

// take adds extra to the bytes in use; a negative value releases memory. ownBytes is the client's resulting
// input or output total. take fails only if ownBytes exceeds bufferShare and the global total would exceed the
// limit plus overdraft (at most twice the limit).
func (b *buffers) take(ownBytes, extra, overdraft int64) bool {
	for {
		limit, held := b.limit.Load(), b.held.Load()
		if extra >= 0 && limit > 0 && ownBytes > bufferShare && held+extra > limit+min(overdraft, limit) {
			return false
		}
		if b.held.CompareAndSwap(held, held+extra) {
			return true
		}
	}
}

// maxEvictions limits how many clients are evicted to queue one client's reply.
const maxEvictions = 16

// takeOrEvict is like take, for a client that cannot wait. It evicts clients with larger buffers and treats
// their memory as already free. It returns false if the calling client must be disconnected instead.
func (b *buffers) takeOrEvict(ownBytes, extra int64) bool {
	soon, enough := int64(0), true
	for range maxEvictions {
		if b.take(ownBytes, extra, soon) {
			return true
		}
		if soon, enough = b.evictLargest(ownBytes, extra); !enough {
			return false
		}
	}
	return false
}

// evictLargest disconnects the client with the largest buffers if needed; see [buffers.evictLargest].
func (s *Server) evictLargest(ownBytes, extra int64) (soon int64, enough bool) {
	var most *Client
	s.mu.Lock()
	defer s.mu.Unlock()
	soon = s.buffers.held.Load() // includes clients already removed from s.clients
	missing := soon + extra - s.buffers.limit.Load()
	for _, c := range s.clients {
		if c.evicted.Load() || c.ctx.Err() != nil {
			continue
		}
		n := c.wire.held.Load() + c.wire.out.held()
		if soon -= n; n > ownBytes {
			most, ownBytes = c, n
		}
	}
	if missing <= soon || most == nil {
		return soon, missing <= max(soon, 0)
	}
	most.evicted.Store(true)
	s.stats.Evicted.Add(1)
	go most.Kill() // asynchronous, because the caller may hold the lock of another client's reply queue
	return soon + ownBytes, true
}
