package cowtree

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/tidwall/btree"
)

type keyed struct{ key, value int }

func (a keyed) before(b keyed) bool { return a.key < b.key }

// modelled is a set with the tree that it must equal.
type modelled struct {
	set   *Sorted[keyed]
	model *btree.BTreeG[keyed]
}

// Each set grows to three levels and shrinks to nothing. Its copies are changed too, and checked at the end.
func TestSortedMatchesModel(t *testing.T) {
	const growth = 20_000 // steps
	for seed := range 9 {
		rnd := rand.New(rand.NewPCG(uint64(seed), 1))
		now := modelled{set: NewSorted(keyed.before), model: btree.NewBTreeG(keyed.before)}
		var copies []modelled
		tallest := 0
		for step := 0; step < growth || now.model.Len() > 0; step++ {
			m := now
			if len(copies) > 0 && rnd.IntN(10) == 0 {
				m = copies[rnd.IntN(len(copies))]
			}
			keys := []int{step + rnd.IntN(100), -step, rnd.IntN(growth)}
			item := keyed{key: keys[seed%3], value: step}
			if op := rnd.IntN(10); op == 0 || step < growth && op < 8 {
				m.set.Set(item)
				m.model.Set(item)
			} else {
				if n := m.model.Len(); op < 9 && n > 0 {
					positions := []int{0, n - 1, rnd.IntN(n)}
					item, _ = m.model.GetAt(positions[seed/3])
				}
				m.set.Delete(item)
				m.model.Delete(item)
			}
			if step%1000 == 999 {
				tallest = max(tallest, now.check(t))
				copies = append(copies, modelled{set: now.set.Copy(), model: now.model.Copy()})
			}
		}
		for _, m := range append(copies, now) {
			m.check(t)
		}
		if tallest < 3 {
			t.Errorf("seed %d reaches only %d levels, so inner nodes are untested", seed, tallest)
		}
	}
}

func (m modelled) check(t *testing.T) (height int) {
	want := m.model.Items()
	if m.set.Len() != len(want) || !slices.Equal(m.set.Items(), want) {
		t.Fatalf("the set of %d items differs from its model of %d", m.set.Len(), len(want))
	}
	if first, ok := m.set.Min(); ok != (len(want) > 0) || ok && first != want[0] {
		t.Fatalf("Min = %v, %v with %d items", first, ok, len(want))
	}
	for i, item := range want {
		if got := m.set.At(i); got != item {
			t.Fatalf("At(%d) = %v, want %v", i, got, item)
		}
	}
	for item := range m.set.Scan {
		if item == want[len(want)/2] {
			break // the runtime panics if Scan goes on
		}
	}
	return checkNode(t, m.set.root, 0)
}

func checkNode(t *testing.T, n *sortedNode[keyed], fewest int) (height int) {
	count := len(n.items)
	for i, child := range n.children {
		below := checkNode(t, child, minItems)
		if i > 0 && below != height {
			t.Fatalf("siblings have heights %d and %d", height, below)
		}
		height = below
		count += child.count
	}
	if count != n.count || len(n.items) < fewest || len(n.items) > maxItems {
		t.Fatalf("a node has %d items, and counts %d of the %d in its subtree", len(n.items), n.count, count)
	}
	return height + 1
}
