package client

import (
	"reflect"
	"slices"

	"phonond/client/internal/cell"
)

// rowsEvent is the rows of one event, or of a batch.
type rowsEvent[K comparable] struct {
	keys   []K
	values []value // one per column for the first key, then for the second, and so on
	size   int     // bytes of text in the keys and values
}

func (e *rowsEvent[K]) equals(other *rowsEvent[K]) bool {
	return slices.Equal(e.keys, other.keys) && slices.Equal(e.values, other.values)
}

// needsTypes reports whether AGG.ADD takes the rows only with the option TYPES.
func (e *rowsEvent[K]) needsTypes(s *schema) bool {
	for i := range s.columns {
		c := &s.columns[i]
		for n := i; c.tag.NeedsTypes() && n < len(e.values); n += len(s.columns) {
			if !c.omits(&e.values[n]) {
				return true
			}
		}
	}
	return len(e.keys) > 0 && s.key.needsTypes()
}

// appendCells appends the arguments of AGG.ADD for the rows. They point into one string, so that a cell costs no
// allocation.
func (e *rowsEvent[K]) appendCells(args []any, s *schema) []any {
	count := len(e.keys) + len(e.values)
	encoded := make([]byte, 0, e.size+4*count)
	ends := make([]int, 0, count)
	keys := reflect.ValueOf(e.keys)
	for n := range e.keys {
		encoded = s.key.appendCell(encoded, keys.Index(n))
		ends = append(ends, len(encoded))
		for i := range s.columns {
			if c, v := &s.columns[i], &e.values[n*len(s.columns)+i]; c.omits(v) {
				encoded = append(encoded, cell.Absent...)
			} else {
				encoded = c.appendCell(encoded, v, c.numeric())
			}
			ends = append(ends, len(encoded))
		}
	}

	all, cells, start := string(encoded), make([]string, count), 0
	for i, end := range ends {
		cells[i] = all[start:end]
		args = append(args, &cells[i])
		start = end
	}
	return args
}
