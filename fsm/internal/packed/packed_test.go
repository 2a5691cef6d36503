package packed

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

type pair struct{ name, value string }

func pairs(p Pack) (list []pair) {
	for e := range p.All {
		list = append(list, pair{e.Name, e.Value})
	}
	return list
}

// Random edits must match a slice, respect the limits, and leave every pack that was handed out intact.
func TestBuilderMatchesSliceAndKeepsSharedPacks(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 1))
	for _, lengths := range [][]int{{0, 1, 5}, {0, 63, 64, 127, 128}, {0, 1000, MaxBytes}} {
		text := func() string { return strings.Repeat(string(rune('a'+rnd.IntN(26))), lengths[rnd.IntN(len(lengths))]) }
		var b Builder
		var model []pair
		var shared []Pack
		var copies [][]pair
		refused := 0
		for range 2000 {
			p, i, next := b.Peek(), rnd.IntN(len(model)+1), pair{text(), text()}
			at, replaced := p.Back(), 0
			if i < len(model) {
				at, replaced = p.Nth(i).Span, rnd.IntN(2)
				if replaced == 0 {
					at = at.Before()
				}
			}
			switch {
			case replaced == 1 && rnd.IntN(2) == 0:
				b.Remove(at, 1)
				model = slices.Delete(model, i, i+1)
			case b.Put(at, next.name, next.value, int64(1-replaced)):
				model = slices.Replace(model, i, i+replaced, next)
			default:
				refused++
			}
			p = b.Peek()
			if !slices.Equal(pairs(p), model) || p.Len() != len(model) || p.Weight() != int64(len(model)) ||
				p.Len() > MaxEntries || len(p) > MaxBytes {
				t.Fatalf("got %q with length %d and weight %d, want %q", pairs(p), p.Len(), p.Weight(), model)
			}
			if len(model) > 0 && rnd.IntN(10) == 0 {
				shared = append(shared, FromPointer(b.Seal().Pointer()), b.Pack())
				copies = append(copies, slices.Clone(model), slices.Clone(model))
			}
		}
		for i, p := range shared {
			if !slices.Equal(pairs(p), copies[i]) {
				t.Fatalf("a shared pack changed from %q to %q", copies[i], pairs(p))
			}
		}
		if refused == 0 {
			t.Errorf("lengths %v never reached a limit", lengths)
		}
	}
}
