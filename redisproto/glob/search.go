package glob

// The search for a pattern's inner elements is the Shift-And algorithm of Baeza-Yates and Gonnet (1992). It tries all
// places in the string at once, with one bit per element, and so never backtracks.

// A table of masks has a row for each byte, with the bits of the elements that match it, and then starRow, with those
// of the elements that precede a star.
const (
	starRow  = 256
	maskRows = starRow + 1
)

// words returns the length of a row with a bit for each of n elements.
func words(n int) int { return (n + 63) / 64 }

// innerMasks returns the table of masks for the inner elements of a pattern.
func innerMasks(inner []element) []uint64 {
	n := words(len(inner))
	masks := make([]uint64, maskRows*n)
	for i, e := range inner {
		mark := func(row int) { masks[row*n+i/64] |= 1 << (i % 64) }
		if e.beforeStar {
			mark(starRow)
		}
		if e.set == nil {
			mark(int(e.literal))
			continue
		}
		for c := range starRow {
			if e.matches(byte(c)) {
				mark(c)
			}
		}
	}
	return masks
}

// search reports whether s contains the inner elements, with any bytes where the pattern has stars.
func (p *Pattern) search(s string) bool {
	masks, n := p.masks(), words(len(p.inner))
	stars := masks[starRow*n:][:n]
	done := uint64(1) << ((len(p.inner) - 1) % 64)

	// A bit of state is set if the bytes so far end with a match of the elements up to that one, and of its star.
	var buf [maxInner / 64]uint64
	state := buf[:min(n, len(buf))]
	if n > len(buf) {
		state = make([]uint64, n)
	}
	for i := range len(s) {
		row := masks[int(s[i])*n:][:n]
		carry := uint64(1) // a match may start at any byte
		for w, old := range state {
			state[w] = (old<<1|carry)&row[w] | old&stars[w]
			carry = old >> 63
		}
		if state[n-1]&done != 0 {
			return true
		}
	}
	return false
}
