package history

import (
	"math/bits"
	"sync/atomic"
	"time"
)

// Percentiles is a [group.Observer] that reports percentiles of the durations observed since the last
// [Percentiles.Take]. It overestimates by at most an eighth.
type Percentiles struct {
	counts [percentileBuckets]atomic.Int64
}

// There are eight buckets per power of two of microseconds. The last holds everything above half an hour.
const percentileBuckets = 32 * 8

// bucketOf returns the bucket of a duration in µs. Values below 8 are their own bucket. Of a larger value, only the
// four leading bits count: their position selects a row of eight buckets, and the three bits after the first select one
// in that row. For example, 16 and 17 share bucket 16, and 32 to 35 share bucket 24.
func bucketOf(us uint64) int {
	if us < 8 {
		return int(us)
	}
	power := bits.Len64(us) - 4 // so that us>>power is in [8, 15]
	return min((power+1)*8+int(us>>power)-8, percentileBuckets-1)
}

// upperBound returns the longest duration in a bucket, in µs.
func upperBound(bucket int) int64 {
	if bucket < 8 {
		return int64(bucket)
	}
	power := bucket/8 - 1
	return int64(bucket%8+9)<<power - 1
}

// Observe adds a duration.
func (s *Percentiles) Observe(seconds float64) {
	s.counts[bucketOf(uint64(max(seconds, 0)*float64(time.Second/time.Microsecond)))].Add(1)
}

// Take returns the number of durations and their p50 and p99 in µs, and resets the counts.
func (s *Percentiles) Take() (count, p50, p99 int64) {
	var counts [percentileBuckets]int64
	for i := range counts {
		counts[i] = s.counts[i].Swap(0)
		count += counts[i]
	}
	return count, percentile(counts[:], upperBound, 50), percentile(counts[:], upperBound, 99)
}

// percentile returns the upper bound of the bucket that contains the given percentile, or [Missing] if all
// counts are 0.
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
		need -= n
		if need <= 0 {
			return top(i)
		}
	}
	return top(len(counts) - 1)
}
