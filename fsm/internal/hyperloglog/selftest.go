package hyperloglog

import (
	"encoding/binary"
	"fmt"
	"math"
)

// selfTestElements is the largest cardinality that SelfTest checks.
const selfTestElements = 100_000

// SelfTest checks that registers keep their values and that both encodings give the same, accurate estimates.
// It is deterministic.
func SelfTest() error {
	if err := testRegisters(); err != nil {
		return err
	}
	return testEstimates()
}

func testRegisters() error {
	registers := make(packed, denseSize-headerSize)
	want := [Registers]byte{}
	for i := range 4 * Registers { // write each register about four times
		h := hash(binary.LittleEndian.AppendUint64(nil, uint64(i)))
		index := int(h % Registers)
		value := byte(h >> indexBits & registerMask)
		registers.set(index, value)
		want[index] = value
	}
	for i, value := range want {
		if got := registers.get(i); got != value {
			return fmt.Errorf("register %d has the value %d, not %d", i, got, value)
		}
	}
	return nil
}

func testEstimates() error {
	grown, wide := New(), New()
	if err := wide.ToDense(); err != nil {
		return err
	}
	for n, next := 1, 1; n <= selfTestElements; n++ {
		element := binary.LittleEndian.AppendUint64(nil, uint64(n))
		for _, s := range []*Sketch{&grown, &wide} {
			if _, err := s.Add(element); err != nil {
				return err
			}
		}
		if n < next {
			continue
		}
		next *= 10
		a, err := grown.Count()
		if err != nil {
			return err
		}
		b, err := wide.Count()
		switch {
		case err != nil:
			return err
		case a != b:
			return fmt.Errorf("the estimate of %d elements is %d, and %d in the dense encoding", n, a, b)
		case math.Abs(float64(a)-float64(n)) > tolerance(n):
			return fmt.Errorf("the estimate of %d elements is %d", n, a)
		}
	}
	return nil
}

// tolerance returns the error allowed in an estimate of n elements: six times the standard error.
func tolerance(n int) float64 {
	return math.Ceil(6 * 1.04 / math.Sqrt(Registers) * float64(n))
}
