package fsm

import (
	"math"
	"sort"

	"github.com/tidwall/btree"
)

// expiry is when a key expires, or 0 for never. A positive value is a time of the cluster clock, which TTLs use.
// A negative value is an absolute deadline: the negated wall time in Unix ms. The two differ when the wall time is
// corrected, or steps over the downtime of a whole group.
//
// A key with a lock record never has an absolute deadline, because its grants must not depend on wall clocks.
type expiry int64

// expiresAt returns the expiry for a time of the cluster clock, or for never if that is 0.
func expiresAt(clock int64) expiry { return expiry(clock) }

func (x expiry) absolute() bool { return x < 0 }

// instant is a reading of both clocks of a machine, in ms.
type instant struct{ clock, wall int64 }

func (m *machine) instant() instant { return instant{m.clock, m.wall} }

// passed reports whether x has passed. Times are truncated to milliseconds, so it must be strictly in the past.
func (now instant) passed(x expiry) bool {
	if x.absolute() {
		return -int64(x) < now.wall
	}
	return x != 0 && int64(x) < now.clock
}

// clockOf returns x as a time of the cluster clock, provided that the wall time is not corrected until then. It
// returns 0 only for never.
func (now instant) clockOf(x expiry) int64 {
	if !x.absolute() {
		return int64(x)
	}
	return max(addCapped(now.clock, -int64(x)-now.wall), 1)
}

// unixOf returns x, which is not never, as a Unix time in ms.
func (now instant) unixOf(x expiry) int64 {
	if x.absolute() {
		return -int64(x)
	}
	return addCapped(now.wall, int64(x)-now.clock)
}

// addCapped returns t + d for a t that is not negative, or the largest time if that overflows.
func addCapped(t, d int64) int64 {
	if d > math.MaxInt64-t {
		return math.MaxInt64
	}
	return t + d
}

// expiryIndex orders the keys of a database by expiry, separately for each clock.
type expiryIndex struct{ byClock, byWall *btree.BTreeG[deadline] }

func newExpiryIndex() expiryIndex { return expiryIndex{newDeadlines(), newDeadlines()} }

func (i expiryIndex) clone() expiryIndex { return expiryIndex{i.byClock.Copy(), i.byWall.Copy()} }

func (i expiryIndex) len() int { return i.byClock.Len() + i.byWall.Len() }

// replace moves a key from one expiry to another.
func (i expiryIndex) replace(key string, old, x expiry) {
	if old == x {
		return
	}
	if old != 0 {
		tree, at := i.locate(old)
		tree.Delete(deadline{at, key})
	}
	if x != 0 {
		tree, at := i.locate(x)
		tree.Set(deadline{at, key})
	}
}

func (i expiryIndex) locate(x expiry) (tree *btree.BTreeG[deadline], at int64) {
	if x.absolute() {
		return i.byWall, -int64(x)
	}
	return i.byClock, int64(x)
}

// countExpired returns the number of keys that have expired but are not deleted yet.
func (i expiryIndex) countExpired(now instant) int {
	return countBefore(i.byClock, now.clock) + countBefore(i.byWall, now.wall)
}

func countBefore(tree *btree.BTreeG[deadline], now int64) int {
	if first, ok := tree.Min(); !ok || first.at >= now {
		return 0
	}
	return sort.Search(tree.Len(), func(i int) bool {
		next, _ := tree.GetAt(i)
		return next.at >= now
	})
}

// ttlSamples is the number of keys per clock from which INFO estimates the mean TTL.
const ttlSamples = 16

// meanTTL estimates the mean TTL in ms of the keys that have one. It returns 0 if there are no such keys.
func (i expiryIndex) meanTTL(now instant) int64 {
	relative, n := meanLeft(i.byClock, now.clock)
	absolute, m := meanLeft(i.byWall, now.wall)
	if m == 0 {
		return relative
	}
	return relative + (absolute-relative)/int64(n+m)*int64(m) + (absolute-relative)%int64(n+m)*int64(m)/int64(n+m)
}

// meanLeft estimates the mean time left to the n deadlines that have not passed, from evenly spread samples.
func meanLeft(tree *btree.BTreeG[deadline], now int64) (mean int64, n int) {
	expired := countBefore(tree, now)
	n = tree.Len() - expired
	samples := min(n, ttlSamples)
	for i := range samples {
		next, _ := tree.GetAt(expired + (2*i+1)*n/(2*samples))
		mean += (next.at - now) / int64(samples)
	}
	return mean, n
}
