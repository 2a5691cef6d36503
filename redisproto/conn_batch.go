package redisproto

import (
	"math/bits"
	"sync"
	"time"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// batch holds pipelined commands not yet passed to the backend: either calls or messages, never both.
type batch struct {
	calls    []command.Call
	messages []Message // the messages of pipelined PUBLISH commands
	bytes    int       // total size of the batched arguments, and of locals
	locals   []localReply
	// replies is nil until the first part has run. It then has a zero value for each call that has not run, or whose
	// reply is written.
	replies                []resp.Value
	written, localsWritten int           // how many of replies and of locals are written
	spent                  time.Duration // how long the first call has waited for [Client.prepareSession]
	// cost is the memory that the batch takes until its last reply is written, and reserved is what it has got from the
	// budget for the clients' buffers.
	cost, reserved int
}

// localReply is the reply to a locally executed command, held until the batched commands before it have
// replied.
type localReply struct {
	after int // number of batched calls or messages that precede this reply
	value resp.Value
}

// The sizes by which a batch is charged, in bytes.
const (
	// callOverhead is the memory of a call or message apart from its arguments: its place in the batch, with spare
	// capacity, its copies in a part and in the backend's request, and the slots for its reply.
	callOverhead = 320
	// localOverhead is the place of a [localReply], with spare capacity.
	localOverhead = 128
	// freeBatch is not charged, so that single commands and short pipelines do not contend for the budget.
	freeBatch = 4 << 10
	// batchStep is the least that a batch reserves at a time.
	batchStep = 6 << 10
)

// callCost returns what a command adds to a batch. The text counts because the backend or a message copies it. The read
// buffer that holds the original has its own charge.
func callCost(args [][]byte) int { return callOverhead + len(args)*argOverhead + textBytes(args) }

func textBytes(args [][]byte) (n int) {
	for _, a := range args {
		n += len(a)
	}
	return n
}

// len returns the number of calls, or of messages to publish.
func (b *batch) len() int { return len(b.calls) + len(b.messages) }

// full reports whether the batch must be executed before it grows further.
func (b *batch) full() bool {
	return b.len() >= maxCalls || b.bytes >= maxCallBytes || b.cost > freeBatch+b.reserved
}

// reserveBatch makes room for the batch to grow by cost bytes, and reports whether the budget had it.
func (c *Client) reserveBatch(cost int) bool {
	b := &c.batch
	missing := b.cost + cost - freeBatch - b.reserved
	if missing <= 0 {
		return true
	}
	more := max(missing, batchStep)
	if !c.wire.ReserveBatch(int64(more)) {
		return false
	}
	b.reserved += more
	return true
}

// chargeBatch precedes an addition to the batch. If the budget has no room, that addition is the last, because it
// leaves the batch full. So a client always advances, and a lack of memory only makes its batches smaller.
func (c *Client) chargeBatch(cost int) {
	c.reserveBatch(cost)
	c.batch.cost += cost
}

// addCall adds a call to the batch.
func (c *Client) addCall(call command.Call) {
	c.chargeBatch(callCost(call.Args))
	c.batch.calls = callSlices.append(c.batch.calls, call)
	c.batch.bytes += textBytes(call.Args)
}

// addMessage adds the message of PUBLISH or SPUBLISH to the batch.
func (c *Client) addMessage(shard bool, args [][]byte) {
	c.chargeBatch(callCost(args))
	m := Message{Shard: shard, Channel: string(args[1]), Payload: string(args[2]), Cause: c.tx.cause, from: c}
	c.batch.messages = messageSlices.append(c.batch.messages, m)
	c.batch.bytes += textBytes(args[1:])
}

// addLocal holds a reply until the calls or messages that are now in the batch have been answered.
func (c *Client) addLocal(v resp.Value) {
	c.chargeBatch(localOverhead + int(v.Memory()))
	c.batch.locals = localSlices.append(c.batch.locals, localReply{after: c.batch.len(), value: v})
	c.batch.bytes += int(v.Size()) + resp.ValueBytes
}

// resetBatch empties the batch, and releases its memory.
func (c *Client) resetBatch() {
	b := &c.batch
	*b = batch{
		calls:    callSlices.empty(b.calls),
		messages: messageSlices.empty(b.messages),
		locals:   localSlices.empty(b.locals),
	}
	c.wire.FreeBatch()
}

var (
	callSlices    slicePool[command.Call]
	messageSlices slicePool[Message]
	localSlices   slicePool[localReply]
)

// slicePool lends slices to batches, so that a busy connection allocates none, and an idle one keeps only short ones.
// It has a pool for each power of two, because a batch is charged for no more than twice its length.
type slicePool[T any] struct {
	bySize [bits.UintSize]sync.Pool // holds *[]T; the index is the bit length of the capacity
	boxes  sync.Pool                // holds unused *[]T, so that returning a slice allocates nothing
}

// keptSlice is the capacity up to which a slice stays with its connection.
const keptSlice = 8

// append is like the built-in function, but s must not be used afterwards.
func (p *slicePool[T]) append(s []T, v T) []T {
	if len(s) == cap(s) {
		longer := append(p.get(max(2*cap(s), 2)), s...)
		p.put(s)
		s = longer
	}
	return append(s, v)
}

// empty returns an empty slice to use in place of s.
func (p *slicePool[T]) empty(s []T) []T {
	if cap(s) > keptSlice {
		p.put(s)
		return nil
	}
	clear(s)
	return s[:0]
}

// get returns an empty slice whose capacity is size, a power of two.
func (p *slicePool[T]) get(size int) (s []T) {
	box, ok := p.bySize[bits.Len(uint(size))].Get().(*[]T)
	if !ok {
		return make([]T, 0, size)
	}
	s, *box = *box, nil
	p.boxes.Put(box)
	return s
}

func (p *slicePool[T]) put(s []T) {
	if cap(s) == 0 {
		return
	}
	box, ok := p.boxes.Get().(*[]T)
	if !ok {
		box = new([]T)
	}
	clear(s)
	*box = s[:0]
	p.bySize[bits.Len(uint(cap(s)))].Put(box)
}
