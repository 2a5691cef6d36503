package metrics

import (
	"math/bits"
	"sync/atomic"
	"time"
)

// Spread collects durations, and tells their percentiles since it was last asked. It is an observer of package group. A percentile is at
// most an eighth too high.
type Spread struct{ counts [spreadBuckets]atomic.Int64 }

// Each power of two, in µs, has eight buckets. The last one is for more than half an hour.
const spreadBuckets = 32 * 8

func bucketOf(us uint64) int {
	if us < 8 {
		return int(us)
	}
	power := bits.Len64(us) - 4 // so that us>>power is from 8 to 15
	return min((power+1)*8+int(us>>power)-8, spreadBuckets-1)
}

// topOf returns the longest duration in a bucket, in µs.
func topOf(bucket int) int64 {
	if bucket < 8 {
		return int64(bucket)
	}
	power := bucket/8 - 1
	return int64(bucket%8+9)<<power - 1
}

// Observe adds a duration.
func (s *Spread) Observe(seconds float64) {
	s.counts[bucketOf(uint64(max(seconds, 0)*float64(time.Second/time.Microsecond)))].Add(1)
}

// Take returns how many durations there were, and the percentiles 50 and 99 in µs.
func (s *Spread) Take() (count, middle, slow int64) {
	var counts [spreadBuckets]int64
	for i := range counts {
		counts[i] = s.counts[i].Swap(0)
		count += counts[i]
	}
	return count, percentile(counts[:], topOf, 50), percentile(counts[:], topOf, 99)
}

// percentile returns the top of the bucket that has a percentile of all that was counted, [Missing] if nothing was.
func percentile(counts []int64, top func(bucket int) int64, percent int64) int64 {
	total := int64(0)
	for _, n := range counts {
		total += n
	}
	if total == 0 {
		return Missing
	}
	need := (total*percent + 99) / 100
	for i, n := range counts {
		if need -= n; need <= 0 {
			return top(i)
		}
	}
	return top(len(counts) - 1)
}
