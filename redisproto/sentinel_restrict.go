package redisproto

import (
	"time"

	"phonond/redisproto/acl"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// Restrict returns a command for the Sentinel port that only those users of s may run who may run its command named
// equivalent. All calls are audited, with their arguments.
func (s *Server) Restrict(cmd Command, equivalent string) Command {
	audited := cmd.Audited().ShowArgs().Spec
	run := cmd.Run
	cmd.Audit.Policy = command.AuditNever // the usual audit cannot tell a denial from an error
	cmd.Run = func(c *Client, args [][]byte) resp.Value {
		entry := AuditEntry{Client: c.addr}
		u := s.users.named(c.User())
		// Changes of users do not close this port's connections, so each call checks again.
		if u == nil || !c.account.validFor(u) {
			s.audit(&audited, args, entry, AuditDenied)
			return resp.ErrNoAuth
		}
		entry.User = u.Name
		if !s.MayRun(u.Name, equivalent) {
			line := c.infoLine(time.Now())
			s.users.denials.note(denial{
				client: line,
				reason: reasons[acl.DeniedCommand],
				object: equivalent,
				user:   u.Name,
			})
			s.audit(&audited, args, entry, AuditDenied)
			return deniedText(acl.DeniedCommand, s.table.byName[equivalent])
		}
		reply := run(c, args)
		s.audit(&audited, args, entry, outcomeOf(reply))
		return reply
	}
	return cmd
}
