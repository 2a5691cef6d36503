package rdbfile

import (
	"bytes"
	"cmp"
	"slices"

	"phonond/fsm/rdb"
)

// RepairStream corrects the inconsistencies that Redis tolerates in a stream, and RESTORE in phonond does not: a wrong
// length, a last id before the last entry, nodes without entries, and pending entries without a consumer. The value
// is a result of [rdb.OlderStream]. If it has other defects, it is returned as it is.
func RepairStream(value []byte) []byte {
	if len(value) == 0 || !slices.Contains([]byte{rdb.Stream1, rdb.Stream2, rdb.Stream3}, value[0]) {
		return value
	}
	d := (&File{r: bytes.NewReader(value)}).decoder(1, int64(len(value)))
	d.entry, d.repairing, d.visit = &Entry{}, true, func(string) error { return nil }
	if d.readStream(value[0]); d.err != nil || d.entry.Defect != nil || len(d.patches) == 0 {
		return value
	}
	slices.SortFunc(d.patches, func(a, b patch) int { return cmp.Compare(a.from, b.from) })
	repaired, at := make([]byte, 0, len(value)), int64(0)
	for _, p := range d.patches {
		repaired, at = append(append(repaired, value[at:p.from]...), p.with...), p.to
	}
	return append(repaired, value[at:]...)
}

// span is a range of offsets.
type span struct{ from, to int64 }

// patch replaces a part of a value.
type patch struct {
	span
	with []byte
}

func (d *decoder) patch(s span, with []byte) {
	if d.repairing {
		d.patches = append(d.patches, patch{s, with})
	}
}

// countAt is like count, and also returns where the count is stored.
func (d *decoder) countAt() (uint64, span) {
	n := d.count()
	return n, span{d.mark, d.offset}
}

// lengths encodes numbers as lengths.
func lengths(numbers ...uint64) []byte {
	var w rdb.Writer
	for _, n := range numbers {
		w.Length(n)
	}
	return w.B
}
