package hyperloglog

import (
	"errors"
	"fmt"
	"slices"
	"testing"
)

func TestHyperLogLogSelfTestPasses(t *testing.T) {
	if err := SelfTest(); err != nil {
		t.Fatal(err)
	}
}

// A sketch becomes dense when it would exceed MaxSparse bytes or a value does not fit the sparse encoding.
func TestHyperLogLogBecomesDenseAtSparseLimit(t *testing.T) {
	s, before := New(), 0
	for i := 0; !s.Dense(); i++ {
		before = len(s)
		if _, err := s.Add([]byte(fmt.Sprint(i))); err != nil {
			t.Fatal(err)
		}
	}
	if before > MaxSparse || before < MaxSparse-4 || len(s) != denseSize {
		t.Errorf("sketch went from %d sparse bytes to %d, want about MaxSparse and denseSize", before, len(s))
	}
	for value, dense := range map[byte]bool{maxSparseValue: false, maxSparseValue + 1: true} {
		s := New()
		if changed, err := s.raise(5, value); err != nil || !changed || s.Dense() != dense {
			t.Errorf("after register value %d: Dense = %v, %v; want dense only above maxSparseValue", value, s.Dense(), err)
		}
	}
}

func TestViewRejectsStringsThatAreNotHyperLogLogs(t *testing.T) {
	whole := string(New())
	for _, text := range []string{"", "HYLL", whole[:headerSize-1], "hyll" + whole[4:], "HYLL\x02" + whole[5:], "HYLL\x00" + whole[5:]} {
		if _, err := View(text); !errors.Is(err, ErrNotSketch) {
			t.Errorf("View(%q) = %v, want ErrNotSketch", text, err)
		}
	}
}

// FuzzSketch runs every operation on a possibly corrupt string. A valid sketch must stay valid.
func FuzzSketch(f *testing.F) {
	grown := New()
	for i := range 300 {
		grown.Add([]byte{byte(i), byte(i >> 8)})
	}
	wide := New()
	wide.ToDense()
	for _, s := range []Sketch{New(), grown, wide, append(New(), 0x80), New()[:headerSize], append(New()[:headerSize], 0x40)} {
		f.Add(string(s), []byte("element"))
	}
	f.Fuzz(func(t *testing.T, text string, element []byte) {
		s, err := View(text)
		if err != nil {
			return
		}
		s = slices.Clone(s)
		s.Runs()
		s.Count()
		var values Values
		whole := values.Include(s) == nil
		values.Count()
		if _, err := s.Add(element); whole && err != nil {
			t.Fatal(err)
		}
		if has, err := s.Has(element); whole && (!has || err != nil) {
			t.Fatalf("Has = false after Add: %v", err)
		}
		if err := s.Merge(&values); whole && err != nil {
			t.Fatal(err)
		}
		if whole != (s.ToDense() == nil) {
			t.Fatalf("ToDense disagrees with Include on validity (valid = %v)", whole)
		}
	})
}
