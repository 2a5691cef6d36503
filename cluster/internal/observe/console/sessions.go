package console

import (
	"context"
	"errors"
	"slices"

	"phonond/client/admin"
)

func readSessions(r *request) (any, error) {
	list, err := r.OldestSessions(r.ctx, r.wanted("from"), "")
	return pageOfTop(r, "from", list), err
}

// holder is the data of the page about one owner, session, address or connection name.
type holder struct {
	Name       string
	Held       table[grant]
	Awaited    table[wait]
	Cut        bool // the client has more locks and waits than were read
	Restricted bool // the user may lack permission for some keys
	Sessions   *result[table[admin.SessionInfo]]
	References *result[table[admin.HeldReference]]
}

// grant is a client's share of a lock.
type grant struct {
	Lock lockRow
	admin.Holder
}

// wait is a client's place in the queue of a lock.
type wait struct {
	Lock lockRow
	admin.InLine
}

func readHolder(r *request) (any, error) {
	if r.query.Get("name") == "" {
		return nil, errors.New("missing name: give an owner, session id, address or connection name")
	}
	var h holder
	var err error
	for _, name := range spellings(r.query.Get("name")) {
		if h, err = describeHolder(r, name); err != nil || h.exists() {
			break
		}
	}
	return h, err
}

func (h holder) exists() bool {
	return len(h.Held.Rows)+len(h.Awaited.Rows)+len(h.Sessions.value.Rows)+len(h.References.value.Rows) > 0
}

func describeHolder(r *request, name string) (holder, error) {
	h := holder{Name: name, Restricted: r.restricted("LOCK.INFO")}
	h.Sessions = fetch(r, func(ctx context.Context) (table[admin.SessionInfo], error) {
		list, err := r.OldestSessions(ctx, r.wanted("sessions"), h.Name)
		return pageOfTop(r, "sessions", list), err
	})
	h.References = fetch(r, func(ctx context.Context) (table[admin.HeldReference], error) {
		list, err := inAllDatabases(ctx, r, func(a admin.Admin) ([]admin.HeldReference, error) {
			return a.HeldReferences(ctx, h.Name, r.wanted("references"))
		})
		return pageOfTop(r, "references", list), err
	})
	defer r.parts.Wait()
	awaited, err := r.topLocks(r.ctx, admin.TopQuery{
		By:         admin.LongestWaited,
		Count:      maxListed + 1,
		Holder:     h.Name,
		MaxClients: r.wanted("waits"),
	})
	if err != nil {
		return h, err
	}

	var waits []wait
	onlyAwaited := 0
	for _, l := range awaited {
		for _, w := range l.Queue {
			waits = append(waits, wait{Lock: l, InLine: w})
		}
		if len(l.Holders) == 0 {
			onlyAwaited++
		}
	}
	slices.SortStableFunc(waits, func(a, b wait) int { return int(b.AgeMs - a.AgeMs) })
	// The list by hold time also has the locks that the client only waits for.
	held, err := r.topLocks(r.ctx, admin.TopQuery{
		By:         admin.LongestHeld,
		Count:      r.wanted("held") + onlyAwaited,
		Holder:     h.Name,
		MaxClients: r.wanted("held"),
	})
	var grants []grant
	for _, l := range held {
		for _, g := range l.Holders {
			grants = append(grants, grant{Lock: l, Holder: g})
		}
	}
	h.Held = pageOfTop(r, "held", grants)
	h.Awaited = pageOfTop(r, "waits", waits)
	h.Cut = len(awaited) > maxListed
	return h, err
}
