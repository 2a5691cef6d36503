package system

// Places say where keys live. Their fields are described in [State].
type Places struct {
	Slots  []Slots `json:"slots"`
	Rules  []Rule  `json:"rules,omitempty"`
	Spread []Slots `json:"spread,omitempty"`
}

// Move is a change of where keys live.
type Move struct {
	Number uint64 `json:"number"`
	Places        // after the move
	// Rollback is set if the move undoes one that was cancelled. Then Places are those of the state. It needs [FeatureMerge].
	Rollback *Rollback `json:"rollback,omitempty"`
}

// Rollback takes back a move that was cancelled. Each of its steps is a move with a number of its own, so that the groups reject
// what is left of the steps before.
type Rollback struct {
	Step      RollbackStep `json:"step"`
	Abandoned Places       `json:"abandoned"` // where the keys were to live
	// Moved[from][to] is the slot below which the keys had moved from one group to another. It is known after [RollbackHalt].
	Moved map[string]map[string]int `json:"moved,omitempty"`
}

// RollbackStep says how far a rollback is.
type RollbackStep string

// The steps, in their order.
const (
	RollbackHalt   RollbackStep = "halt"   // the groups stop the move, and report which keys they have opened
	RollbackSettle RollbackStep = "settle" // keys that were in transit are served by their old group, and all second copies are deleted
	RollbackReturn RollbackStep = "return" // the keys that have moved go back
)

// BeginMove begins a move, or the next step of a rollback.
func (s *State) BeginMove(to Places, rollback *Rollback) {
	s.LastMove++
	s.Move = &Move{Number: s.LastMove, Places: to, Rollback: rollback}
}

// RollbackStep returns the step of a rollback that the move is, "" for an ordinary move.
func (m *Move) RollbackStep() RollbackStep {
	if m.Rollback == nil {
		return ""
	}
	return m.Rollback.Step
}

// Destination returns where the move takes keys, or did before it was cancelled.
func (m *Move) Destination() Places {
	if m.Rollback != nil {
		return m.Rollback.Abandoned
	}
	return m.Places
}

// Places returns where keys live, or lived before the present move.
func (s *State) Places() Places { return Places{s.Slots, s.Rules, s.Spread} }

// EndMove makes the places after the present move those of the state.
func (s *State) EndMove() {
	s.Slots, s.Rules, s.Spread = s.Move.Slots, s.Move.Rules, s.Move.Spread
	s.Move = nil
}
