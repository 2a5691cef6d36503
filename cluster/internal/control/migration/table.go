package migration

import (
	"encoding/json"
	"maps"

	"phonond/cluster/internal/placement"
	"phonond/cluster/internal/route"
	"phonond/fsm"
	"phonond/fsm/system"
)

// RoutingTable builds the routing table for s. It keeps the progress in the table now, which may be nil.
func RoutingTable(s *system.State, now *route.Table) (*route.Table, error) {
	table, err := placesOf(s, now)
	if err != nil {
		return nil, err
	}
	homes := map[string]string{}
	for _, g := range s.Groups {
		homes[g.Name] = g.Home
	}
	return table.WithHomes(homes), nil
}

// RoutingTableAfterRecovery is like [RoutingTable], but forgets which slots have moved. The recovery may have lost those
// steps, so that their source serves the slots again.
func RoutingTableAfterRecovery(s *system.State, now *route.Table) (*route.Table, error) {
	table, err := RoutingTable(s, nil)
	if err == nil && now != nil {
		table.Progress().InheritHolds(now.Progress())
	}
	return table, err
}

func placesOf(s *system.State, now *route.Table) (*route.Table, error) {
	if s.Migration == nil {
		table, err := newTable(s.Epoch, s.KeyPlacement())
		if err != nil {
			return nil, err
		}
		return table.AfterMigration(s.LastMigration), nil
	}
	places, err := planOf(s).places(s.Epoch)
	if err != nil {
		return nil, err
	}

	// Keep what the current table has learned about the slots that have moved. Cancelling a migration gives it the next
	// number without moving any key back, so the halt inherits the progress of number n-1.
	tracked := func(number uint64) bool { return now != nil && now.Progress().Move() == number }
	progress := func(number uint64) *route.Progress {
		if tracked(number) {
			return now.Progress()
		}
		return route.NewProgress(number)
	}
	n := s.Migration.Number
	if s.Migration.RollbackStep() == system.RollbackHalt && !tracked(n) {
		return places.During(progress(n - 1).Halt()), nil
	}
	return places.During(progress(n)), nil
}

func newTable(epoch uint64, p system.KeyPlacement) (*route.Table, error) {
	ranges := func(list []system.Slots) (ranges []placement.Range) {
		for _, r := range list {
			ranges = append(ranges, placement.Range(r))
		}
		return ranges
	}
	rules := make([]placement.Rule, len(p.Rules))
	for i, r := range p.Rules {
		rules[i] = placement.Rule(r)
	}
	return route.NewTable(epoch, ranges(p.Slots), ranges(p.Spread), rules)
}

// migrationPlan describes a migration to the groups. Its JSON form is stored in their logs and snapshots.
type migrationPlan struct {
	Before system.KeyPlacement `json:"before"`
	After  system.KeyPlacement `json:"after"`
	// Halted and Return are set only while a cancelled migration is rolled back. Halted[from][to] is the slot below
	// which keys had moved between two groups, and Return says that those keys are moving back.
	Halted map[string]map[string]int `json:"halted,omitzero"`
	Return bool                      `json:"return,omitempty"`
}

// planOf returns the plan of the current migration.
func planOf(s *system.State) migrationPlan {
	t := migrationPlan{Before: s.KeyPlacement(), After: s.Migration.Destination()}
	if r := s.Migration.Rollback; r != nil && r.Step != system.RollbackHalt {
		t.Halted = map[string]map[string]int{}
		t.Return = r.Step == system.RollbackReturn
		// Copy instead of assigning: r.Moved is nil if no key had moved, but Halted must not be nil.
		maps.Copy(t.Halted, r.Moved)
	}
	return t
}

func (t migrationPlan) places(epoch uint64) (p route.Places, err error) {
	p.Halted = t.Halted
	p.Return = t.Return
	p.Before, err = newTable(epoch, t.Before)
	if err == nil {
		p.After, err = newTable(epoch, t.After)
	}
	return p, err
}

func encodePlan(s *system.State) string {
	text, err := json.Marshal(planOf(s))
	if err != nil {
		panic(err) // this type can always be encoded
	}
	return string(text)
}

// ParsePlan decodes a migration plan for the state machine.
func ParsePlan(text string) (fsm.MigrationPlan, error) {
	var t migrationPlan
	if err := json.Unmarshal([]byte(text), &t); err != nil {
		return nil, err
	}
	return t.places(0)
}
