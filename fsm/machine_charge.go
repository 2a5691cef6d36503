package fsm

import (
	"phonond/fsm/internal/datatype"
	"phonond/redisproto/resp"
)

// meter counts the memory that a command allocates and the time that it takes, and aborts the command before it exceeds
// a limit.
type meter struct {
	examined int64 // see [view.examine]
	compared int64 // see [view.compare]
	used     int64 // in bytes
	limit    int64 // in bytes; 0 means no limit, unless reading is set
	timed    bool  // the limit applies to [meter.effort], and not only to used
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

const (
	// comparisonCost is the time of a lookup, as the bytes of a collection that could be built meanwhile.
	comparisonCost = 64
	// maxComparisons bounds the lookups of one command, which take a few seconds. Naming a large key many times would
	// otherwise stop every replica for hours, and again at each replay.
	maxComparisons = 32 << 20
)

// effort returns the command's charges, plus the equivalent of its comparisons.
func (m *meter) effort() int64 { return m.used + m.compared*comparisonCost }

// cost estimates the time of a command. Copying a string is far faster than building a collection.
func (m *meter) cost(cmd *commandDef) int64 {
	if cmd.Group == "string" || cmd.Group == "bitmap" || cmd.Group == "hyperloglog" {
		return m.used/64 + m.compared*comparisonCost
	}
	return m.effort()
}

// compare accounts for n lookups that the command is about to make, which take time but no memory. Like charges, they
// must be the same on all replicas.
func (v *view) compare(n int) {
	m := v.meter
	if m == nil {
		return
	}
	cost := int64(n) * comparisonCost
	switch {
	case m.compared+int64(n) > maxComparisons && !v.legacyUnlimitedLookups():
		panic(tooManyLookups{})
	case m.timed && m.limit != 0 && m.effort()+cost > m.limit, !m.reading.spend(cost):
		panic(overLimit{})
	}
	m.compared += int64(n)
}

// The panics by which a meter aborts a command. Whoever sets a meter recovers them.
type (
	overLimit      struct{} // the command may run later, or elsewhere
	tooManyLookups struct{}
)

// charge accounts for memory that the command is about to allocate, and that is not proportional to its arguments.
//
// Charges decide where a logged request stops, so they must be the same on all replicas. They may depend on the
// content of a value, but not on whether it is packed or shared.
func (v *view) charge(bytes int64) {
	if m := v.meter; m != nil && !(m.add(bytes) && m.reading.spend(bytes)) {
		panic(overLimit{})
	}
	if bytes >= largeBlock && v.untracked.cfg.MakeRoom != nil {
		v.untracked.cfg.MakeRoom(bytes)
	}
}

// largeBlock is the least allocation for which [Config.MakeRoom] is called.
const largeBlock = 1 << 20

// newElems is [datatype.NewElems].
func (v *view) newElems(n int) []resp.Value { return datatype.NewElems(typeView{v}, n) }

// appendElem is [datatype.AppendElem].
func (v *view) appendElem(list []resp.Value, e resp.Value) []resp.Value {
	return datatype.AppendElem(typeView{v}, list, e)
}
