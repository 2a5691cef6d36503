package cowtree

import (
	"maps"
	"testing"
)

func filled(n int) *Map[int64, int] {
	m := NewMap[int64, int]()
	for i := range n {
		m.Load(int64(i), i)
	}
	return &m
}

func TestEditLeavesOriginalAsItWas(t *testing.T) {
	for _, inPlace := range []bool{false, true} {
		original := filled(1000)
		m := original.Edit(inPlace)
		m.Set(5, -1)
		m.Set(5, -2)
		m.Load(2000, 1)
		m.Delete(7)
		m.PopMin()
		m.PopMax()
		m.PopMax()
		m.FinishEdit(false, nil)
		if !maps.Equal(maps.Collect(original.Scan), maps.Collect(filled(1000).Scan)) {
			t.Errorf("in place = %t: the original has changed", inPlace)
		}
	}
}

// Diff reads private fields of package btree, so this test also fails if a new version renames them.
func TestDiffSkipsSharedNodes(t *testing.T) {
	was := filled(100_000)
	now := was.Edit(false)
	now.Set(77_777, -1)
	spans := Diff(&was.Map, &now.Map)
	if len(spans) != 1 || spans[0].From > 77_777 || spans[0].To < 77_777 || spans[0].To-spans[0].From > 2*degree {
		t.Errorf("Diff = %v, want one leaf around 77777", spans)
	}
}
