package clientconn

import (
	"errors"
	"sync/atomic"
	"time"
)

// errBuffersFull is returned when a client needs more buffer memory but the [Budget] is exhausted.
var errBuffersFull = errors.New("clientconn: total client buffer limit reached")

// A client may use bufferShare bytes for input, and again for output, even at the global limit. That keeps a slow but
// live reader from being disconnected because of other clients. Thousands of such shares would exhaust a small node, so
// above [Budget.Ceiling] only minShare remains, which is enough for ordinary commands.
const (
	bufferShare = 128 << 10
	minShare    = 16 << 10
)

// Budget limits the total memory for incomplete commands, batches of pending ones, and unsent replies. Per-client
// limits are not enough, because memory would run out if all clients reached them.
type Budget struct {
	Limit atomic.Int64 // maximum total in bytes; 0 for no limit
	Held  atomic.Int64 // bytes in use by all clients
	// Ceiling is the total above which the clients' shares shrink, or 0 for none. It counts as at least 5/4 of Limit.
	Ceiling int64
	// EvictLargest makes room for a client that needs more memory (extra) and would then hold ownBytes. Unless
	// pending disconnects free enough, it disconnects the client with the largest buffers, if they exceed
	// ownBytes. It returns how many bytes will be freed soon, and whether that may suffice.
	EvictLargest func(b *Budget, ownBytes, extra int64) (soon int64, enough bool)

	batches atomic.Int64 // the part of Held that batches use
}

// tight reports whether extra bytes would leave less than an eighth of the limit. That rest is kept for input and
// output that cannot do with less, and so would evict a client.
func (b *Budget) tight(extra int64) bool {
	limit := b.Limit.Load()
	return limit > 0 && b.Held.Load()+extra > limit-limit/8
}

// mayBatch reports whether batches may grow by extra bytes. They get a quarter of the limit, which is more than a node
// executes at a time, so that stalled pipelines leave room for large commands and replies.
func (b *Budget) mayBatch(extra int64) bool {
	limit := b.Limit.Load()
	return limit == 0 || b.batches.Load()+extra <= limit/4 && !b.tight(extra)
}

// ReserveBatch charges the budget for commands that are parsed and not answered yet, until FreeBatch. It neither waits
// nor evicts: if there is no room, it returns false, and the caller answers the commands that it has.
func (c *Conn) ReserveBatch(n int64) bool {
	if c.batchHeld.Load()+n > minShare && !c.t.Budget.mayBatch(n) {
		return false
	}
	c.t.Budget.Held.Add(n)
	c.addToBatch(n)
	return true
}

// addToBatch assigns memory that is already charged to the connection's batch.
func (c *Conn) addToBatch(n int64) {
	c.t.Budget.batches.Add(n)
	c.batchHeld.Add(n)
}

// FreeBatch returns the memory of the connection's batch to the budget.
func (c *Conn) FreeBatch() {
	if n := c.batchHeld.Load(); n > 0 {
		c.addToBatch(-n)
		c.t.Budget.Held.Add(-n)
	}
}

// ChargeUnsent counts a buffer of replies that has to wait for room in the queue, until free is called. It cannot fail,
// because the buffer exists.
func (c *Conn) ChargeUnsent(n int64) (free func()) {
	c.t.Budget.Held.Add(n)
	c.unsentHeld.Add(n)
	return func() {
		c.unsentHeld.Add(-n)
		c.t.Budget.Held.Add(-n)
	}
}

// take adds extra to the bytes in use; a negative value releases memory. ownBytes is the client's resulting
// input or output total. take fails only if ownBytes exceeds the client's share and the global total would exceed
// the limit plus overdraft (at most twice the limit).
func (b *Budget) take(ownBytes, extra, overdraft int64) bool {
	for {
		limit, held := b.Limit.Load(), b.Held.Load()
		total, share := held+extra-min(overdraft, limit), int64(bufferShare)
		if b.Ceiling > 0 && total > max(b.Ceiling, limit+limit/4) {
			share = minShare
		}
		if extra >= 0 && limit > 0 && ownBytes > share && total > limit {
			return false
		}
		if b.Held.CompareAndSwap(held, held+extra) {
			return true
		}
	}
}

// maxEvictions limits how many clients are evicted to queue one client's reply.
const maxEvictions = 16

// takeOrEvict is like take, for a client that cannot wait. It evicts clients with larger buffers and treats
// their memory as already free. It returns false if the calling client must be disconnected instead.
func (b *Budget) takeOrEvict(ownBytes, extra int64) bool {
	soon, enough := int64(0), true
	for range maxEvictions {
		if b.take(ownBytes, extra, soon) {
			return true
		}
		soon, enough = b.EvictLargest(b, ownBytes, extra)
		if !enough {
			return false
		}
	}
	return false
}

// A client that needs buffer memory retries up to evictTries times, evictWait apart, while larger clients are
// evicted.
const (
	evictWait  = time.Millisecond
	evictTries = 1000
	// evictEvery is how many failed tries to reserve buffer memory cause one more client to be evicted.
	evictEvery = 100
)

// reserveBuffer charges a read buffer of this size to the global limit, or returns errBuffersFull.
func (c *Conn) reserveBuffer(size int64) error {
	all, more := &c.t.Budget, size-c.held.Load()
	if more == 0 {
		return nil
	}
	// EvictLargest counts the memory of closing connections as about to be freed, and evicts nobody if that suffices.
	// But it may take long: a client that sent QUIT may read its replies slowly. So every evictEvery tries, late adds
	// that memory to the request, which cancels it out and forces another eviction.
	late := int64(0)
	for tries := 0; !all.take(size, more, 0); tries++ {
		soon, enough := all.EvictLargest(all, size, more+late)
		late = 0
		if tries%evictEvery == evictEvery-1 {
			late = soon
		}
		switch {
		case c.Closing():
			return errBuffersFull
		case tries == evictTries, !enough && soon <= 0:
			c.t.Stats.Evicted.Add(1)
			return errBuffersFull
		}
		time.Sleep(evictWait) // wait for an evicted client's memory to be freed
	}
	c.held.Store(size)
	return nil
}

// readBuffer returns the slice to read into, once the budget has room for it.
func (c *Conn) readBuffer() ([]byte, error) {
	if c.t.Budget.tight(0) {
		c.In.ReadLess() // stay within the smallest share, so as not to be evicted
	}
	size, _ := c.In.Need()
	if err := c.reserveBuffer(int64(size)); err != nil {
		c.In.Discard()
		return nil, err
	}
	return c.In.ReadBuffer(), nil
}

// reserveMoreInput is like reserveBuffer while the connection has a batch, whose arguments keep a replaced buffer
// alive. It neither waits nor evicts, and reports whether there is room.
func (c *Conn) reserveMoreInput() bool {
	need, replaces := c.In.Need()
	size, old := int64(need), c.held.Load()
	more := size - old
	if replaces {
		more = size
	}
	if more <= 0 {
		return true
	}
	if !c.t.Budget.mayBatch(more) {
		return false
	}
	c.t.Budget.Held.Add(more)
	c.held.Store(size)
	if replaces {
		c.addToBatch(old)
	}
	return true
}

// FreeInput drops the read buffer, and returns its memory and that of the batch to the budget.
func (c *Conn) FreeInput() {
	c.In.Discard()
	c.FreeBatch()
	c.dropAhead()
	c.t.Budget.Held.Add(-c.held.Swap(0))
}

// Held returns the memory that is charged to the budget for this connection. Any goroutine may call it.
func (c *Conn) Held() int64 {
	return c.held.Load() + c.aheadHeld.Load() + c.batchHeld.Load() + c.unsentHeld.Load() + c.Out.held()
}

// Evict records that the connection is about to be closed to free its memory. Any goroutine may call it.
func (c *Conn) Evict() {
	c.evicted.Store(true)
	c.t.Stats.Evicted.Add(1)
}

// Closing reports whether the connection is being evicted or killed. Any goroutine may call it.
func (c *Conn) Closing() bool { return c.evicted.Load() || c.ctx.Err() != nil }
