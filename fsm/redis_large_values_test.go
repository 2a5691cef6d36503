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

// One machine reads the whole string after each edit, so it never has patches.
func TestPatchedStringsEqualPlainOnes(t *testing.T) {
	const size = 40_000
	rng := rand.New(rand.NewPCG(3, 4))
	patched, plain := newHarness(t), newHarness(t)
	length := size
	// Most positions are in a small area or near the end, so that edits overlap, and the string grows.
	at := func(unit int) string {
		return fmt.Sprint([]int{0, 20_000, length - 20}[rng.IntN(3)]*unit + rng.IntN(40*unit))
	}
	text := func() string { return strings.Repeat(fmt.Sprint(rng.IntN(10)), rng.IntN(30)) }
	integer := func() string { return fmt.Sprint("i", 1+rng.IntN(64)) }
	small := func() string { return fmt.Sprint(rng.IntN(2)) }
	commands := []func() []string{
		func() []string { return []string{"SETBIT", "k", at(8), small()} },
		func() []string { return []string{"SETRANGE", "k", at(1), text()} },
		func() []string { return []string{"APPEND", "k", text()} },
		func() []string {
			return []string{"BITFIELD", "k", "INCRBY", integer(), at(8), small(), "GET", integer(), at(8), "SET", "u1", at(8), small()}
		},
		func() []string { return []string{"BITFIELD_RO", "k", "GET", integer(), at(8)} },
		func() []string { return []string{"GETBIT", "k", at(8)} },
		func() []string { return []string{"GETRANGE", "k", "-50", "-1"} },
		func() []string {
			return []string{"BITCOUNT", "k", fmt.Sprint(rng.IntN(99)), fmt.Sprint(rng.IntN(400)), "BIT"}
		},
		func() []string { return []string{"BITPOS", "k", small(), "20000", "20030"} },
		func() []string { return []string{"EXPIRE", "k", "1000"} },
	}
	for _, r := range []*harness{patched, plain} {
		r.do("SET", "k", strings.Repeat("\x5a", size))
	}
	type version struct {
		fork Fork
		text string
	}
	var earlier []version
	for i := range 5000 {
		args := commands[rng.IntN(len(commands))]()
		wantReply(t, patched.do(args...), plain.do(args...))
		text := plain.m.Read(callOf(0, "GET", "k")).Str
		if length = len(text); patched.m.Digest() != plain.m.Digest() {
			t.Fatalf("the digests differ after %q", args)
		}
		if i%100 == 0 {
			earlier = append(earlier, version{patched.m.Fork(patched.clock, testWall+patched.clock), text})
		}
	}
	for i, v := range earlier {
		if v.fork.Read(callOf(0, "GET", "k")).Str != v.text {
			t.Fatalf("later edits have changed the string of fork %d", i)
		}
	}
}

func TestEditsOfALongStringRarelyCopyIt(t *testing.T) {
	const size, edits = 1 << 20, 1000
	for _, args := range []string{"SETBIT k %d7 1", "SETRANGE k %d y", "APPEND k %d", "BITFIELD k INCRBY u8 %d 1"} {
		r := newHarness(t)
		r.do("SET", "k", strings.Repeat("\x00", size))
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		for i := range edits {
			r.do(strings.Fields(fmt.Sprintf(args, i))...)
			r.do("GETBIT", "k", "5")
			r.do("STRLEN", "k")
			r.do("BITPOS", "k", "0")
			r.do("EXPIRE", "k", "1000")
		}
		if runtime.ReadMemStats(&after); after.TotalAlloc-before.TotalAlloc > edits*size/25 {
			t.Errorf("%s allocates %d bytes a call", args, (after.TotalAlloc-before.TotalAlloc)/edits)
		}
	}
}
