package sessions

import (
	"errors"
	"slices"
	"strconv"

	"phonond/cluster/internal/group/answer"
	"phonond/cluster/internal/group/leadership"
	"phonond/cluster/internal/group/proposer"
	"phonond/fsm"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

func (e *Expirer) drainLimit() string { return strconv.Itoa(e.cfg.DrainGrants) }

// endSessions closes expired sessions. Those that hold everywhere (locally readable) keys are closed in the
// background, because the replicas must be notified first and the other sessions should not wait for that.
func (e *Expirer) endSessions(lead *leadership.Period, ids []string) {
	ids, everywhereIDs, buckets := e.splitEverywhere(ids)
	if len(everywhereIDs) > 0 {
		e.cfg.Tasks.Go(func() { e.stopSessions(lead, everywhereIDs, buckets) })
	}
	e.stopSessions(lead, ids, nil)
}

// splitEverywhere separates the sessions that are about to release locally readable keys from the rest.
func (e *Expirer) splitEverywhere(ids []string) (plain, everywhereIDs []string, buckets fsm.Buckets) {
	if e.cfg.State.Everywhere() == nil {
		return ids, nil, nil
	}
	for _, id := range ids {
		b := e.cfg.State.RLock().SessionBuckets(id)
		e.cfg.State.RUnlock()
		if len(b) > 0 {
			everywhereIDs = append(everywhereIDs, id)
			buckets = buckets.Union(b)
		} else {
			plain = append(plain, id)
		}
	}
	return plain, everywhereIDs, buckets
}

// stopSessions proposes closing sessions and waits for the outcome.
func (e *Expirer) stopSessions(lead *leadership.Period, ids []string, buckets fsm.Buckets) {
	if len(ids) > 0 && e.proposeExpiry(lead, buckets, ids) != nil {
		e.failed(ids)
	}
}

// proposeExpiry ends the incarnations of the sessions that have expired, and no later ones.
func (e *Expirer) proposeExpiry(lead *leadership.Period, buckets fsm.Buckets, ids []string) error {
	var calls []command.Call
	for _, id := range ids {
		if born, ok := e.ending(id); ok {
			call := e.cfg.Table.Call(fsm.SessionRetire, id, "expired", e.drainLimit(), strconv.FormatInt(born, 10))
			calls = append(calls, call)
		}
	}
	if len(calls) == 0 {
		return nil
	}
	return e.propose(lead, buckets, calls)
}

// drainSessions proposes one entry that releases some locks of closed sessions, and reports whether it was
// applied. The cursor rotates through the sessions, so that a large one does not starve small ones.
func (e *Expirer) drainSessions(cursor *uint64) (drained bool, err error) {
	lead := e.cfg.Lead.Current()
	if lead == nil {
		return false, nil
	}

	var ids []string
	ids, *cursor = e.cfg.State.RLock().Draining(*cursor, maxSessionsPerEntry)
	e.cfg.State.RUnlock()

	ids, everywhereIDs, buckets := e.splitEverywhere(ids)
	if len(everywhereIDs) > 0 && !e.drainingEverywhere.Swap(true) {
		e.cfg.Tasks.Go(func() { e.drainEverywhere(lead, everywhereIDs, buckets) })
	}
	if len(ids) == 0 {
		return false, nil
	}
	err = e.proposeDrain(lead, nil, ids)
	return err == nil, err
}

// drainEverywhere is like drainSessions for locks on locally readable keys. It then wakes the session expirer.
func (e *Expirer) drainEverywhere(lead *leadership.Period, ids []string, buckets fsm.Buckets) {
	if e.proposeDrain(lead, buckets, ids) != nil {
		e.cfg.Tasks.Pause(expirerMaxSleep, false)
	}
	e.drainingEverywhere.Store(false)
	e.Wake()
}

// proposeDrain proposes one request that releases some locks of each session.
func (e *Expirer) proposeDrain(lead *leadership.Period, buckets fsm.Buckets, ids []string) error {
	var calls []command.Call
	for _, id := range ids {
		calls = append(calls, e.cfg.Table.Call(fsm.SessionDrain, id, e.drainLimit()))
	}
	return e.propose(lead, buckets, calls)
}

// propose proposes one request, and waits for the outcome. If the given leadership has ended, it proposes nothing.
func (e *Expirer) propose(lead *leadership.Period, buckets fsm.Buckets, calls []command.Call) error {
	req := oplog.Request{Kind: oplog.FromLeader, Calls: calls}
	done := make(chan error, 1)
	call := &proposer.Proposal{
		Request: req.Append(nil),
		Calls:   req.Calls,
		Done: func(a answer.Answer) {
			replies, err := a.Unpack()
			if at := slices.IndexFunc(replies, resp.Value.IsError); err == nil && at >= 0 {
				err = errors.New(replies[at].Str)
			}
			done <- err
		},
	}
	e.cfg.Queue.Propose(lead, call, buckets)
	return <-done
}
