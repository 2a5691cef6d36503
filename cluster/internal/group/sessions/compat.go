package sessions

import (
	"phonond/cluster/internal/group/leadership"
	"phonond/fsm"
	"phonond/redisproto/feature"
)

// Up to 0.4.0: old nodes lack [fsm.SessionRetire].

// legacyExpiry reports whether the group may have such a node.
func (e *Expirer) legacyExpiry() bool { return e.loggedLevel() < feature.Attempts }

func (e *Expirer) loggedLevel() int {
	m := e.cfg.State.RLock()
	defer e.cfg.State.RUnlock()
	return m.Level()
}

// legacyStop closes sessions by id in one entry, and returns those that did not fit. Up to 0.2.1: old nodes must
// release all locks of a session in the entry that closes it.
func (e *Expirer) legacyStop(lead *leadership.Period, ids []string, buckets fsm.Buckets) (rest []string) {
	var err error
	n := len(ids)
	if e.cfg.CanDrain() {
		err = e.proposeForSessions(lead, buckets, fsm.SessionStop, ids, "expired", e.drainLimit())
	} else {
		n = e.sessionsPerEntry(ids)
		err = e.proposeForSessions(lead, buckets, "session.end", ids[:n], "expired")
	}
	if err != nil {
		e.failed(ids[:n])
	}
	return ids[n:]
}

// sessionsPerEntry returns how many of the sessions ids one entry can close: those that together hold at most
// [fsm.DrainLimit] locks and other grants, but at least 1.
func (e *Expirer) sessionsPerEntry(ids []string) (n int) {
	m := e.cfg.State.RLock()
	defer e.cfg.State.RUnlock()
	for grants := 0; n < len(ids); n++ {
		grants += m.SessionKeys(ids[n], fsm.DrainLimit+1, nil)
		if grants > fsm.DrainLimit {
			break
		}
	}
	return max(n, 1)
}
