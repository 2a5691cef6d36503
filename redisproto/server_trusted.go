package redisproto

import (
	"bytes"
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// The trusted port authenticates clients by their addresses. See docs/develop/adr/0059-trusted-port.md.

// Trust says whom a [TrustedListener] admits, and as which user. The zero value admits nobody.
type Trust struct {
	Networks []netip.Prefix // IPv4 networks must not be in their mapped form
	User     string         // "" stands for [command.TrustedUser]
}

func (t *Trust) user() string { return cmp.Or(t.User, command.TrustedUser) }

func (t *Trust) admits(peer netip.Addr) bool {
	return slices.ContainsFunc(t.Networks, func(n netip.Prefix) bool { return n.Contains(peer) })
}

type trustedListener struct{ net.Listener }

// TrustedListener marks ln as the trusted port: [Server.Serve] applies the server's [Trust] to its connections.
func TrustedListener(ln net.Listener) net.Listener { return trustedListener{ln} }

// SetTrust replaces the policy of the trusted port. It closes the connections from addresses that t omits, or all of
// that port's connections if t names another user.
func (s *Server) SetTrust(t Trust) {
	s.replaceUsers(func(u *userSet) { u.trust = t })
}

// trustedRules returns the ACL rules of [command.TrustedUser]. Redis's categories miss some administrative commands,
// which are audited all the same. FUNCTION LOAD, for one, could replace code that an operator later runs.
func trustedRules(t *table) string {
	rules := "on ~* &* +@all -@admin -@dangerous"
	for _, e := range t.all() {
		if e.subs == nil && e.spec.Auditable() && !e.spec.Has(command.Admin) {
			rules += " -" + e.spec.Name
		}
	}
	return rules
}

// TrustedRefusal returns why the trusted port refuses even the clients in its networks, or nil.
func (s *Server) TrustedRefusal() error {
	name := s.users.current.Load().trust.user()
	switch u := s.users.named(name); {
	case u == nil:
		return fmt.Errorf("resp.trusted_user names the user %s, who does not exist; create it with ACL SETUSER", name)
	case !u.On:
		return fmt.Errorf("resp.trusted_user names the user %s, which is disabled; switch it on with ACL SETUSER", name)
	}
	return nil
}

// admitTrusted is [Server.admit] for the trusted port.
func (s *Server) admitTrusted(conn net.Conn) *Client {
	peer := ipOf(conn.RemoteAddr())
	if !s.users.current.Load().trust.admits(peer) {
		s.stats.Untrusted.Add(1)
		if s.untrustedWarning.due() {
			s.cfg.Logger.Warn("closed a connection to the trusted port from outside resp.trusted_networks",
				"client", conn.RemoteAddr().String())
		}
		conn.Close()
		return nil
	}
	if err := s.TrustedRefusal(); err != nil {
		s.stats.Untrusted.Add(1)
		if s.refusalWarning.due() {
			s.cfg.Logger.Warn("the trusted port refuses all clients", "error", err)
		}
		s.transport.Reject(conn, resp.Err("DENIED "+err.Error()))
		return nil
	}

	c := s.register(conn, nil, peer)
	if c != nil && c.User() == "" { // the policy or the user changed after the checks above
		c.Kill()
	}
	return c
}

var errTrustedLogin = resp.Err("ERR the trusted port has no TLS, and a login needs a client certificate; " +
	"use the main port, or send no password")

// OnTrustedPort reports whether the client has connected to the trusted port.
func (c *Client) OnTrustedPort() bool { return c.account.onTrustedPort() }

// withTrustedUser returns a call of CLIENT KILL in which the name that CLIENT LIST shows for [command.TrustedUser]
// is replaced by that user's own, unless an ACL user has it.
func (us *users) withTrustedUser(args [][]byte) [][]byte {
	listed := listedUser(command.TrustedUser)
	args = slices.Clone(args)
	for i := 2; i+1 < len(args); i += 2 {
		if bytes.EqualFold(args[i], []byte("USER")) && string(args[i+1]) == listed && us.named(listed) == nil {
			args[i+1] = []byte(command.TrustedUser)
		}
	}
	return args
}
