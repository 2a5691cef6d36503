package dict

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"unsafe"
)

func TestCollidingKeysStayApart(t *testing.T) {
	d := New(Hasher{K0: 1, K1: 2}, func(n *Item[int]) int64 { return int64(len(n.Key) + n.Val) })
	h := d.Hasher.Sum([]byte("a"))
	// 48-bit collisions are impractical to find, so build a collision chain by hand.
	chain := &Item[int]{Key: "a", Val: 1}
	for i, key := range []string{"c", "b"} {
		chain = insert(chain, &Item[int]{Key: key, Val: i + 2})
	}
	d.tree.Set(h, chain)
	d.n, d.bytes = 3, 3+1+2+3
	if !d.Delete([]byte("a")) || d.Has([]byte("a")) || d.Len() != 2 {
		t.Fatal("colliding key a was not deleted")
	}
	if !d.Set("a", 9) || d.Set("a", 10) || d.Get([]byte("a")).Val != 10 || d.Len() != 3 {
		t.Fatal("colliding key a was not reinserted")
	}
	d.Delete([]byte("a"))
	for range 2 {
		d.Update(h, "a", func(old int, _ bool) int { return old + 5 })
	}
	if d.bytes != 3+10+2+3 {
		t.Fatalf("dict size = %d bytes, want 18", d.bytes)
	}
	var names []string
	d.Each(func(key string, _ int) bool {
		names = append(names, key)
		return true
	})
	if got := strings.Join(names, ""); got != "abc" {
		t.Fatalf("iteration order = %q, want abc", got)
	}
}

// Items with the same hash form chains, which are combined by key.
func TestCombineChainsMergesCollidingKeys(t *testing.T) {
	chain := func(keys string) (first *Item[string]) {
		for _, key := range slices.Backward(strings.Split(keys, "")) {
			first = &Item[string]{Key: key, Val: keys, next: first}
		}
		return first
	}
	for _, c := range []struct {
		keep Parts
		want string
	}{
		{Parts{First: true, Both: true, Second: true}, "abcde"}, {Parts{Both: true}, "bd"}, {Parts{First: true}, "a"},
		{Parts{Second: true}, "ce"}, {Parts{}, ""},
	} {
		got, common := "", ""
		for n := combineChains(chain("abd"), chain("bcde"), c.keep, func(n *Item[string]) { common += n.Key }); n != nil; n = n.next {
			got += n.Key
		}
		if got != c.want || common != "bd" {
			t.Errorf("combineChains(%+v) = %q, want %q; common keys %q", c.keep, got, c.want, common)
		}
	}
}

// Each version is an edit of the one before, and the test keeps a map beside it.
func TestVersionsAreIndependentAndDiffFindsTheirChanges(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 1))
	was, model := New(Hasher{1, 2}, func(*Item[int]) int64 { return 1 }), map[string]int{}
	for step := range 100 {
		now, next := was.Edit(false), maps.Clone(model)
		for range rnd.IntN(40) {
			key := fmt.Sprint(rnd.IntN(1000))
			switch rnd.IntN(4) {
			case 0:
				delete(next, key)
				now.Delete([]byte(key))
			case 1:
				next[key] += 1000
				now.Update(now.Hasher.SumString(key), key, func(old int, _ bool) int { return old + 1000 })
			default:
				next[key] = step
				now.Set(key, step)
			}
		}
		if !maps.Equal(maps.Collect(was.Each), model) || !maps.Equal(maps.Collect(now.Each), next) || now.Bytes() != int64(len(next)) {
			t.Fatalf("step %d: a version differs from its model", step)
		}
		Diff(was, now, func(n *Item[int], exists bool) bool {
			delete(model, n.Key)
			if exists {
				model[n.Key] = n.Val
			}
			return true
		})
		if !maps.Equal(model, next) {
			t.Fatalf("step %d: Diff has missed a change", step)
		}
		was = now
	}
}

func TestSetCopyKeepsNoByteOfItsArguments(t *testing.T) {
	d := New(Hasher{1, 2}, func(*Item[string]) int64 { return 0 })
	for size := range maxInlineText + 10 {
		for split := range size + 1 {
			want := strings.Repeat("k", split) + strings.Repeat("v", size-split)
			buf := []byte(want)
			text := unsafe.String(unsafe.SliceData(buf), size)
			d.SetCopy(text[:split], text[split:])
			clear(buf)
			if n := d.Get([]byte(want[:split])); n == nil || n.Val != want[split:] {
				t.Fatalf("a key of %d bytes and a value of %d were stored as %v", split, size-split, n)
			}
		}
	}
}
