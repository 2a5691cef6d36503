package cowtree

import (
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
)

type model = map[int64]int

// checkSubtree verifies the subtree of h, whose keys must be in [low, high), and returns its height.
func checkSubtree(t *testing.T, h *head[int64], low, high int64) (height int) {
	t.Helper()
	keys, count := h.keys[:h.n], int(h.n)
	if h.leaf {
		if slices.ContainsFunc(as[int](h).slots[h.n:], func(v int) bool { return v != 0 }) {
			t.Fatal("a leaf retains a removed value")
		}
	} else {
		if h.n < 2 || low != math.MinInt64 && keys[0] != low {
			t.Fatalf("an inner node from %d on has the keys %v", low, keys)
		}
		keys, count = keys[1:], 0
		bounds := slices.Concat([]int64{low}, keys, []int64{high})
		for i, child := range h.children() {
			below := checkSubtree(t, child, bounds[i], bounds[i+1])
			if i > 0 && below+1 != height {
				t.Fatal("the leaves have different depths")
			}
			height = below + 1
			count += child.count
		}
	}
	if count != h.count || !slices.IsSorted(keys) || keys[0] < low || keys[len(keys)-1] >= high {
		t.Fatalf("a node for [%d, %d) has the keys %v, and counts %d of %d values", low, high, keys, h.count, count)
	}
	return height
}

// check compares every kind of read with the model.
func check(t *testing.T, rnd *rand.Rand, m *Map[int64, int], want model) {
	t.Helper()
	keys := slices.Sorted(maps.Keys(want))
	if last, _, ok := m.Max(); m.Len() != len(keys) || ok != (len(keys) > 0) || ok && last != keys[len(keys)-1] {
		t.Fatalf("Len = %d and Max = %d, want %d keys", m.Len(), last, len(keys))
	}
	if len(keys) == 0 {
		return
	}
	checkSubtree(t, m.tree(), math.MinInt64, math.MaxInt64)

	from := keys[rnd.IntN(len(keys))] + rnd.Int64N(3) - 1
	var got []int64
	collect := func(key int64, val int) bool {
		got = append(got, key)
		return val == want[key]
	}
	m.Descend(from-1, collect)
	slices.Reverse(got)
	m.Ascend(from, collect)
	if !slices.Equal(got, keys) {
		t.Fatalf("Descend and Ascend from %d yielded %d keys, want %d", from, len(got), len(keys))
	}

	batch, vals := make([]int64, Batch), make([]int, Batch)
	for i := range batch {
		position := rnd.IntN(len(keys))
		if key, val := m.At(position); key != keys[position] || val != want[key] {
			t.Fatalf("At(%d) = %d, want %d", position, key, keys[position])
		}
		batch[i] = keys[position] + rnd.Int64N(3) - 1
	}
	m.GetBatch(batch, vals)
	for i, key := range batch {
		if val, found := m.Get(key); val != want[key] || found != (val != 0) || vals[i] != val {
			t.Fatalf("key %d: Get = %d and GetBatch = %d, want %d", key, val, vals[i], want[key])
		}
	}
}

// change makes a run of insertions or deletions, ascending, descending or at random. Values are never 0.
func change(t *testing.T, rnd *rand.Rand, m *Map[int64, int], want model, span int64, deleting bool) {
	key, step := rnd.Int64N(span), []int64{1, -1, 1 + rnd.Int64N(span)}[rnd.IntN(3)]
	for range rnd.IntN(1 << rnd.IntN(14)) {
		key = (key + step) % span
		before := want[key]
		var old int
		var found bool
		if deleting {
			old, found = m.Delete(key)
			delete(want, key)
		} else {
			want[key] = 1 + rnd.IntN(1000)
			old, found = m.Set(key, want[key])
		}
		if old != before || found != (before != 0) {
			t.Fatalf("key %d had the value %d, want %d", key, old, before)
		}
	}
}

// patched returns was with the changes that compare reports.
func patched(was model, a, b *Map[int64, int], compare func(a, b *Map[int64, int], f func(Pair[int64, int]) bool)) model {
	now := maps.Clone(was)
	compare(a, b, func(p Pair[int64, int]) bool {
		delete(now, p.Key)
		if p.InB {
			now[p.Key] = p.B
		}
		return p.A == was[p.Key] && p.InA == (p.A != 0)
	})
	return now
}

func TestMapAndItsVersionsMatchTheirModels(t *testing.T) {
	for seed := range uint64(6) {
		rnd := rand.New(rand.NewPCG(seed, 1))
		m, want, span := &Map[int64, int]{}, model{}, []int64{10, 60, 3000}[seed%3]
		for step := range 150 {
			copied, before := *m, maps.Clone(want)
			shared, inPlace, keep := rnd.IntN(2) == 0, rnd.IntN(2) == 0, rnd.IntN(4) > 0
			if shared {
				copied = m.Copy()
			}
			next := m.Edit(inPlace)
			change(t, rnd, &next, want, span, rnd.IntN(2) == 0)
			change(t, rnd, &next, want, span, step/25%2 == 1)
			check(t, rnd, &next, want)
			if shared || !inPlace {
				check(t, rnd, &copied, before)
				if !maps.Equal(patched(before, &copied, &next, Diff), want) {
					t.Fatalf("seed %d, step %d: Diff has missed a change", seed, step)
				}
				if !maps.Equal(patched(before, &copied, &next, Merge), want) {
					t.Fatalf("seed %d, step %d: Merge has missed a key", seed, step)
				}
			}
			next.FinishEdit(keep, nil)
			if keep {
				m = &next
				m.Trim()
			} else {
				want = before
				check(t, rnd, m, want)
			}
		}
	}
}

func filled(n, step int) *Map[int64, int] {
	var m Map[int64, int]
	for i := range n {
		m.Set(int64(i*step), i)
	}
	return &m
}

func TestDiffSkipsSharedNodes(t *testing.T) {
	was := filled(100_000, 2)
	now := was.Edit(false)
	for i := range int64(width) { // splits a leaf
		now.Set(77_777+2*i, -1)
	}
	visited := 0
	Diff(was, &now, func(Pair[int64, int]) bool {
		visited++
		return true
	})
	if visited < width || visited > 3*width {
		t.Errorf("Diff visited %d keys, want those of two leaves and the %d new ones", visited, width)
	}
}

func TestInsertionsInOrderFillTheLeaves(t *testing.T) {
	for _, step := range []int{1, -1} {
		level := filled(10_000, step).top()
		for isInner(level) {
			level = levelBelow(level)
		}
		if len(level) > 10_000/(width-2) {
			t.Errorf("step %d: 10,000 keys take %d leaves", step, len(level))
		}
	}
}
