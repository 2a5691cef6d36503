package proposer

// A group's state machine learns of an upgrade from its log, so that all replicas change their behavior at one entry.

// levelToLog returns the feature level that the next entry must raise the group to, or 0. logged is the level in the
// applied state. The raise is repeated in every entry until one of them is applied, so that no command runs at the old
// level in the meantime.
func (p *Proposer) levelToLog(logged int) int {
	if level := p.cfg.FeatureLevel(); level > logged {
		return level
	}
	return 0
}

// rerunAfterUpgrade reports whether the entry raises the feature level above that at which its scripts ran. At the new
// level, the state machine could refuse a write that a script saw succeed. So it queues the scripts again, and the
// caller must propose the entry without their writes, even if it is otherwise empty.
func (next *NextEntry) rerunAfterUpgrade(writes []*Proposal, logged, level int) bool {
	if len(writes) == 0 || level <= next.level(logged) {
		return false
	}
	for _, w := range writes {
		w.Rerun()
	}
	return true
}

// level returns the feature level of the state that the entry will find.
func (next *NextEntry) level(logged int) int {
	if next.Preview != nil {
		return next.Preview.Level()
	}
	return logged
}
