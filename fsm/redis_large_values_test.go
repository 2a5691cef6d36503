package fsm

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"testing"

	"phonond/redisproto/feature"
)

func TestListEditsAgreeWithASlice(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for _, length := range []int{3, 60, 400} {
		r := newHarness(t)
		random := func() string { return fmt.Sprint(rng.IntN(length/2 + 1)) }
		var want []string
		for range 600 {
			for len(want) < length {
				want = append(want, random())
				r.do("RPUSH", "l", want[len(want)-1])
			}
			e, count := random(), rng.IntN(5)-2
			if i := slices.Index(want, e); i >= 0 && rng.IntN(2) == 0 {
				side := rng.IntN(2)
				r.do("LINSERT", "l", []string{"BEFORE", "AFTER"}[side], e, "0")
				want = slices.Insert(want, i+side, "0")
			} else {
				r.do("LREM", "l", fmt.Sprint(count), e)
				want = withoutMatches(want, e, count)
			}
			var got []string
			for _, v := range r.do("LRANGE", "l", "0", "-1").Elems {
				got = append(got, v.Str)
			}
			if !slices.Equal(got, want) {
				t.Fatalf("after an edit at %s, the list is %v, want %v", e, got, want)
			}
		}
	}
}

// withoutMatches is LREM on a slice.
func withoutMatches(list []string, element string, count int) []string {
	if count < 0 {
		slices.Reverse(list)
		list = withoutMatches(list, element, -count)
		slices.Reverse(list)
		return list
	}
	removed := 0
	return slices.DeleteFunc(list, func(e string) bool {
		if e == element {
			removed++
		}
		return e == element && (count == 0 || removed <= count)
	})
}

func TestListEditsNearAnEndAllocateLittle(t *testing.T) {
	const length = 50_000
	r := newHarness(t)
	r.fill("RPUSH", "l", length)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for _, pivot := range []string{"member3", fmt.Sprint("member", length-3)} {
		if r.do("LINSERT", "l", "AFTER", pivot, "new").Int != length+1 || r.do("LREM", "l", "0", "new").Int != 1 {
			t.Fatalf("the edits at %s have failed", pivot)
		}
	}
	if runtime.ReadMemStats(&after); after.TotalAlloc-before.TotalAlloc > length {
		t.Errorf("four edits have allocated %d bytes, want less than one per element", after.TotalAlloc-before.TotalAlloc)
	}
}

// The strings are changed behind the log's back, as by a defect.
func TestDigestCoversTheEndOfALongStringAndAllOfItBeforeLevel10(t *testing.T) {
	long := strings.Repeat("x", 2*spillAt)
	digest := func(level int, value string) uint64 {
		r := harnessAtLevel(t, level)
		r.do("SET", "k", value)
		r.m.sum.sum = 0
		r.do("EXPIRE", "k", "100")
		return r.m.Digest()
	}
	for _, level := range []int{feature.Deferrals, feature.Allowances} {
		if digest(level, long+"a") == digest(level, long+"b") {
			t.Errorf("level %d: the digest misses the end of a string", level)
		}
		if covered := digest(level, "a"+long) != digest(level, "b"+long); covered != (level == feature.Deferrals) {
			t.Errorf("level %d: the digest covers the start of a long string: %v", level, covered)
		}
	}
}
