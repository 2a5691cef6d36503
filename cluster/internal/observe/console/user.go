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
	"phonond/client/admin"
)

// user holds the connections that run with one user's ACL rights, and that user's cached history.
type user struct {
	admin.Admin
	rights
	client *client.Client

	mu        sync.Mutex
	fetchedAt time.Time
	hour      []admin.NodeHistory
}

// maxUsers limits the number of users with open connections.
const maxUsers = 16

// user returns the connections of the request's user, creating them if needed.
func (s *server) user(r *http.Request) (*user, error) {
	name, _, _ := r.BasicAuth()
	s.mu.Lock()
	defer s.mu.Unlock()
	if u := s.users[name]; u != nil {
		return u, nil
	}
	for name, u := range s.users {
		if len(s.users) >= maxUsers {
			delete(s.users, name)
			// Close the client later, because a request may still be using it.
			time.AfterFunc(readTimeout, func() { u.client.Close() })
		}
	}
	u, err := s.connect(name, "")
	if err == nil {
		s.users[name] = u
	}
	return u, err
}

// connect creates a client that runs as the named user.
func (s *server) connect(name, addr string) (*user, error) {
	c, err := client.New(client.Config{
		Addrs:    []string{"node:0"},
		Timeout:  actionTimeout,
		PoolSize: 12, // the reads of the front page run concurrently
		Dial:     func(context.Context, string, string) (net.Conn, error) { return s.node.Dial(name, addr) },
	})
	if err != nil {
		return nil, err
	}
	return &user{Admin: c.Admin(), rights: rights{node: s.node, name: name}, client: c}, nil
}

// historyCacheTTL is how long the history is cached. Nodes add a sample every ten seconds.
const historyCacheTTL = 8 * time.Second

// lastHour returns the history of all nodes. Forced lock releases are appended as the events of an unnamed
// node. The caller must not modify the result.
func (u *user) lastHour(ctx context.Context) ([]admin.NodeHistory, error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if time.Since(u.fetchedAt) < historyCacheTTL {
		return u.hour, nil
	}

	since := time.Now().Add(-time.Hour)
	var audits []admin.Audit
	var reading sync.WaitGroup
	reading.Go(func() { // the audit log of the nodes has these too, so errors are ignored
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		audits, _ = u.Audits(ctx)
	})
	all, err := u.History(ctx, since.Unix())
	reading.Wait()
	if err != nil || len(all) == 0 {
		return nil, err
	}

	forced := admin.NodeHistory{
		From:   all[0].From,
		Step:   all[0].Step,
		Series: []admin.Measure{},
		Events: []admin.Event{},
	}

	for _, a := range audits {
		if a.TimeMs > since.UnixMilli() {
			what := fmt.Sprintf(`lock "%s" of "%s" was released by force: %s`,
				clip(a.Key), clip(cmp.Or(a.Owner, a.Holder)), clip(a.Reason))
			forced.Events = append(forced.Events, admin.Event{At: a.TimeMs, What: what, Client: a.Client})
		}
	}
	u.hour = slices.Concat(all, []admin.NodeHistory{forced})
	u.fetchedAt = time.Now()
	return u.hour, nil
}
