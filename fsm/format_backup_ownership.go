package fsm

// Ownership describes which keys a group owns in a [Backup]. It changes only when keys change groups, and never returns
// to an earlier value.
type Ownership struct {
	Group  string         `json:"group"`
	Move   uint64         `json:"move,omitempty"`   // number of the group's latest migration, 0 if there was none
	Plan   string         `json:"plan,omitempty"`   // the encoded [MigrationPlan]
	Closed int            `json:"closed,omitempty"` // outgoing keys are no longer served in slots below this one
	Opened map[string]int `json:"opened,omitempty"` // by source group: incoming keys are served in slots below this one
	// Cleared is the slot below which outgoing keys may be deleted. It advances without a change of ownership.
	Cleared int `json:"cleared,omitempty"`
}

func (b *backup) Ownership() Ownership {
	o := Ownership{Group: b.m.cfg.Group, Opened: map[string]int{}}
	if s := b.m.migration; s != nil {
		o.Move = s.number
		o.Plan = s.text
		o.Closed = s.closed
		o.Cleared = max(s.cleared, s.released)
		for _, source := range s.opened {
			o.Opened[source.from] = source.slot
		}
	}
	return o
}

// Claim ranks a group's copy of a key. During a migration, the backups of two groups may both contain the key. If their
// ownerships held at the same instant, the copy with the highest claim is the valid one; a claim of 0 never is. plan is
// the decoded o.Plan, and is not used if there was no migration.
func (o *Ownership) Claim(plan MigrationPlan, key []byte) uint64 {
	const (
		none      = iota // the copy is incomplete, or a leftover
		unplanned        // the group has seen no migration, so it knows of no other owner
		inTransit        // the source keeps its copy until the destination serves the key
		served
	)
	if o.Move == 0 {
		return unplanned
	}
	// Two groups serve a key only if one was recovered to an earlier state. Then the later owner wins: each migration
	// has two ranks above those of all earlier ones, the lower for its source and the higher for its target.
	switch from, to, slot := plan.Of(key); {
	case o.Group == from && (to == from || slot >= o.Closed):
		return served + 2*o.Move
	case o.Group == from:
		return inTransit
	case o.Group == to && slot < o.Opened[from]:
		return served + 2*o.Move + 1
	}
	return none
}
