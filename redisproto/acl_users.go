package redisproto

import (
	"maps"
	"net"
	"slices"

	"phonond/redisproto/acl"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// defaultUser is the ACL user of clients that authenticate without a user name, or not at all.
const defaultUser = "default"

// inProcessConn is a connection from within the process.
type inProcessConn struct {
	net.Conn
	user string
	addr string // address of the console user's browser, if any
}

// InProcess wraps the server's end of an in-process connection. The client acts as user without a password; the
// user "" is unrestricted. If addr is not empty, it is reported as the client's address: the console passes the
// browser's.
func InProcess(conn net.Conn, user, addr string) net.Conn { return &inProcessConn{conn, user, addr} }

// users is an immutable snapshot of all ACL users.
type users struct {
	byName    map[string]*acl.User
	rules     map[string]string // ACL rules by user name, as passed to [Server.SetUsers]
	passwords []string          // passwords of the default user in addition to those in its rules
}

// newCatalog returns the commands and categories that ACL rules may name.
func newCatalog(t *table) *acl.Catalog {
	var commands []acl.Command
	all := t.all()
	for _, e := range all {
		commands = append(commands, acl.Command{Name: e.spec.Name, Categories: e.categories()})
	}
	catalog := acl.NewCatalog(commands, categoryNames, command.IsMissing)
	for _, e := range all {
		e.id = catalog.ID(e.spec.Name)
	}
	return catalog
}

// SetPasswords replaces the passwords that the default user has in addition to those in its rules.
// Authenticated clients stay connected.
func (s *Server) SetPasswords(passwords []string) {
	s.replaceUsers(func(u *users) { u.passwords = slices.Clone(passwords) })
}

// SetUsers replaces the ACL rules, keyed by user name. The default user is unrestricted unless it has rules.
// SetUsers closes the connections of deleted users, and those with subscriptions that are not permitted any
// more.
func (s *Server) SetUsers(rules map[string]string) {
	if !maps.Equal(rules, s.users.Load().rules) {
		s.replaceUsers(func(u *users) { u.rules = maps.Clone(rules) })
	}
}

func (s *Server) replaceUsers(change func(*users)) {
	s.mu.Lock()
	next := *s.users.Load()
	change(&next)
	outdated := !s.confirmed && !maps.Equal(next.rules, s.users.Load().rules) // clients may have logged in under stale rules
	next.byName = map[string]*acl.User{}
	for name, rules := range next.rules {
		next.byName[name] = s.parseUser(name, rules)
	}
	if next.byName[defaultUser] == nil {
		next.byName[defaultUser] = s.parseUser(defaultUser, acl.Default)
	}
	if d := next.byName[defaultUser]; len(next.passwords) > 0 {
		d.NoPassword = false
		for _, password := range next.passwords {
			d.Passwords = append(d.Passwords, acl.HashPassword(password))
		}
	}
	s.users.Store(&next)
	var gone []*Client
	for _, c := range s.clients {
		before := c.account.perms.Load()
		if before == nil || before == s.inProcessUser {
			continue
		}
		now := next.byName[before.Name]
		switch {
		case now != nil && (!outdated || c.mayStay(now) || now.On && c.account.configured):
			c.account.perms.Store(now)
		case !c.account.deletingSelf.Load():
			gone = append(gone, c)
		}
	}
	s.mu.Unlock()
	for _, c := range append(gone, s.hub.unauthorizedSubscribers()...) {
		c.Kill()
	}
}

// mayStay reports whether the client's credentials would also be valid for u.
func (c *Client) mayStay(u *acl.User) bool {
	return c.account.inProcess != nil || u.On && (u.NoPassword || slices.Contains(u.Passwords, c.account.passwordHash))
}

// ConfirmUsers declares that [Server.SetUsers] has received the cluster's current users. Until then the node
// has only those from before its restart, so SetUsers also closes connections whose credentials the new rules
// make invalid.
func (s *Server) ConfirmUsers() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.confirmed = true
}

// parseUser parses stored rules, which were validated when set. If this release cannot parse them, the user
// gets no permissions.
func (s *Server) parseUser(name, rules string) *acl.User {
	u, err := s.catalog.Parse(name, rules)
	if err != nil {
		s.cfg.Logger.Error("cannot parse a user's ACL rules; the user has no permissions on this node", "user", name, "error", err)
		return s.catalog.New(name)
	}
	return u
}

// unauthorizedSubscribers returns the clients with a subscription that their user is not permitted.
func (h *hub) unauthorizedSubscribers() (list []*Client) {
	h.mu.RLock()
	defer h.mu.RUnlock()
	for kind, byName := range h.members {
		for name, members := range byName {
			for c := range members {
				if u := c.account.perms.Load(); u != nil && !u.MaySubscribe(name, topic(kind) == patterns) {
					list = append(list, c)
				}
			}
		}
	}
	return list
}

// HasPassword reports whether clients have to authenticate.
func (s *Server) HasPassword() bool {
	u := s.accounts.users.Load().byName[defaultUser]
	return !u.On || !u.NoPassword
}

// Authenticate reports whether the credentials of an HTTP client are valid, and records a failure in ACL LOG.
func (s *Server) Authenticate(user, password string) bool {
	if u := s.users.Load().byName[user]; u != nil && u.Accepts(password) {
		return true
	}
	s.stats.AuthFailures.Add(1)
	s.denials.note(nil, denial{reason: "auth", object: "HTTP", user: user})
	return false
}

// login authenticates the connection as user, or returns an error reply. command names the client's command for
// ACL LOG.
func (c *Client) login(command string, user, password []byte) (errReply resp.Value) {
	s := c.srv.accounts
	c.srv.mu.Lock() // without the lock, a concurrent SetUsers could leave the client with stale permissions
	if u := s.users.Load().byName[string(user)]; u != nil && u.Accepts(string(password)) {
		defer c.srv.mu.Unlock()
		if s != c.srv {
			u = c.srv.parseUser(u.Name, acl.Default) // on the Sentinel port, only [Server.Restrict] applies ACL rules
		}
		c.setUser(u)
		c.account.passwordHash = acl.HashPassword(string(password))
		c.account.configured = u.Name == defaultUser && slices.Contains(s.users.Load().passwords, string(password))
		return errReply
	}
	c.srv.mu.Unlock()
	if errReply, loading := s.backend.Loading(); loading {
		return errReply // the node is starting, so the user may exist but not be loaded yet
	}
	s.stats.AuthFailures.Add(1)
	s.denials.note(c, denial{reason: "auth", object: command, user: string(user)})
	return errWrongPass
}
