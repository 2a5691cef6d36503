package clientconn

import (
	"errors"
	"os"
	"time"

	"phonond/redisproto/respcodec"
)

// stallInterval is how often [Conn.AwaitRoom] reports that it is still waiting.
const stallInterval = 50 * time.Millisecond

// HasRoom reports whether n more bytes can be queued. An empty queue always has room. Others leave a quarter of the
// [Budget] to input, and to the clients that keep up.
func (c *Conn) HasRoom(n int64) bool {
	q := &c.Out
	queued := q.Len()
	if queued == 0 {
		return true
	}
	n += n/64 + 64 // TLS records
	all := c.t.Budget.Limit.Load()
	return queued+n <= q.Limit() && (all == 0 || c.t.Budget.Held.Load()+n <= all-all/4)
}

// AwaitRoom blocks until HasRoom is true. That includes a failed connection, whose queue is dropped. It calls stalled
// at intervals, with the time since the last call, for as long as that returns true.
//
// The client may not read before it has written its whole pipeline, so AwaitRoom keeps receiving input.
func (c *Conn) AwaitRoom(n int64, stalled func(waited time.Duration) bool) {
	tick := time.NewTicker(stallInterval)
	defer tick.Stop()
	for reading := false; !c.HasRoom(n); {
		select {
		case <-c.Out.progress:
		case <-tick.C:
			if !reading {
				reading = true
				defer c.readAhead(c.t.Limits.Query.Load(), nil, func() {})()
			}
			if !stalled(stallInterval) {
				tick.Stop()
			}
		}
	}
}

// The sizes of the blocks of an [inputQueue].
const (
	minAhead = 512
	maxBlock = 64 << 10
)

// maxAhead limits the bytes read from a client while its command is blocked. Beyond that, a disconnect or a keep-alive
// is noticed only after the command returns.
const maxAhead = 1 << 20

// inputQueue holds the bytes that were received while the connection's owner was waiting.
type inputQueue struct {
	blocks [][]byte // only the last may be empty
	read   int      // bytes taken from blocks[0]
	bytes  int64    // the total of bytes not yet taken
}

// takeAhead moves queued input into b.
func (c *Conn) takeAhead(b []byte) (n int) {
	in := &c.ahead
	first := in.blocks[0]
	n = copy(b, first[in.read:])
	in.read += n
	in.bytes -= int64(n)
	switch {
	case in.bytes == 0:
		c.dropAhead()
	case in.read == len(first):
		in.blocks[0] = nil
		in.blocks, in.read = in.blocks[1:], 0
		c.aheadHeld.Add(-int64(cap(first)))
		c.t.Budget.Held.Add(-int64(cap(first)))
	}
	return n
}

func (c *Conn) dropAhead() {
	c.ahead = inputQueue{}
	c.t.Budget.Held.Add(-c.aheadHeld.Swap(0))
}

// aheadBlock returns the block that receives further input, or nil if the budget has no room for one.
func (c *Conn) aheadBlock() *[]byte {
	in := &c.ahead
	if n := len(in.blocks); n == 0 || len(in.blocks[n-1]) == cap(in.blocks[n-1]) {
		size := min(max(in.bytes, minAhead), maxBlock)
		if !c.t.Budget.takeOrEvict(c.Held()+size, size) && (n > 0 || !c.t.Budget.take(0, size, 0)) {
			return nil // the first block is always granted, so that a disconnect is noticed
		}
		c.aheadHeld.Add(size)
		in.blocks = append(in.blocks, make([]byte, 0, size))
	}
	return &in.blocks[len(in.blocks)-1]
}

// ReadAhead receives input in the background while a command is blocked. It shows the short commands behind that one
// to peek, most of them only once, and calls gone if the client disconnects. The caller must call stop, which waits for
// the goroutine. The idle timeout is suspended meanwhile.
func (c *Conn) ReadAhead(peek func(args [][]byte), gone func()) (stop func()) {
	if c.skimmer == nil {
		c.skimmer = new(respcodec.Skimmer)
		c.skimmer.Skim(c.In.Unparsed(), peek)
		from := c.ahead.read
		for _, b := range c.ahead.blocks {
			c.skimmer.Skim(b[from:], peek)
			from = 0
		}
	}
	return c.readAhead(maxAhead, peek, gone)
}

// readAhead receives input until it holds limit bytes. peek may be nil.
func (c *Conn) readAhead(limit int64, peek func(args [][]byte), gone func()) (stop func()) {
	if peek == nil {
		c.skimmer = nil
	}
	c.readBy(time.Time{})
	done := make(chan struct{})
	c.t.Tasks.Go(func() {
		defer close(done)
		for c.ahead.bytes < limit {
			b := c.aheadBlock()
			if b == nil {
				return
			}
			n, err := c.Conn.Read((*b)[len(*b):cap(*b)])
			*b = (*b)[:len(*b)+n]
			if peek != nil {
				c.skimmer.Skim((*b)[len(*b)-n:], peek)
			}
			c.ahead.bytes += int64(n)
			c.t.Stats.InputBytes.Add(int64(n))
			if errors.Is(err, os.ErrDeadlineExceeded) {
				return
			}
			if err != nil {
				gone()
				return
			}
		}
	})
	return func() {
		// Interrupt the read. A concurrent shutdown may replace this deadline by a later one, which is
		// a fraction of a second away.
		c.Conn.SetReadDeadline(time.Unix(1, 0))
		<-done
		c.readBy(time.Time{})
		if c.ahead.bytes == 0 {
			c.dropAhead()
		}
	}
}
