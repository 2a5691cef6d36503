package command

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// AuditPolicy selects the calls of a command that the audit log records.
type AuditPolicy byte

const (
	// AuditByFlags audits a command that has the flag Admin, or both Write and NeedsEveryKey.
	AuditByFlags AuditPolicy = iota
	// AuditAlways records every call. It is for a destructive command that AuditByFlags would miss.
	AuditAlways
	// AuditDenied records only denied calls. It is for the bulk steps of an operation whose start and end are recorded.
	AuditDenied
	// AuditNever is for an administrative command that changes nothing, or only its own connection.
	AuditNever
)

// Audit configures the auditing of a command. The zero value records administrative commands with their
// arguments hidden.
type Audit struct {
	Policy AuditPolicy
	// When reports whether a call may change anything. If nil, all calls except dry runs are assumed to.
	When func(args [][]byte) bool
	// Show reports whether argument i is logged, as [Spec.Redacted] returns it. If nil, all arguments are hidden.
	Show func(i int) bool
}

// ShowAll is the [Audit.Show] of a command whose arguments contain neither secrets nor values.
func ShowAll(int) bool { return true }

// Auditable reports whether the audit log records some calls of the command.
func (s *Spec) Auditable() bool {
	if s.Audit.Policy == AuditByFlags {
		return s.Has(Admin) || s.Has(Write|NeedsEveryKey)
	}
	return s.Audit.Policy != AuditNever
}

// Audits reports whether the audit log records a call, whose arity must be valid.
func (s *Spec) Audits(args [][]byte, denied bool) bool {
	switch {
	case !s.Auditable() || s.dryRun(args):
		return false
	case s.Audit.Policy == AuditDenied:
		return denied
	}
	return s.Audit.When == nil || s.Audit.When(args)
}

// dryRun reports whether a call has the option DRYRUN. It skips required arguments, since a key prefix could be
// named DRYRUN.
func (s *Spec) dryRun(args [][]byte) bool {
	return s.Arity < 0 && strings.Contains(s.Syntax, "[DRYRUN]") &&
		slices.ContainsFunc(args[-s.Arity:], func(arg []byte) bool { return bytes.EqualFold(arg, []byte("DRYRUN")) })
}

// The maximum lengths in the audit log of one argument and of a whole call, in bytes.
const (
	maxAuditArg  = 128
	maxAuditText = 1024
)

// AuditText returns a call as the audit log shows it: one line of printable ASCII, of bounded length.
func (s *Spec) AuditText(args [][]byte) string {
	var b strings.Builder
	b.WriteString(strings.ToUpper(strings.ReplaceAll(s.Name, "|", " ")))
	for i := 1 + strings.Count(s.Name, "|"); i < len(args); i++ {
		if s.Audit.Show == nil || b.Len() > maxAuditText {
			fmt.Fprintf(&b, " (%d hidden)", len(args)-i)
			break
		}
		b.WriteByte(' ')
		arg := s.Redacted(args, i)
		switch shown := string(arg[:min(len(arg), maxAuditArg+1)]); {
		case len(args[i]) == 0:
			b.WriteString(`""`)
		case shown == "" || !s.Audit.Show(i):
			b.WriteString("(hidden)")
		case len(shown) > maxAuditArg:
			b.WriteString(strconv.QuoteToASCII(shown[:maxAuditArg]) + "...")
		case shown[0] == '(' || strings.ContainsFunc(shown, func(r rune) bool {
			return r <= ' ' || r > '~' || r == '"'
		}):
			b.WriteString(strconv.QuoteToASCII(shown))
		default:
			b.WriteString(shown)
		}
	}
	return b.String()
}
