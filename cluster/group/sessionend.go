package group

import (
	"errors"
	"slices"
	"strconv"

	"phonond/fsm"
	"phonond/redisproto/resp"
)

var drainLimit = strconv.Itoa(fsm.DrainLimit)

// endSessions ends expired sessions. Below feature level 5 an entry releases all that its sessions
// hold, so that may take several entries.
func (g *Group) endSessions(lead *leadership, ids []string) {
	for len(ids) > 0 {
		var err error
		n := len(ids)
		if g.cfg.Drains == nil || g.cfg.Drains() {
			err = g.proposeForSessions(lead, fsm.SessionStop, ids, "expired", drainLimit)
		} else {
			n = g.endable(ids)
			err = g.proposeForSessions(lead, "session.end", ids[:n], "expired")
		}
		if err != nil {
			g.keeper.failed(ids[:n])
		}
		ids = ids[n:]
	}
}

// endable returns how many of the given sessions, counted from the first, have at most
// [fsm.DrainLimit] grants together. It returns at least 1.
func (g *Group) endable(ids []string) (n int) {
	g.mu.RLock()
	defer g.mu.RUnlock()
	for grants := 0; n < len(ids); n++ {
		if grants += g.machine.SessionKeys(ids[n], fsm.DrainLimit+1, nil); grants > fsm.DrainLimit {
			break
		}
	}
	return max(n, 1)
}

// drainSessions proposes one entry that releases grants of ended sessions, and reports whether it was
// applied. The cursor rotates the sessions, so that a small one does not wait until a large one is done.
func (g *Group) drainSessions(cursor *uint64) (drained bool, err error) {
	lead := g.lead.Load()
	if lead == nil {
		return false, nil
	}
	var ids []string
	g.mu.RLock()
	ids, *cursor = g.machine.Draining(*cursor, maxEnding)
	g.mu.RUnlock()
	if len(ids) == 0 {
		return false, nil
	}
	err = g.proposeForSessions(lead, fsm.SessionDrain, ids, drainLimit)
	return err == nil, err
}

// proposeForSessions proposes one request with a call for each session, and waits for the outcome. If
// the given leadership has ended, it proposes nothing.
func (g *Group) proposeForSessions(lead *leadership, name string, ids []string, args ...string) error {
	req := fsm.Request{Kind: fsm.Lead}
	for _, id := range ids {
		req.Calls = append(req.Calls, g.cfg.Machine.Table.Call(append([]string{name, id}, args...)...))
	}
	done := make(chan error, 1)
	call := &Proposal{Request: req.Append(nil), Calls: req.Calls, Done: func(replies []resp.Value, err error) {
		if at := slices.IndexFunc(replies, resp.Value.IsError); err == nil && at >= 0 {
			err = errors.New(replies[at].Str)
		}
		done <- err
	}}
	if err := g.queue.addProposalIf(call, func() bool { return g.lead.Load() == lead }); err != nil {
		return err
	}
	return <-done
}
