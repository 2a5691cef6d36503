package fsm

// BeginEpoch is called when a group goes on without the replicas that were a majority. What these have
// acknowledged may be missing here. So all fencing tokens that are given from here on are above all earlier
// ones, and each session counts a loss: its client then compares what the session holds with what it
// knows.
//
// The lost replicas may have taken a lock from its holder and granted it to another client. So every
// holder loses its lock or permits: see [Tx.outdate].
//
// The other replicas get the result as a snapshot. Nothing may be applied at the same time.
//
// known is the highest token that any group is known to have given. This replica may have missed that keys have moved here,
// with tokens of a later epoch.
func (m *Machine) BeginEpoch(known uint64) {
	next := max(known, m.LastToken())>>tokenBits + 1
	m.goOnAbove(next << tokenBits)
	if m.Restoring().Phase < RestorePrepared { // staged blocks may be missing
		m.restoring = nil
	}
	for db := range m.ks {
		var locks []string
		for key, e := range m.ks[db].keys.each {
			if e.plain() != nil || e.lock() != nil && e.isString() {
				locks = append(locks, key)
			}
		}
		for _, key := range locks {
			m.tx.reset(m, db)
			m.tx.outdate([]byte(key))
			m.tx.commit()
		}
	}
	var all []sessionState
	for _, s := range m.sessions.each {
		all = append(all, s)
	}
	for _, s := range all {
		s.losses++
		m.sessions.set(s.id, s)
	}
}

// outdate replaces the fencing tokens of a lock or semaphore by new ones, which no client knows. So no
// client can renew, check or release a grant from before.
//
// Each grant goes on to keep other clients away until its holder must have noticed the loss: until its
// time is over, or until its session would have ended without a keep-alive. A lock that was taken with
// SET NX stays with its holder, which does not need the token.
func (t *Tx) outdate(key []byte) {
	e := t.find(key)
	switch {
	case e == nil: // it has expired
		return
	case e.lock() == nil:
		changed := *e
		changed.token = t.newToken()
		t.stage(t.db, key, false, changed)
		return
	}
	l := e.lock().withoutExpired(&t.View)
	l.holders.editAll(func(h *holder) {
		h.token = t.newToken()
		if h.session != "" {
			noticed := t.now()
			if s := t.session(h.session); s != nil {
				noticed += s.ttl
			}
			if h.session = ""; h.until == 0 || h.until > noticed {
				h.until = noticed
			}
		}
	})
	t.putLock(key, l)
}
