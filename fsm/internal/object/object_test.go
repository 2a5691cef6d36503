package object

import (
	"bytes"
	"fmt"
	"testing"

	"phonond/fsm/internal/dict"
	"phonond/fsm/internal/packed"
)

var hasher = dict.Hasher{K0: 0x0123456789abcdef, K1: 0xfedcba9876543210}

// filled returns a stored collection of n elements.
func filled(k Kind, n int) Value {
	var elems []string
	for i := range n {
		elems = append(elems, fmt.Sprint("e", i))
		if k == KindHash || k == KindZSet {
			elems = append(elems, fmt.Sprint(i%7))
		}
	}
	c := newCollection(k, hasher)
	addTexts(c, elems)
	v := ValueOf(c)
	return v.Compact(packed.MaxEntries)
}

func eachCollection(t *testing.T, f func(t *testing.T, v Value)) {
	for k := KindList; k < KindStream; k++ {
		for _, n := range []int{1, packed.MaxEntries, 1000} {
			v := filled(k, n)
			if v.Object().Len() != n || v.Packed() != (n <= packed.MaxEntries) {
				t.Fatalf("%s of %d elements has %d, packed = %t", k, n, v.Object().Len(), v.Packed())
			}
			t.Run(fmt.Sprint(k, n), func(t *testing.T) { f(t, v) })
		}
	}
}

func TestDumpLoadsUnderAnotherHashKey(t *testing.T) {
	eachCollection(t, func(t *testing.T, v Value) {
		there, err := ParseDump(v.Dump(), dict.Hasher{K0: 1}, func(int64) {})
		if err != nil {
			t.Fatal(err)
		}
		if back, err := ParseDump(there.Dump(), hasher, func(int64) {}); err != nil ||
			!bytes.Equal(back.Dump(), v.Dump()) || back.Bytes() != v.Bytes() {
			t.Errorf("the value has changed on its way back: %v", err)
		}
	})
}

func TestFragmentsAddUpToTheValue(t *testing.T) {
	eachCollection(t, func(t *testing.T, v Value) {
		c := newCollection(v.Kind(), hasher)
		v.Split(hasher, 1000, func(part Value) bool {
			if part.Bytes() > 1200 {
				t.Errorf("a fragment has %d bytes", part.Bytes())
			}
			AddAll(c, part.Object())
			return true
		})
		if joined := ValueOf(c); !bytes.Equal(joined.Dump(), v.Dump()) {
			t.Error("the fragments differ from the value")
		}
	})
}

func TestSampleReachesNamesWithEqualHashes(t *testing.T) {
	s := NewSet(hasher)
	for _, name := range []string{"m13254477", "m36235194", "x", "y"} {
		s.Add(name)
	}
	if !s.collides() {
		t.Fatal("the names do not collide")
	}
	seen := map[string]bool{}
	for seed := range uint64(20) {
		for _, e := range s.Sample(&Random{State: seed}, 3) {
			seen[e.Name] = true
		}
	}
	if len(seen) != 4 {
		t.Errorf("sampled only %v", seen)
	}
}
