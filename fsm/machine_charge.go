package fsm

import (
	"phonond/fsm/internal/datatype"
	"phonond/redisproto/resp"
)

// meter counts the memory that a command allocates, and aborts the command before it exceeds a limit.
type meter struct {
	examined int64 // see [view.examine]
	compared int64 // see [view.compare]
	used     int64 // in bytes
	limit    int64 // in bytes; 0 means no limit, unless reading is set
	// reading is set for calls outside the log, whose limit rises as long as the node has room.
	reading *reading
	shared  *int64 // what is left of [Machine.LimitCharges], or nil
}

// add counts bytes, and reports whether they are within the limit.
func (m *meter) add(bytes int64) bool {
	m.used += bytes
	if m.shared != nil {
		if *m.shared -= bytes; *m.shared < 0 {
			return false
		}
	}
	switch {
	case m.used <= m.limit:
		return true
	case m.reading != nil:
		return m.reading.raiseLimit()
	}
	return m.limit == 0
}

// comparisonCost is the time of a lookup, as the bytes of a collection that could be built meanwhile.
const comparisonCost = 64

// effort returns the command's charges, plus the equivalent of its comparisons.
func (m *meter) effort() int64 { return m.used + m.compared*comparisonCost }

// compare accounts for lookups, which take time but no memory.
func (v *view) compare(n int) {
	if v.meter != nil {
		v.meter.compared += int64(n)
	}
}

// overLimit is the panic by which [view.charge] aborts a command. Whoever sets a limit recovers it.
type overLimit struct{}

// charge accounts for memory that the command is about to allocate, and that is not proportional to its arguments.
//
// Charges decide where a logged request stops, so they must be the same on all replicas. They may depend on the
// content of a value, but not on whether it is packed or shared.
func (v *view) charge(bytes int64) {
	if v.meter != nil && !v.meter.add(bytes) {
		panic(overLimit{})
	}
}

// newElems is [datatype.NewElems].
func (v *view) newElems(n int) []resp.Value { return datatype.NewElems(typeView{v}, n) }

// appendElem is [datatype.AppendElem].
func (v *view) appendElem(list []resp.Value, e resp.Value) []resp.Value {
	return datatype.AppendElem(typeView{v}, list, e)
}
