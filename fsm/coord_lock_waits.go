package fsm

import (
	"phonond/fsm/internal/cmdarg"
	"phonond/redisproto/resp"
)

// lockWaitsCmd implements the internal command LOCK.WAITS, which returns a group's part of the wait-for graph: the
// holders and waiters of each contended lock, in all databases. It omits grants and waits that are younger than the
// given age, and locks without a lock record, whose owners are secret.
//
//	LOCK.WAITS milliseconds
func lockWaitsCmd(v *view, args [][]byte) resp.Value {
	age, ok := cmdarg.ParseCount(args[1])
	if !ok {
		return resp.ErrNotInteger
	}
	v = v.current()
	var list []resp.Value
	for _, k := range v.machine().contendedLocks() {
		e := v.findIn(k.DB, []byte(k.Key))
		if e != nil && e.lock() == nil || !v.isListed(k.Key) {
			continue
		}
		var waiters, holders []resp.Value
		for _, w := range v.machine().cfg.Queue(k.DB, k.Key) {
			if q, ok := w.Call.Claim.(*claim); ok && w.Age >= age {
				waiters = v.appendElem(waiters, resp.Fields(
					"owner", q.owner,
					"session", q.session,
					"shared", q.shared,
					"multi", len(q.keys) > 1,
					"permits", q.permits,
					"age-ms", w.Age,
				))
			}
		}
		if waiters == nil {
			continue
		}
		var l lock // a free lock still has a queue if its first waiter needs another one too
		if e != nil {
			l = e.lock().withoutExpired(v)
		}
		for h := range l.holders.All {
			if v.heldFor(h) >= age {
				holders = v.appendElem(holders, resp.Fields("owner", h.Owner, "session", h.Session(), "holds", h.Holds))
			}
		}
		list = v.appendElem(list, resp.Fields(
			"db", k.DB,
			"key", k.Key,
			"shared", l.mode == shared,
			"limit", l.limit,
			"holders", resp.List(holders...),
			"waiters", resp.List(waiters...),
		))
	}
	return resp.List(list...)
}
