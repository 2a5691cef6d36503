package fsm

// Census counts the locks and the work that is left to do in a group.
type Census struct {
	// Locks is the number of keys that LOCK.LIST shows and that somebody holds.
	Locks int
	// Longest is for how many ms the oldest grant of them has been held, 0 if that is not known of any.
	Longest int64
	// Completions is the number of completions, those that a process executes included.
	Completions int
}

// Count adds some locks of a database to the census, from a cursor on, and returns the next cursor, 0 at the end. The caller
// holds off Apply.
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
