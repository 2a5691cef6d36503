package redisproto

import (
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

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
func InProcess(conn net.Conn, user, addr string) net.Conn {
	return &inProcessConn{Conn: conn, user: user, addr: addr}
}

// account is a client's identity and permissions. Other goroutines read passwordHash and configured under users.mu.
type account struct {
	inProcess    *inProcessConn           // set for in-process connections, which need no password
	trustedPeer  netip.Addr               // set for connections to the trusted port
	passwordHash string                   // SHA-256 of the login password, if any
	configured   bool                     // that password came from [Server.SetPasswords], not from rules
	deletingSelf atomic.Bool              // the client is deleting its own user, and must still get the reply
	perms        atomic.Pointer[acl.User] // nil before AUTH; replaced when the user's rules change
}

func (a *account) onTrustedPort() bool { return a.trustedPeer.IsValid() }

// validFor reports whether the account's credentials would also be valid for u.
func (a *account) validFor(u *acl.User) bool {
	switch {
	case a.inProcess != nil:
		return true
	case a.onTrustedPort() && a.passwordHash == "":
		return u.On
	}
	return u.On && (u.NoPassword || slices.Contains(u.Passwords, a.passwordHash))
}

// mayRead reports whether the account may read key. Any goroutine may call it.
func (a *account) mayRead(key string) bool {
	u := a.perms.Load()
	return u != nil && (u.Unlimited() || u.MayUse(acl.Key{Name: key, Access: acl.Read}))
}

// users holds the ACL users, and keeps the accounts of clients in step with them.
type users struct {
	catalog      *acl.Catalog
	log          *slog.Logger
	unrestricted *acl.User // the user of in-process connections that name none
	trusted      *acl.User // [command.TrustedUser]; it is in no userSet, so nobody can log in as it or change it
	denials      denials
	confirmed    atomic.Bool // see [Server.ConfirmUsers]
	// revoking has the names of the users from whom an ACL SETUSER on this node has taken something, until all nodes
	// have confirmed that. A repetition of the command changes nothing, but must not succeed any earlier.
	revoking sync.Map

	mu      sync.Mutex // orders logins and changes, so that no account keeps stale permissions
	current atomic.Pointer[userSet]
}

// userSet is an immutable snapshot of all ACL users.
type userSet struct {
	byName    map[string]*acl.User
	rules     map[string]string // ACL rules by user name, as passed to [Server.SetUsers]
	passwords []string          // passwords of the default user in addition to those in its rules
	trust     Trust
}

// init creates the default user, and gives the commands of t their ids in the catalog.
func (us *users) init(t *table, log *slog.Logger) {
	var commands []acl.Command
	for _, e := range t.all() {
		commands = append(commands, acl.Command{Name: e.spec.Name, Categories: e.categories()})
	}
	us.catalog = acl.NewCatalog(commands, categoryNames, isAbsent)
	us.log = log
	for _, e := range t.all() {
		e.id = us.catalog.ID(e.spec.Name)
	}
	us.unrestricted = us.parse(defaultUser, acl.Default)
	us.trusted = us.parse(command.TrustedUser, trustedRules(t))
	us.denials.max.Store(maxDenials)
	us.current.Store(&userSet{byName: map[string]*acl.User{defaultUser: us.parse(defaultUser, acl.Default)}})
}

// named returns a user, or nil.
func (us *users) named(name string) *acl.User {
	if name == command.TrustedUser {
		return us.trusted
	}
	return us.current.Load().byName[name]
}

// hasConfiguredPassword reports whether a user has a password from [Server.SetPasswords].
func (us *users) hasConfiguredPassword(name string) bool {
	return name == defaultUser && len(us.current.Load().passwords) > 0
}

// SetPasswords replaces the passwords that the default user has in addition to those in its rules.
// Authenticated clients stay connected.
func (s *Server) SetPasswords(passwords []string) {
	s.replaceUsers(func(u *userSet) { u.passwords = slices.Clone(passwords) })
}

// SetUsers replaces the ACL rules, keyed by user name. The default user is unrestricted unless it has rules.
// SetUsers closes the connections of deleted users, and those with subscriptions or blocked commands that are
// not permitted any more.
func (s *Server) SetUsers(rules map[string]string) {
	if !maps.Equal(rules, s.users.current.Load().rules) {
		s.replaceUsers(func(u *userSet) { u.rules = maps.Clone(rules) })
	}
}

func (s *Server) replaceUsers(change func(*userSet)) {
	gone := s.users.replace(change, s.clients.all)
	for _, c := range s.clients.all() {
		if c.blockedWithoutPermission() {
			gone = append(gone, c)
		}
	}
	for _, c := range append(gone, s.hub.unauthorizedSubscribers()...) {
		c.Kill()
	}
}

// replace changes the users and the permissions of clients. It returns the clients that must be disconnected.
func (us *users) replace(change func(*userSet), clients func() []*Client) (gone []*Client) {
	us.mu.Lock()
	defer us.mu.Unlock()
	previous := us.current.Load()
	next := *previous
	change(&next)
	// Until the users are confirmed, the node has only those from before its restart. A client may then have logged in
	// with a password that the cluster has since revoked, so new rules make its login subject to a second check.
	outdated := !us.confirmed.Load() && !maps.Equal(next.rules, previous.rules)
	next.byName = map[string]*acl.User{}
	for name, rules := range next.rules {
		next.byName[name] = us.parse(name, rules)
	}
	if next.byName[defaultUser] == nil {
		next.byName[defaultUser] = us.parse(defaultUser, acl.Default)
	}
	if d := next.byName[defaultUser]; len(next.passwords) > 0 {
		d.NoPassword = false
		for _, password := range next.passwords {
			d.Passwords = append(d.Passwords, acl.HashPassword(password))
		}
	}
	us.current.Store(&next)
	// A client gets its user's new permissions. It is disconnected instead if the user was deleted, or if it fails that
	// second check. A configured password does not come from the rules, so it passes while the user is enabled.
	for _, c := range clients() {
		if c.account.onTrustedPort() && (next.trust.User != previous.trust.User || !next.trust.admits(c.account.trustedPeer)) {
			gone = append(gone, c)
			continue
		}
		before := c.account.perms.Load()
		if before == nil || before == us.unrestricted || before == us.trusted {
			continue
		}
		now := next.byName[before.Name]
		switch {
		case now != nil && (!outdated || c.account.validFor(now) || now.On && c.account.configured):
			c.account.perms.Store(now)
		case !c.account.deletingSelf.Load():
			gone = append(gone, c)
		}
	}
	return gone
}

// ConfirmUsers declares that [Server.SetUsers] has received the cluster's current users. Until then the node
// has only those from before its restart, so SetUsers also closes connections whose credentials the new rules
// make invalid.
func (s *Server) ConfirmUsers() { s.users.confirmed.Store(true) }

// parse parses stored rules, which were validated when set. If this release cannot parse them, the user
// gets no permissions.
func (us *users) parse(name, rules string) *acl.User {
	u, err := us.catalog.Parse(name, rules)
	if err != nil {
		us.log.Error("cannot parse a user's ACL rules; the user has no permissions on this node",
			"user", name, "error", err)
		return us.catalog.New(name)
	}
	return u
}

// HasPassword reports whether clients have to authenticate.
func (s *Server) HasPassword() bool { return !isOpen(s.accounts.users.named(defaultUser)) }

func isOpen(u *acl.User) bool { return u.On && u.NoPassword }

// Authenticate reports whether the credentials of an HTTP client are valid, and records a failure in ACL LOG.
func (s *Server) Authenticate(user, password string) bool {
	if u := s.users.current.Load().byName[user]; u != nil && u.Accepts(password) {
		return true
	}
	s.stats.AuthFailures.Add(1)
	s.users.denials.note(denial{reason: "auth", object: "HTTP", user: user})
	return false
}

// reset returns an account to its state before AUTH, and reports whether it has a user even so. That is the case on
// the trusted port, if anonymous is set, or if the default user of source needs no password.
func (us *users) reset(a *account, source *users, anonymous bool) bool {
	us.mu.Lock()
	defer us.mu.Unlock()
	var u *acl.User
	switch {
	case a.inProcess != nil && a.inProcess.user == "":
		u = us.unrestricted
	case a.inProcess != nil:
		u = us.named(a.inProcess.user)
	case a.onTrustedPort():
		trust := &us.current.Load().trust
		if named := us.named(trust.user()); named != nil && named.On && trust.admits(a.trustedPeer) {
			u = named
		}
	case anonymous || isOpen(source.named(defaultUser)):
		u = us.named(defaultUser)
	}
	a.passwordHash = ""
	a.configured = false
	a.perms.Store(u)
	return u != nil
}

// login gives an account a user of source, and reports whether the credentials were valid.
//
// source is us, except on the Sentinel port, which checks credentials against the users of the client port.
func (us *users) login(a *account, source *users, name, password string) bool {
	us.mu.Lock()
	defer us.mu.Unlock()
	set := source.current.Load()
	u := set.byName[name]
	if u == nil || !u.Accepts(password) {
		return false
	}
	// A user without a password may rely on protected mode, which does not guard the trusted port.
	if a.onTrustedPort() && u.NoPassword && name != set.trust.User {
		return false
	}
	if source != us {
		u = us.parse(name, acl.Default) // on the Sentinel port, only [Server.Restrict] applies ACL rules
	}
	a.passwordHash = acl.HashPassword(password)
	a.configured = name == defaultUser && slices.Contains(set.passwords, password)
	a.perms.Store(u)
	return true
}

// login authenticates the connection as user, or returns an error reply. command names the client's command for
// ACL LOG.
func (c *Client) login(command string, user, password []byte) (errReply resp.Value) {
	s := c.srv.accounts
	if c.account.onTrustedPort() && !s.cfg.Protected {
		return errTrustedLogin
	}
	if c.srv.users.login(&c.account, &s.users, string(user), string(password)) {
		c.wire.SetAuthenticated(true)
		return errReply
	}
	if errReply, loading := s.backend.Loading(); loading {
		return errReply // the node is starting, so the user may exist but not be loaded yet
	}
	s.stats.AuthFailures.Add(1)
	s.users.denials.note(denial{client: c.infoLine(time.Now()), reason: "auth", object: command, user: string(user)})
	return errWrongPass
}
