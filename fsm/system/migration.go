package system

// KeyPlacement assigns keys to regions. Its fields are described in [State].
type KeyPlacement struct {
	Slots  []Slots `json:"slots"`
	Rules  []Rule  `json:"rules,omitempty"`
	Spread []Slots `json:"spread,omitempty"`
}

// Migration is a change of the key placement that is in progress.
type Migration struct {
	Number       uint64 `json:"number"`
	KeyPlacement        // the placement after the migration
	// Rollback is set if this migration undoes a cancelled one. KeyPlacement then equals that of the state.
	Rollback *Rollback `json:"rollback,omitempty"`
}

// Rollback undoes a cancelled migration. Each step is a migration with a new number, so that groups reject
// leftover commands from earlier steps.
type Rollback struct {
	Step      RollbackStep `json:"step"`
	Abandoned KeyPlacement `json:"abandoned"` // the target of the cancelled migration
	// Moved[from][to] is the slot below which keys had already migrated from one group to the other. It is set
	// after [RollbackHalt].
	Moved map[string]map[string]int `json:"moved,omitempty"`
	// Token is set for [RollbackSettle] if a group was recovered during the migration. It is above the fencing tokens
	// of the lost replicas, which may have served the keys in transit.
	Token uint64 `json:"token,omitempty"`
}

// RollbackStep is the progress of a rollback.
type RollbackStep string

// The steps of a rollback, in order.
const (
	RollbackHalt   RollbackStep = "halt"   // groups stop the migration, and report which slots they have taken over
	RollbackSettle RollbackStep = "settle" // keys in transit revert to their source group, and duplicate copies are deleted
	RollbackReturn RollbackStep = "return" // the keys that had migrated move back
)

// StartMigration starts a migration, or the next step of a rollback.
func (s *State) StartMigration(to KeyPlacement, rollback *Rollback) {
	s.LastMigration++
	s.Migration = &Migration{Number: s.LastMigration, KeyPlacement: to, Rollback: rollback}
}

// RollbackStep returns the current rollback step, or "" for an ordinary migration.
func (m *Migration) RollbackStep() RollbackStep {
	if m.Rollback == nil {
		return ""
	}
	return m.Rollback.Step
}

// Destination returns the target placement of the migration, or for a rollback that of the cancelled migration.
func (m *Migration) Destination() KeyPlacement {
	if m.Rollback != nil {
		return m.Rollback.Abandoned
	}
	return m.KeyPlacement
}

// KeyPlacement returns the current placement, which during a migration is the old one.
func (s *State) KeyPlacement() KeyPlacement {
	return KeyPlacement{Slots: s.Slots, Rules: s.Rules, Spread: s.Spread}
}

// FinishMigration adopts the migration's placement, and clears the migration.
func (s *State) FinishMigration() {
	s.Slots = s.Migration.Slots
	s.Rules = s.Migration.Rules
	s.Spread = s.Migration.Spread
	s.Migration = nil
}
