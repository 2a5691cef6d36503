package redisproto

import (
	"maps"
	"net"
	"slices"

	"phonond/redisproto/acl"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// defaultUser is the user of clients that have not named one.
const defaultUser = "default"

// insider is a connection from within the process.
type insider struct {
	net.Conn
	user string
	addr string // of the browser for which the console acts, "" for none
}

// InProcess marks the server's end of a connection from within the process. Its client has the rights of a user and needs no
// password. With the user "" it may do everything. If addr is not "", the console acts for a browser with that address,
// which records then show as the client's.
func InProcess(conn net.Conn, user, addr string) net.Conn { return &insider{conn, user, addr} }

// users are all users with their rights. They are replaced as a whole.
type users struct {
	byName    map[string]*acl.User
	rules     map[string]string // by name, as they were given to [Server.SetUsers]
	passwords []string          // of the user "default", besides those in its rules
}

// newCatalog returns what the rules of users may name.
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

// SetPasswords replaces the passwords that the user "default" has besides those in its rules. Clients may use any of them.
// Clients that have logged in stay connected.
func (s *Server) SetPasswords(passwords []string) {
	s.replaceUsers(func(u *users) { u.passwords = slices.Clone(passwords) })
}

// SetUsers replaces the rules of all users, by name. Without rules for the user "default", it may do everything. Connections of
// users that are gone are closed, and those with subscriptions that their user may not have any more.
func (s *Server) SetUsers(rules map[string]string) {
	if !maps.Equal(rules, s.users.Load().rules) {
		s.replaceUsers(func(u *users) { u.rules = maps.Clone(rules) })
	}
}

func (s *Server) replaceUsers(change func(*users)) {
	s.mu.Lock()
	next := *s.users.Load()
	change(&next)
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
		before := c.account.rights.Load()
		if before == nil || before == s.insider {
			continue
		}
		now := next.byName[before.Name]
		switch {
		case now != nil && (s.confirmed || c.mayStay(now)):
			c.account.rights.Store(now)
		case !c.account.resigns.Load():
			gone = append(gone, c)
		}
	}
	s.mu.Unlock()
	for _, c := range append(gone, s.hub.unentitled()...) {
		c.Kill()
	}
}

// mayStay reports whether the client could have logged in as it has, if the user had been this one.
func (c *Client) mayStay(u *acl.User) bool {
	return c.account.inside != nil || u.On && (u.NoPassword || slices.Contains(u.Passwords, c.account.proof))
}

// ConfirmUsers says that [Server.SetUsers] has got the present users. Before that, a node knows only those from before its start:
// the connections of clients that could not log in with the present ones are closed.
func (s *Server) ConfirmUsers() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.confirmed = true
}

// parseUser returns the user with these rules. They were checked when they were made; a user whose rules this release cannot
// read may do nothing.
func (s *Server) parseUser(name, rules string) *acl.User {
	u, err := s.catalog.Parse(name, rules)
	if err != nil {
		s.cfg.Logger.Error("the rules of a user cannot be read, so it has no rights on this node", "user", name, "error", err)
		return s.catalog.New(name)
	}
	return u
}

// unentitled returns the clients with subscriptions that their users may not have.
func (h *hub) unentitled() (list []*Client) {
	h.mu.RLock()
	defer h.mu.RUnlock()
	for kind, byName := range h.members {
		for name, members := range byName {
			for c := range members {
				if u := c.account.rights.Load(); u != nil && !u.MaySubscribe(name, topic(kind) == patterns) {
					list = append(list, c)
				}
			}
		}
	}
	return list
}

// HasPassword reports whether clients have to authenticate.
func (s *Server) HasPassword() bool {
	u := s.users.Load().byName[defaultUser]
	return !u.On || !u.NoPassword
}

// Authenticate reports whether a client of another port may log in with this user and password.
func (s *Server) Authenticate(user, password string) bool {
	if u := s.users.Load().byName[user]; u != nil && u.Accepts(password) {
		return true
	}
	s.stats.AuthFailures.Add(1)
	s.denials.note(nil, denial{reason: "auth", object: "HTTP", user: user})
	return false
}

// login authenticates the connection as user. If it cannot, it returns the reply. The command is the one that the client has
// sent.
func (c *Client) login(command string, user, password []byte) (refusal resp.Value) {
	s := c.srv
	s.mu.Lock() // or the user may be replaced meanwhile, and the client keep its old rights
	if u := s.users.Load().byName[string(user)]; u != nil && u.Accepts(string(password)) {
		defer s.mu.Unlock()
		c.setRights(u)
		c.account.proof = acl.HashPassword(string(password))
		return refusal
	}
	s.mu.Unlock()
	if refusal, loading := s.backend.Loading(); loading {
		return refusal // the cluster may have this user
	}
	s.stats.AuthFailures.Add(1)
	s.denials.note(c, denial{reason: "auth", object: command, user: string(user)})
	return errWrongPass
}
