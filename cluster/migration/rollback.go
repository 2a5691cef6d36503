package migration

import (
	"slices"
	"strconv"
	"sync"

	"phonond/fsm"
	"phonond/fsm/system"
)

// halt stops a cancelled migration in all groups that may own keys, and returns the next step of the rollback.
// A key counts as migrated exactly if its destination has started serving its slot, because from then on
// clients may have changed it there.
func (m *Migrator) halt(s *system.State) (*system.Rollback, error) {
	table, err := RoutingTable(s, nil)
	if err != nil {
		return nil, err
	}
	var mu sync.Mutex
	moved := map[string]map[string]int{}
	call := []string{fsm.MoveHalt, strconv.FormatUint(s.Migration.Number, 10), encodePlan(s)}
	err = forEach(table.Owners(s.RegionNames()), func(to string) error {
		opened, err := m.send(to, call...)
		mu.Lock()
		defer mu.Unlock()
		for pair := range slices.Chunk(opened.Elems, 2) {
			from := pair[0].Str
			if moved[from] == nil {
				moved[from] = map[string]int{}
			}
			moved[from][to] = int(pair[1].Int)
		}
		return err
	})
	return &system.Rollback{Step: system.RollbackSettle, Abandoned: s.Migration.Rollback.Abandoned, Moved: moved}, err
}

// resolveHalted ends a cancelled migration in the source group, which resumes serving the keys that no
// destination has taken over. It deletes its copies of the others; otherwise a key deleted in the destination
// would reappear after the rollback.
func (m *migration) resolveHalted(r *system.Rollback) error {
	if at := m.latest(); at.Number < m.move {
		opened := map[string]int64{}
		for to, slot := range r.Moved[m.from.Name()] {
			if slot > at.Cleared {
				opened[to] = keyBytes
			}
		}
		m.awaitOffsite(opened)
	}
	return m.resolve()
}

// resolve gives the group the final placement, and deletes the keys that it stores but does not own.
func (m *migration) resolve() error {
	if at := m.latest(); at.Number > m.move || at.Number == m.move && at.Text == m.text && at.Cleared == fsm.AllSlots {
		return nil
	}
	if err := m.exec(m.from.Name(), "move.settle", m.number(), m.text); err != nil {
		return err
	}
	if at := m.latest(); at.Number != m.move || at.Text != m.text {
		return errDeposed
	}
	for {
		orphans, slot := m.snapshot().OrphanedKeys(maxScannedKeys), 0
		if len(orphans) < maxScannedKeys {
			slot = fsm.AllSlots
		}
		if err := m.clear(orphans, slot, nil); err != nil || slot != 0 {
			return err
		}
	}
}
