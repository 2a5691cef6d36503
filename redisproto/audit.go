package redisproto

import (
	"fmt"
	"strings"
	"unicode/utf8"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// AuditEntry describes a call of an administrative or destructive command. It contains no secrets or values.
type AuditEntry struct {
	User    string // "" if the client is unauthenticated or the user is unknown
	Client  string // remote address
	Name    string // the command name, as in command.Spec
	Command string // the call with secrets hidden; see [command.Spec.AuditText]
	Key     string // the only key that the call names, unless it is too long or not UTF-8
	DB      int
	Within  string // where the command ran: "multi", "script", or "" for neither
	// Outcome is [AuditOK], [AuditDenied], "reply 0", or "error" followed by the error prefix. The rest of the
	// error is omitted because it may echo an argument.
	Outcome string
}

// Values of [AuditEntry.Outcome].
const (
	AuditOK     = "ok"
	AuditDenied = "denied"
)

// Unaudited excludes a read-only administrative command from the audit log.
func (c Command) Unaudited() Command {
	c.Audit.Policy = command.AuditNever
	return c
}

// AuditIfDenied audits a command only when it is denied. It is for steps that an operation repeats many times.
func (c Command) AuditIfDenied() Command {
	c.Audit.Policy = command.AuditDenied
	return c
}

// ShowArgs includes the arguments in the audit log and the slow log. Once redacted, none may contain a secret or a
// value.
func (c Command) ShowArgs() Command {
	c.Audit.Show = command.ShowAll
	return c
}

// AuditIf audits only the calls for which when returns true.
func (c Command) AuditIf(when func(args [][]byte) bool) Command {
	c.Audit.When = when
	return c
}

// Audited audits a command regardless of its flags.
func (c Command) Audited() Command {
	c.Audit.Policy = command.AuditAlways
	return c
}

// isSettingName is the [command.Audit.Show] of CONFIG SET.
func isSettingName(i int) bool { return i%2 == 0 }

// audit records a call in the audit log if its spec requires that.
func (c *Client) audit(spec *command.Spec, db int, args [][]byte, reply resp.Value) {
	if spec.Auditable() {
		c.srv.audit(spec, args, c.auditEntry(db), outcomeOf(reply))
	}
}

// auditExec audits the data commands of a transaction. If EXEC itself failed, its outcome may be unknown, so
// that error is recorded for each command.
func (c *Client) auditExec(calls []command.Call, outcome resp.Value) {
	for i := range calls {
		switch call := &calls[i]; {
		case !call.Spec.Auditable():
		case outcome.IsError():
			c.audit(call.Spec, call.DB, call.Args, outcome)
		case i < len(outcome.Elems):
			c.audit(call.Spec, call.DB, call.Args, outcome.Elems[i])
		}
	}
}

// auditDenied audits a call that the client is not permitted to make.
func (c *Client) auditDenied(spec *command.Spec, args [][]byte) {
	c.srv.audit(spec, args, c.auditEntry(c.attrs.db), AuditDenied)
}

func (c *Client) auditEntry(db int) AuditEntry {
	e := AuditEntry{User: c.User(), Client: c.addr, DB: db}
	if c.tx.open {
		e.User, e.Within = c.tx.perms.Name, "multi" // a queued AUTH does not change whose permissions were checked
	}
	return e
}

// AuditScript audits a command called by a script that ran on this node. The client may be on any node.
func (s *Server) AuditScript(call command.Call, reply resp.Value, denied bool) {
	e, ok := s.table.find(call.Args)
	if !ok || !e.spec.ArityOK(len(call.Args)) {
		return
	}
	entry := AuditEntry{User: call.Account(), DB: call.DB, Within: "script"}
	entry.Client, _, _ = strings.Cut(call.Sender(), " ")
	// A call without a user name comes from the default user.
	if entry.User == "" {
		entry.User = defaultUser
	}
	outcome := AuditDenied
	if !denied {
		outcome = outcomeOf(reply)
	}
	s.audit(e.spec, call.Args, entry, outcome)
}

func (s *Server) audit(spec *command.Spec, args [][]byte, e AuditEntry, outcome string) {
	if s.cfg.Audit != nil && spec.Audits(args, outcome == AuditDenied) {
		e.Name = spec.Name
		e.Command = spec.AuditText(args)
		e.Key = soleKey(spec, args)
		e.Outcome = outcome
		s.cfg.Audit(e)
	}
}

// maxAuditKey is the maximum length of [AuditEntry.Key], in bytes.
const maxAuditKey = 1024

func soleKey(spec *command.Spec, args [][]byte) string {
	keys := keysToCheck(spec, args)
	if len(keys) != 1 || keys[0].Prefix || len(keys[0].Name) > maxAuditKey || !utf8.ValidString(keys[0].Name) {
		return ""
	}
	return keys[0].Name
}

func outcomeOf(reply resp.Value) string {
	switch {
	case reply.IsError():
		code, _, _ := strings.Cut(reply.Str, " ")
		return fmt.Sprintf("error %.20s", code)
	case reply.Kind == resp.Integer && reply.Int == 0: // the command had no effect, such as LOCK.FORCE with a stale token
		return "reply 0"
	}
	return AuditOK
}
