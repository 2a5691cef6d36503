package expiry

import (
	"sort"

	"phonond/fsm/internal/cowtree"
)

// Deadline is an entry of an expiry index: the time at which a key or one of its grants expires.
type Deadline struct {
	At  int64
	Key string
}

func (a Deadline) before(b Deadline) bool {
	if a.At != b.At {
		return a.At < b.At
	}
	return a.Key < b.Key
}

// NewDeadlines returns an empty tree, in which the earliest deadline comes first.
func NewDeadlines() *cowtree.Sorted[Deadline] {
	return cowtree.NewSorted(Deadline.before)
}

// Index orders the keys of a database by expiry, separately for each clock.
type Index struct{ ByClock, ByWall *cowtree.Sorted[Deadline] }

func NewIndex() Index { return Index{ByClock: NewDeadlines(), ByWall: NewDeadlines()} }

// Clone returns a copy in O(1).
func (i Index) Clone() Index { return Index{ByClock: i.ByClock.Copy(), ByWall: i.ByWall.Copy()} }

func (i Index) Len() int { return i.ByClock.Len() + i.ByWall.Len() }

// Replace moves a key from one expiry to another.
func (i Index) Replace(key string, old, x Time) {
	if old == x {
		return
	}
	if old != 0 {
		tree, at := i.locate(old)
		tree.Delete(Deadline{At: at, Key: key})
	}
	if x != 0 {
		tree, at := i.locate(x)
		tree.Set(Deadline{At: at, Key: key})
	}
}

func (i Index) locate(x Time) (tree *cowtree.Sorted[Deadline], at int64) {
	if x.Absolute() {
		return i.ByWall, -int64(x)
	}
	return i.ByClock, int64(x)
}

// CountExpired returns the number of keys that have expired but are not deleted yet.
func (i Index) CountExpired(now Instant) int {
	return countBefore(i.ByClock, now.Clock) + countBefore(i.ByWall, now.Wall)
}

func countBefore(tree *cowtree.Sorted[Deadline], now int64) int {
	if first, ok := tree.Min(); !ok || first.At >= now {
		return 0
	}
	return sort.Search(tree.Len(), func(i int) bool {
		next := tree.At(i)
		return next.At >= now
	})
}

// ttlSamples is the number of keys per clock from which INFO estimates the mean TTL.
const ttlSamples = 16

// MeanTTL estimates the mean TTL in ms of the keys that have one. It returns 0 if there are no such keys.
func (i Index) MeanTTL(now Instant) int64 {
	relative, n := meanLeft(i.ByClock, now.Clock)
	absolute, m := meanLeft(i.ByWall, now.Wall)
	if m == 0 {
		return relative
	}
	// This is the weighted mean (relative*n + absolute*m) / (n+m). It divides first and adds the remainder's share
	// separately, because the products could overflow.
	return relative + (absolute-relative)/int64(n+m)*int64(m) + (absolute-relative)%int64(n+m)*int64(m)/int64(n+m)
}

// meanLeft estimates the mean time left to the n deadlines that have not passed, from evenly spread samples.
func meanLeft(tree *cowtree.Sorted[Deadline], now int64) (mean int64, n int) {
	expired := countBefore(tree, now)
	n = tree.Len() - expired
	samples := min(n, ttlSamples)
	for i := range samples {
		next := tree.At(expired + (2*i+1)*n/(2*samples)) // the middle of the i-th of equally large parts
		mean += (next.At - now) / int64(samples)
	}
	return mean, n
}
