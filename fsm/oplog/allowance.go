package oplog

// Allowance bounds the data that the requests of an entry may add. All sizes are in bytes, as the state machine
// estimates them. The zero value means no bound.
type Allowance struct {
	// Limit is the size up to which the group's data may grow. It is absolute, so entries in flight share it.
	Limit int64
	// Room is how much the data could grow when Limit was computed, and is negative on a node above its limit. A request
	// that needs more does not fit alone. One that needs less, but would exceed Limit, can wait for a later allowance.
	Room int64
	// Reserve is added to both for the commands that run on a full node. It is positive.
	Reserve int64
}

// Limited reports whether a is a bound.
func (a Allowance) Limited() bool { return a.Reserve > 0 }

// Min returns an allowance that exceeds neither a nor b.
func (a Allowance) Min(b Allowance) Allowance {
	switch {
	case !a.Limited():
		return b
	case !b.Limited():
		return a
	}
	return Allowance{Limit: min(a.Limit, b.Limit), Room: min(a.Room, b.Room), Reserve: min(a.Reserve, b.Reserve)}
}
