package admission

import (
	"sync/atomic"

	"phonond/cluster/internal/group/groupapi"
	"phonond/fsm"
	"phonond/redisproto/command"
)

// Budget bounds the memory of the requests that a leader has accepted and not yet answered. The group charges
// each request on arrival, so the bound holds wherever it then waits: for an entry, a script, a ReadIndex round, a
// write intent or a lock.
//
// A request is accepted while there is room, whatever its size, so that small requests cannot starve a large one. What
// it adds beyond the share of its class does not count against the others.
type Budget struct {
	Limit int64 // in bytes
	used  [len(shares)]atomic.Int64
}

// Class is a kind of request with its own share of the [Budget].
type Class int

// The classes of requests.
const (
	Brief  Class = iota // waits only for a quorum
	Script              // may wait for slow scripts
	Waiter              // may wait for ever
)

// shares holds, in quarters, how much of the budget each class may use. Scripts and waiters together leave room for
// the writes that would release those waiters.
var shares = [...]int64{Brief: 4, Script: 2, Waiter: 1}

// freeReadBytes is the size up to which reads are not charged, so that keep-alives and health checks get through an
// overload. The limit on connections bounds their number.
const freeReadBytes = 1 << 10

// Take charges n bytes, or returns [groupapi.ErrBusy].
func (b *Budget) Take(c Class, n int64) error {
	// Charge first, so that concurrent requests see each other without a lock. The decision goes by the usage before
	// this request, so its own size never gets it rejected.
	own := b.used[c].Add(n) - n
	total := own
	for other := range Class(len(shares)) {
		if other != c {
			total += min(b.used[other].Load(), b.share(other))
		}
	}
	if total >= b.Limit || own >= b.share(c) {
		b.Release(c, n)
		return groupapi.ErrBusy
	}
	return nil
}

// Release undoes Take.
func (b *Budget) Release(c Class, n int64) { b.used[c].Add(-n) }

func (b *Budget) share(c Class) int64 { return b.Limit / 4 * shares[c] }

// callBytes returns the approximate size of calls in memory.
func callBytes(calls ...command.Call) (n int64) {
	for _, c := range calls {
		n += int64(ArgBytes(c.Args))
	}
	return n
}

// Charge returns what a request costs in the leader's [Budget].
func Charge(r *groupapi.Request) (c Class, bytes int64) {
	switch {
	case r.Wait != nil && r.Wait.Ended:
		return Brief, callBytes(r.Wait.Call.Call)
	case r.Wait != nil:
		return Waiter, callBytes(r.Wait.Call.Call)
	case r.Encoded == nil: // a read-only request
		bytes = callBytes(r.Calls...)
		if bytes <= freeReadBytes {
			bytes = 0
		}
		return Brief, bytes
	case fsm.NeedsSpeculation(r.Calls):
		return Script, int64(len(r.Encoded))
	}
	return Brief, int64(len(r.Encoded))
}

// ArgBytes returns the approximate size of a call's arguments in memory.
func ArgBytes(args [][]byte) (n int) {
	const overhead = 8 // bytes counted per argument in addition to its length
	for _, a := range args {
		n += len(a) + overhead
	}
	return n
}
