package command

import (
	"bytes"
	"regexp"
	"strings"
)

// Redacted returns args[i] without its secrets, or nil if all of it may be secret. It is the only way by which an
// argument reaches SLOWLOG, MONITOR, the audit log and the node's log.
//
// The arguments of an audited administrative command are secret unless its spec says otherwise. Those of data
// commands are never changed.
func (s *Spec) Redacted(args [][]byte, i int) []byte {
	switch {
	case len(args[i]) == 0 && s.Redact == nil:
		return []byte{}
	// The names of the command and subcommand are never secret.
	case i <= strings.Count(s.Name, "|"):
		return args[i]
	case s.Redact != nil:
		return s.Redact(args, i)
	case !s.Has(Admin):
		return args[i]
	case s.Auditable() && s.Audit.Show == nil:
		return nil
	}
	return RedactURLs(args[i])
}

// These match the three places where a URL can have a password:
//
//	redis://secret@host
//	redis://user:secret@host
//	redis://host?password=secret
//
// A password after a user name may contain an unescaped @, so that match extends to the last @ before a space.
var (
	onlyPassword  = regexp.MustCompile(`://(:|[^\s:/]*)@`) // redis-cli takes the word for a password
	urlPassword   = regexp.MustCompile(`(://[^\s:/]*):\S*@`)
	queryPassword = regexp.MustCompile(`(?i)([?&]\w*pass\w*=)[^\s&']+`)
)

// RedactURLs removes the passwords from all URLs in a text. The URLs stay valid.
func RedactURLs(text []byte) []byte {
	if !bytes.Contains(text, []byte("://")) {
		return text
	}
	// Keep the colon. Without it, onlyPassword would take the user name for a password and remove it.
	text = urlPassword.ReplaceAll(text, []byte("$1:@"))
	return queryPassword.ReplaceAll(onlyPassword.ReplaceAll(text, []byte("://")), []byte("$1"))
}
