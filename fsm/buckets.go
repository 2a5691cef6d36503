package fsm

import (
	"encoding/binary"
	"slices"
)

// Bucket identifies the everywhere keys whose tags hash to the same value. Write intents name buckets rather
// than keys, which bounds their size.
type Bucket uint16

// AllKeys is the pseudo-bucket that stands for all everywhere keys. Real buckets have lower numbers.
const AllKeys Bucket = 4096

// Buckets is a sorted set of buckets.
type Buckets []Bucket

// Add returns the set with b added. Like append, it may modify the underlying array of s.
func (s Buckets) Add(b Bucket) Buckets {
	if i, found := slices.BinarySearch(s, b); !found {
		return slices.Insert(s, i, b)
	}
	return s
}

// Union returns a new set with the buckets of both.
func (s Buckets) Union(o Buckets) Buckets {
	all := slices.Concat(s, o)
	slices.Sort(all)
	return slices.Compact(all)
}

// Has reports whether b is an element of the set.
func (s Buckets) Has(b Bucket) bool {
	_, found := slices.BinarySearch(s, b)
	return found
}

// Covers reports whether the set contains b or [AllKeys].
func (s Buckets) Covers(b Bucket) bool { return len(s) > 0 && (s[len(s)-1] == AllKeys || s.Has(b)) }

// Append appends the set to b, two bytes for each bucket.
func (s Buckets) Append(b []byte) []byte {
	for _, bucket := range s {
		b = binary.BigEndian.AppendUint16(b, uint16(bucket))
	}
	return b
}

// ParseBuckets decodes the bytes of [Buckets.Append].
func ParseBuckets(b []byte) (s Buckets, ok bool) {
	for ; len(b) >= 2; b = b[2:] {
		bucket := Bucket(binary.BigEndian.Uint16(b))
		if bucket > AllKeys || len(s) > 0 && bucket <= s[len(s)-1] {
			return nil, false
		}
		s = append(s, bucket)
	}
	return s, len(b) == 0
}
