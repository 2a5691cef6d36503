//go:build linux

package main

import (
	"slices"
	"testing"
)

func TestFieldsOfSuccessiveCallsAreDistinctAndUnordered(t *testing.T) {
	names := slices.Concat(sets.command(0, 500)[len(sets.add):], sets.command(500, 1000)[len(sets.add):])
	if slices.IsSorted(names) {
		t.Error("the fields are in order, so a call would touch few nodes of a tree")
	}
	slices.Sort(names)
	if n := len(slices.Compact(names)); n != 1000 {
		t.Errorf("%d distinct fields, want 1000", n)
	}
}

func TestRatioOfTotalsShowsRareExpensiveRound(t *testing.T) {
	p := smallAndLarge{&growing{cpu: []float64{2, 2, 2}}, &growing{cpu: []float64{3, 12, 3}}}
	if ofMedians, ofTotals := p.ratios(); ofMedians != 1.5 || ofTotals != 3 {
		t.Errorf("of medians %v, of totals %v", ofMedians, ofTotals)
	}
}
