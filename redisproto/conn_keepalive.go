package redisproto

import (
	"sync"

	"phonond/redisproto/acl"
)

// A client with one connection sends its keep-alives behind a blocked command. Its session must not expire meanwhile,
// so the node renews the session when a keep-alive arrives. The command still runs in its turn, and only that run
// replies, or binds the session.

const (
	// maxEarlyRenewals bounds the sessions of one connection that wait for such a renewal.
	maxEarlyRenewals = 1000
	// maxRenewers is how many of them are renewed at a time, so that a group without a quorum delays no other.
	maxRenewers = 16
)

// earlyRenewals holds the sessions whose keep-alives have arrived behind a blocked command.
type earlyRenewals struct {
	mu       sync.Mutex
	queue    []string
	waiting  map[string]bool // the sessions in queue, and those that are being renewed
	renewers int
}

// renewEarly renews the session of a SESSION.KEEPALIVE in the background, and ignores other commands. Any goroutine may
// call it.
func (c *Client) renewEarly(args [][]byte) {
	e, ok := c.srv.table.find(args)
	u := c.account.perms.Load()
	if !ok || e.spec.Name != "session.keepalive" || len(args) < 2 || u == nil || c.srv.cfg.RenewSession == nil {
		return
	}
	if why, _ := c.srv.table.check(u, e, args); why != acl.Allowed {
		return
	}

	r, id := &c.sessions.early, string(args[1])
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.waiting[id] || len(r.waiting) >= maxEarlyRenewals {
		return
	}
	if r.waiting == nil {
		r.waiting = map[string]bool{}
	}
	r.waiting[id] = true
	r.queue = append(r.queue, id)
	if r.renewers < maxRenewers {
		r.renewers++
		c.srv.life.wg.Go(func() {
			for id, ok := r.next(); ok; id, ok = r.next(id) {
				c.srv.cfg.RenewSession(c.ctx, c, id)
			}
		})
	}
}

// next forgets the sessions that a renewer is done with, and gives it another. If there is none, the renewer must end.
func (r *earlyRenewals) next(done ...string) (id string, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, id := range done {
		delete(r.waiting, id)
	}
	if len(r.queue) == 0 {
		r.renewers--
		return "", false
	}
	id, r.queue = r.queue[0], r.queue[1:]
	return id, true
}
