package group

import (
	"sync/atomic"

	"phonond/cluster/groupapi"
	"phonond/redisproto/command"
)

// budget bounds the memory of the requests that a leader has accepted and not yet answered. [Group.Submit] charges
// each request, so the bound holds wherever it then waits: for an entry, a script, a ReadIndex round, a write intent
// or a lock.
//
// A request is accepted while there is room, whatever its size, so that small requests cannot starve a large one. What
// it adds beyond the share of its class does not count against the others.
type budget struct {
	limit int64
	used  [len(shares)]atomic.Int64
}

// class is a kind of request with its own share of the [budget].
type class int

const (
	classBrief  class = iota // waits only for a quorum
	classScript              // may wait for slow scripts
	classWaiter              // may wait for ever
)

// shares holds, in quarters, how much of the budget each class may use. Scripts and waiters together leave room for
// the writes that would release those waiters.
var shares = [...]int64{classBrief: 4, classScript: 2, classWaiter: 1}

// freeReadBytes is the size up to which reads are not charged, so that keep-alives and health checks get through an
// overload. The limit on connections bounds their number.
const freeReadBytes = 1 << 10

// take charges n bytes, or returns [groupapi.ErrBusy].
func (b *budget) take(c class, n int64) error {
	own := b.used[c].Add(n) - n
	total := own
	for other := range class(len(shares)) {
		if other != c {
			total += min(b.used[other].Load(), b.share(other))
		}
	}
	if total >= b.limit || own >= b.share(c) {
		b.release(c, n)
		return groupapi.ErrBusy
	}
	return nil
}

func (b *budget) release(c class, n int64) { b.used[c].Add(-n) }

func (b *budget) share(c class) int64 { return b.limit / 4 * shares[c] }

// callBytes returns the approximate size of calls in memory.
func callBytes(calls ...command.Call) (n int64) {
	for _, c := range calls {
		n += int64(sizeOf(c.Args))
	}
	return n
}
