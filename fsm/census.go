package fsm

// LockStats counts the held locks and outstanding completions of a group.
type Census struct {
	// Locks is the number of held locks, among those that LOCK.LIST shows.
	Locks int
	// Longest is the age of the oldest grant in ms, or 0 if no grant's age is known.
	Longest int64
	// Completions is the number of completions, including those being executed.
	Completions int
}

// Count scans a page of the locks in database db, starting at cursor, and adds them to c. It returns the next
// cursor, or 0 at the end. It must not run concurrently with Apply.
func (c *Census) Count(m *Machine, db int, cursor uint64, locks int) (next uint64) {
	v, filter := &View{m: m, db: db}, lockFilter{older: -1}
	return v.eachLock(cursor, locks, false, func(name string, e record) {
		if e.lock() != nil && e.lock().mode == completions {
			c.Completions += len(v.completions(resourceOf(name, completionsSuffix)))
			return
		}
		l, _, _ := v.lockUnder([]byte(name))
		if l.holders.len() == 0 || !filter.listed(v, &e, &l) {
			return
		}
		c.Locks++
		for h := range l.holders.all {
			c.Longest = max(c.Longest, v.heldFor(h))
		}
	})
}
