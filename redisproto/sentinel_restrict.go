package redisproto

import (
	"phonond/redisproto/acl"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// Restrict returns a command for the Sentinel port that only those users of s may run who may run its command named
// equivalent. All calls are audited, with their arguments.
func (s *Server) Restrict(cmd Command, equivalent string) Command {
	audited, run := cmd.Audited().ShowArgs().Spec, cmd.Run
	cmd.Audit.Policy = command.AuditNever // the usual audit cannot tell a denial from an error
	cmd.Run = func(c *Client, args [][]byte) resp.Value {
		entry := AuditEntry{Client: c.addr}
		u := s.currentUser(c)
		if u == nil {
			s.audit(&audited, args, entry, AuditDenied)
			return resp.ErrNoAuth
		}
		if entry.User = u.Name; !s.MayRun(u.Name, equivalent) {
			s.denials.note(c, denial{reason: reasons[acl.DeniedCommand], object: equivalent, user: u.Name})
			s.audit(&audited, args, entry, AuditDenied)
			return deniedText(acl.DeniedCommand, s.table.byName[equivalent])
		}
		reply := run(c, args)
		s.audit(&audited, args, entry, outcomeOf(reply))
		return reply
	}
	return cmd
}

// currentUser returns the user of s as whom a client of the Sentinel port acts, or nil if its credentials are missing
// or have become invalid. Changes of users do not close that port's connections, so each call checks again.
func (s *Server) currentUser(c *Client) *acl.User {
	c.srv.mu.Lock()
	defer c.srv.mu.Unlock()
	if u := s.users.Load().byName[c.User()]; u != nil && c.mayStay(u) {
		return u
	}
	return nil
}
