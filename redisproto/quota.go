package redisproto

import (
	"context"
	"fmt"
	"sync/atomic"

	"phonond/redisproto/resp"
)

// A node's memory for what clients keep on it between commands, as fractions of [Config.Memory]. The lower bounds keep
// a tiny node usable: half of minTransactions holds an argument of the default maximum size.
const (
	subscriptionsFraction, minSubscriptions = 16, 8 << 20
	transactionsFraction, minTransactions   = 4, 40 << 20
	trackedFraction, minTracked             = 16, 8 << 20
)

// memoryShare returns a function that computes a fraction of the node's memory, which may change.
func (c *Config) memoryShare(fraction, least int64) func() int64 {
	return func() int64 { return max(c.Memory()/fraction, least) }
}

const (
	// assuredBytes is what each client may hold of a full quota. It suffices for a session's channel, or for a
	// transaction that takes a lock.
	assuredBytes = 4 << 10
	// smallBytes is the most that a client may hold if it uses the last quarter of a quota.
	smallBytes = 64 << 10
)

// quota limits the memory that all clients hold for one purpose. A few greedy clients cannot exhaust it: each may hold
// half of it, and a quarter is reserved for those that hold little.
type quota struct {
	purpose string // for errors
	advice  string // how a client gets below its own limit
	limit   func() int64
	used    atomic.Int64
}

// take charges n bytes to a client that already holds some, or returns an error reply.
func (q *quota) take(held, n int64) (errReply resp.Value) {
	used := q.used.Add(n)
	if held += n; held <= assuredBytes || n == 0 {
		return errReply
	}
	switch limit := q.limit(); {
	case held > limit/2:
		errReply = resp.Err(fmt.Sprintf("ERR this connection's %s would take more than %d bytes; %s",
			q.purpose, limit/2, q.advice))
	case used > limit, used > limit-limit/4 && held > smallBytes:
		errReply = resp.Err(fmt.Sprintf("ERR this node's memory for %s is in use (limit %d bytes); "+
			"try again later or on another node, or raise max_memory", q.purpose, limit))
	default:
		return errReply
	}
	q.release(n)
	return errReply
}

func (q *quota) release(n int64) {
	if n != 0 {
		q.used.Add(-n)
	}
}

// maxListings is how many clients at once may collect a list from all nodes or groups, which can take megabytes.
const maxListings = 8

// Listing returns the handler of a command that collects such a list. Its clients take turns.
func Listing(run func(*Client, [][]byte) resp.Value) func(*Client, [][]byte) resp.Value {
	return func(c *Client, args [][]byte) resp.Value {
		if !c.srv.listing.await(c.ctx) {
			return errClosing
		}
		defer c.srv.listing.end()
		return run(c, args)
	}
}

// turns limits how many clients at once do something whose working memory no budget counts.
type turns chan struct{}

// await waits for a turn, which the caller must end. It returns false if ctx is done first.
func (t turns) await(ctx context.Context) bool {
	select {
	case t <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

func (t turns) end() { <-t }

// errClosing is the reply to a command whose connection closes while it waits for its turn.
var errClosing = resp.Err("ERR the connection is closing")

// compactMap is a map that returns memory as it shrinks, which Go's maps do not. Without that, a client could keep
// memory for which it is no longer charged. The zero value is empty.
type compactMap[K comparable, V any] struct {
	m    map[K]V // read it directly
	peak int     // the largest length of m
}

func (c *compactMap[K, V]) set(key K, value V) {
	if c.m == nil {
		c.m = map[K]V{}
	}
	c.m[key] = value
	c.peak = max(c.peak, len(c.m))
}

// delete removes a key. A loop over m may call it for the current key.
func (c *compactMap[K, V]) delete(key K) {
	const smallMap = 8 // a map never has room for fewer elements
	delete(c.m, key)
	if c.peak <= smallMap || len(c.m) > c.peak/2 {
		return
	}
	old := c.m
	*c = compactMap[K, V]{}
	for key, value := range old {
		c.set(key, value)
	}
}
