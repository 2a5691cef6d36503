package console

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"phonond/client"
)

// user is what the console has for one user: connections with the rights of this user.
type user struct {
	client.Admin
	client *client.Client

	mu        sync.Mutex
	fetchedAt time.Time
	hour      []client.NodeHistory
}

// maxUsers is for how many users there are connections to the node.
const maxUsers = 16

// user finds the connections of whoever has sent an HTTP request, or makes them.
func (s *Console) user(r *http.Request) (*user, error) {
	name, _, _ := r.BasicAuth()
	s.mu.Lock()
	defer s.mu.Unlock()
	if u := s.users[name]; u != nil {
		return u, nil
	}
	for name, u := range s.users {
		if len(s.users) >= maxUsers {
			delete(s.users, name)
			time.AfterFunc(timeout, func() { u.client.Close() }) // it may be in use
		}
	}
	u, err := s.connect(name, "")
	if err == nil {
		s.users[name] = u
	}
	return u, err
}

// connect returns new connections of a user.
func (s *Console) connect(name, addr string) (*user, error) {
	c, err := client.New(client.Config{
		Addrs: []string{"node:0"}, Timeout: timeout, PoolSize: 4,
		Dial: func(context.Context, string, string) (net.Conn, error) { return s.dial(name, addr) },
	})
	if err != nil {
		return nil, err
	}
	return &user{Admin: c.Admin(), client: c}, nil
}

// historyCacheTTL is how old the last hour may be. The nodes add values every ten seconds.
const historyCacheTTL = 5 * time.Second

// lastHour returns the last hour of all nodes, and as that of a node without a name the locks that were taken by force. The caller must not
// change it.
func (u *user) lastHour(ctx context.Context) ([]client.NodeHistory, error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if time.Since(u.fetchedAt) < historyCacheTTL {
		return u.hour, nil
	}
	since := time.Now().Add(-time.Hour)
	all, err := u.History(ctx, since.Unix())
	if err != nil || len(all) == 0 {
		return nil, err
	}
	forced := client.NodeHistory{From: all[0].From, Step: all[0].Step, Series: []client.Measure{}, Events: []client.Event{}}
	audits, _ := u.Audits(ctx) // the user may not see them
	for _, a := range audits {
		if a.TimeMs > since.UnixMilli() {
			what := fmt.Sprintf("lock %s was taken from %s: %s", a.Key, cmp.Or(a.Owner, a.Holder, "its holder"), a.Reason)
			forced.Events = append(forced.Events, client.Event{At: a.TimeMs, What: what, Client: a.Client})
		}
	}
	u.hour, u.fetchedAt = slices.Concat(all, []client.NodeHistory{forced}), time.Now()
	return u.hour, nil
}
