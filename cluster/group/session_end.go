package group

import (
	"errors"
	"slices"
	"strconv"

	"phonond/cluster/group/answer"
	"phonond/fsm"
	"phonond/fsm/oplog"
	"phonond/redisproto/resp"
)

func (g *Group) drainLimit() string { return strconv.Itoa(g.cfg.Limits.DrainGrants) }

// endSessions closes expired sessions. Those that hold everywhere (locally readable) keys are closed in the
// background, because the replicas must be notified first and the other sessions should not wait for that.
func (g *Group) endSessions(lead *leadership, ids []string) {
	ids, everywhereIDs, buckets := g.splitEverywhere(ids)
	if len(everywhereIDs) > 0 {
		g.loops.Go(func() { g.stopSessions(lead, everywhereIDs, buckets) })
	}
	g.stopSessions(lead, ids, nil)
}

// splitEverywhere separates the sessions that are about to release locally readable keys from the rest.
func (g *Group) splitEverywhere(ids []string) (plain, everywhereIDs []string, buckets fsm.Buckets) {
	if g.holder.coverage.Load() == nil {
		return ids, nil, nil
	}
	for _, id := range ids {
		g.withMachine(func(m fsm.Machine) {
			if b := m.SessionBuckets(id); len(b) > 0 {
				everywhereIDs, buckets = append(everywhereIDs, id), buckets.Union(b)
			} else {
				plain = append(plain, id)
			}
		})
	}
	return plain, everywhereIDs, buckets
}

// stopSessions proposes closing sessions and waits for the outcome. Below feature level 5, one entry must
// release all locks of a session that it closes, so the sessions may be spread over several entries.
func (g *Group) stopSessions(lead *leadership, ids []string, buckets fsm.Buckets) {
	for len(ids) > 0 {
		var err error
		n := len(ids)
		if g.cfg.CanDrain == nil || g.cfg.CanDrain() {
			err = g.proposeForSessions(lead, buckets, fsm.SessionStop, ids, "expired", g.drainLimit())
		} else {
			n = g.sessionsPerEntry(ids)
			err = g.proposeForSessions(lead, buckets, "session.end", ids[:n], "expired")
		}
		if err != nil {
			g.expirer.failed(ids[:n])
		}
		ids = ids[n:]
	}
}

// sessionsPerEntry returns how many of the sessions ids one entry can close: those that together hold at most
// [fsm.DrainLimit] locks and other grants, but at least 1.
func (g *Group) sessionsPerEntry(ids []string) (n int) {
	g.mu.RLock()
	defer g.mu.RUnlock()
	for grants := 0; n < len(ids); n++ {
		if grants += g.machine.SessionKeys(ids[n], fsm.DrainLimit+1, nil); grants > fsm.DrainLimit {
			break
		}
	}
	return max(n, 1)
}

// drainSessions proposes one entry that releases some locks of closed sessions, and reports whether it was
// applied. The cursor rotates through the sessions, so that a large one does not starve small ones.
func (g *Group) drainSessions(cursor *uint64) (drained bool, err error) {
	lead := g.lead.Load()
	if lead == nil {
		return false, nil
	}
	var ids []string
	g.mu.RLock()
	ids, *cursor = g.machine.Draining(*cursor, maxSessionsPerEntry)
	g.mu.RUnlock()
	ids, everywhereIDs, buckets := g.splitEverywhere(ids)
	if len(everywhereIDs) > 0 && !g.expirer.drainingEverywhere.Swap(true) {
		g.loops.Go(func() { g.drainEverywhere(lead, everywhereIDs, buckets) })
	}
	if len(ids) == 0 {
		return false, nil
	}
	err = g.proposeForSessions(lead, nil, fsm.SessionDrain, ids, g.drainLimit())
	return err == nil, err
}

// drainEverywhere is like drainSessions for locks on locally readable keys. It then wakes the session expirer.
func (g *Group) drainEverywhere(lead *leadership, ids []string, buckets fsm.Buckets) {
	if g.proposeForSessions(lead, buckets, fsm.SessionDrain, ids, g.drainLimit()) != nil {
		g.pause(expirerMaxSleep)
	}
	g.expirer.drainingEverywhere.Store(false)
	signal(g.expirer.wake)
}

// proposeForSessions proposes one request with a call for each session, and waits for the outcome. If
// the given leadership has ended, it proposes nothing.
func (g *Group) proposeForSessions(lead *leadership, buckets fsm.Buckets, name string, ids []string, args ...string) error {
	req := oplog.Request{Kind: oplog.FromLeader}
	for _, id := range ids {
		req.Calls = append(req.Calls, g.cfg.Machine.Table.Call(append([]string{name, id}, args...)...))
	}
	done := make(chan error, 1)
	call := &proposal{Request: req.Append(nil), Calls: req.Calls, Done: func(a answer.Answer) {
		replies, err := unpack(a)
		if at := slices.IndexFunc(replies, resp.Value.IsError); err == nil && at >= 0 {
			err = errors.New(replies[at].Str)
		}
		done <- err
	}}
	g.submit(lead, call, buckets)
	return <-done
}
