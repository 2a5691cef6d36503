package redisproto

import (
	"fmt"
	"strings"

	"phonond/redisproto/acl"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// AuditEntry describes a call of an administrative or destructive command. It contains neither secrets nor values.
type AuditEntry struct {
	User    string // "" if the client has not logged in, or the user is not known
	Client  string // the address
	Name    string // of the command, as in its spec
	Command string // see [command.Spec.AuditText]
	DB      int
	Within  string // "multi", "script" or ""
	// Outcome is [AuditOK], [AuditDenied], "reply 0", or "error" with the first word of the error. The rest of an error may repeat
	// an argument.
	Outcome string
}

// The outcomes that have no details.
const (
	AuditOK     = "ok"
	AuditDenied = "denied"
)

// Unaudited marks an administrative command that changes nothing, so that the audit log leaves it out.
func (c Command) Unaudited() Command { c.Audit.Policy = command.AuditNever; return c }

// AuditIfDenied marks a step that an operation repeats many times. The audit log records it only if it is denied.
func (c Command) AuditIfDenied() Command { c.Audit.Policy = command.AuditDenied; return c }

// ShowArgs declares that no argument contains a secret or a value, so that the audit log shows them.
func (c Command) ShowArgs() Command { c.Audit.Show = command.ShowAll; return c }

// AuditIf declares that only some calls change something. The audit log leaves out the others.
func (c Command) AuditIf(when func(args [][]byte) bool) Command { c.Audit.When = when; return c }

// Audited has the audit log record a command whose flags do not ask for that.
func (c Command) Audited() Command { c.Audit.Policy = command.AuditAlways; return c }

// showing sets what the audit log shows of each argument.
func (c Command) showing(show func(args [][]byte, i int) string) Command {
	c.Audit.Show = show
	return c
}

// showRule is the [command.Audit.Show] of ACL SETUSER.
func showRule(args [][]byte, i int) string {
	if i == 2 {
		return showUser(args, i)
	}
	return redactRule(command.ShowAll(args, i))
}

// showUser shows the name of a user, unless that may be a misplaced password.
func showUser(args [][]byte, i int) string {
	arg := command.ShowAll(args, i)
	if acl.CheckName(arg) == nil && !acl.IsPassword(arg) && !strings.Contains(arg, ">") {
		return arg
	}
	return redactRule(arg)
}

// redactRule also cuts off a password that follows a rule without a space.
func redactRule(rule string) string {
	rule = acl.Redact(rule)
	if i := strings.IndexByte(rule, '>'); i > 0 {
		return rule[:i] + acl.Redact(rule[i:])
	}
	return rule
}

// showSetting is the [command.Audit.Show] of CONFIG SET: the names of settings, without their values.
func (s *Server) showSetting(args [][]byte, i int) string {
	if i%2 != 0 {
		return ""
	}
	return s.settings[strings.ToLower(command.ShowAll(args, i))].Name
}

// audit records a call of the client, unless its row leaves it out.
func (c *Client) audit(spec *command.Spec, db int, args [][]byte, reply resp.Value) {
	if spec.Auditable() {
		c.srv.audit(spec, args, c.auditEntry(db), outcomeOf(reply))
	}
}

// auditExec records the data commands of a transaction. An error of the whole transaction may leave its outcome unknown, so it
// counts for each of them.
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

// auditDenied records a call that the client has no right to make.
func (c *Client) auditDenied(spec *command.Spec, args [][]byte) {
	c.srv.audit(spec, args, c.auditEntry(c.db), AuditDenied)
}

func (c *Client) auditEntry(db int) AuditEntry {
	e := AuditEntry{User: c.User(), Client: c.addr, DB: db}
	if c.multi != nil {
		e.User, e.Within = c.multi.rights.Name, "multi" // a queued AUTH does not change whose rights were checked
	}
	return e
}

// AuditScript records a command of a script, which this node has run for a client of any node.
func (s *Server) AuditScript(call command.Call, reply resp.Value, denied bool) {
	e, ok := s.table.find(call.Args)
	if !ok || !e.spec.ArityOK(len(call.Args)) {
		return
	}
	entry := AuditEntry{User: call.Account(), DB: call.DB, Within: "script"}
	entry.Client, _, _ = strings.Cut(call.Sender(), " ")
	if entry.User == "" && s.supports(command.LevelMerge) { // from then on, calls name every other user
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
		e.Name, e.Command, e.Outcome = spec.Name, spec.AuditText(args), outcome
		s.cfg.Audit(e)
	}
}

func outcomeOf(reply resp.Value) string {
	switch {
	case reply.IsError():
		code, _, _ := strings.Cut(reply.Str, " ")
		return fmt.Sprintf("error %.20s", code)
	case reply.Kind == resp.Integer && reply.Int == 0: // such as LOCK.FORCE with an old token
		return "reply 0"
	}
	return AuditOK
}
