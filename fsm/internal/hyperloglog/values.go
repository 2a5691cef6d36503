package hyperloglog

// Values holds one value per register. A union of sketches has the maximum of each register.
type Values [Registers]byte

// Include merges the registers of a sketch into the union.
func (v *Values) Include(s Sketch) error {
	if s.Dense() {
		for i := range v {
			v[i] = max(v[i], s.packed().get(i))
		}
		return nil
	}
	at := 0
	for r, err := range s.runs() {
		if err != nil || at+r.length > Registers {
			return ErrCorrupt
		}
		if r.value > 0 {
			for i := at; i < at+r.length; i++ {
				v[i] = max(v[i], r.value)
			}
		}
		at += r.length
	}
	if at != Registers {
		return ErrCorrupt
	}
	return nil
}

// Count returns the estimated cardinality of the union.
func (v *Values) Count() int64 {
	var h histogram
	for _, value := range v {
		h[value]++
	}
	return h.estimate()
}
