package migration

import (
	"slices"
	"strconv"
	"sync"

	"phonond/fsm"
	"phonond/fsm/system"
)

// A cancelled migration is rolled back in three steps. Halt stops it in all groups, and finds out which slots have
// moved. Settle gives the keys in transit back to their sources, and deletes duplicate copies. Return is a migration in
// the opposite direction, for the keys that had moved. This file implements the first two.

// halt stops a cancelled migration in all groups that may own keys, and returns the next step of the rollback.
// A key counts as migrated exactly if its destination has started serving its slot, because from then on
// clients may have changed it there.
func (m *Migrator) halt(s *system.State) (*system.Rollback, error) {
	table, err := RoutingTable(s, nil)
	if err != nil {
		return nil, err
	}
	var mu sync.Mutex
	next := &system.Rollback{
		Step:      system.RollbackSettle,
		Abandoned: s.Migration.Rollback.Abandoned,
		Moved:     map[string]map[string]int{},
	}
	owners := table.Owners(s.RegionNames())
	call := []string{fsm.MoveHalt, strconv.FormatUint(s.Migration.Number, 10), encodePlan(s)}
	err = forEach(owners, func(to string) error {
		opened, err := m.send(to, call...)
		mu.Lock()
		defer mu.Unlock()
		// The reply has a pair for each source: its name, and the slot below which this group serves its keys.
		for pair := range slices.Chunk(opened.Elems, 2) {
			setMoved(next, pair[0].Str, to, int(pair[1].Int))
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return next, m.accountForRecoveries(next, owners)
}

func setMoved(r *system.Rollback, from, to string, slot int) {
	if r.Moved[from] == nil {
		r.Moved[from] = map[string]int{}
	}
	r.Moved[from][to] = slot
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
		// A group was recovered during the migration, and its lost replicas may have granted locks on the keys in
		// transit. This group's fencing tokens must exceed theirs before it serves those keys again.
		if r.Token != 0 {
			if err := m.exec(m.from.Name(), fsm.RaiseTokens, strconv.FormatUint(r.Token, 10)); err != nil {
				return err
			}
			return m.resolve("RECOVERED")
		}
	}
	return m.resolve()
}

// resolve gives the group the final placement, and deletes the keys that it stores but does not own.
// options are those of move.settle.
func (m *migration) resolve(options ...string) error {
	at := m.latest()
	resolved := at.Number == m.move && at.Text == m.text && at.Cleared == fsm.AllSlots
	if resolved || at.Number > m.move {
		return nil
	}
	if err := m.exec(m.from.Name(), append([]string{"move.settle", m.number(), m.text}, options...)...); err != nil {
		return err
	}
	if at := m.latest(); at.Number != m.move || at.Text != m.text {
		return errDeposed
	}

	// Delete in rounds, to bound the key names in memory. Only the last round records that all slots are done.
	for {
		orphans := m.snapshot().OrphanedKeys(maxScannedKeys)
		slot := 0
		if len(orphans) < maxScannedKeys {
			slot = fsm.AllSlots
		}
		if err := m.clear(orphans, slot, nil); err != nil || slot != 0 {
			return err
		}
	}
}
