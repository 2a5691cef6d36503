package fsm

// BeginEpoch starts a new token epoch when a group is recovered without a quorum. Acknowledged writes may be
// lost, so all later fencing tokens exceed every earlier one, and each session counts a loss, which makes its
// client re-check its grants.
//
// The lost replicas may have granted any lock to another client, so every existing grant is invalidated: see
// [Tx.reissueTokens].
//
// known is the highest token that any group is known to have issued. It matters because this replica may have
// missed a migration that brought keys with tokens of a later epoch.
//
// The other replicas receive the result as a snapshot. It must not run concurrently with Apply.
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

// reissueTokens replaces the fencing tokens of a lock or semaphore with new ones that no client knows, so that
// earlier grants cannot be renewed, checked or released.
//
// Each grant still excludes other clients until its holder must have noticed the loss: until its TTL runs out,
// or its session would have expired without a keep-alive. A SET NX lock stays with its holder, which does not
// use the token.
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
