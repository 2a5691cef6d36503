package command

import (
	"bytes"
	"strings"
	"testing"
)

func TestNewAdminCommandIsAuditedWithoutArguments(t *testing.T) {
	s := Spec{Name: "phonon.new|thing", Arity: -3, Flags: Admin}
	args := bytes.Fields([]byte("phonon.new thing s3cret DRYRUN"))
	if text := s.AuditText(args); !s.Audits(args, false) || text != "PHONON.NEW THING (2 hidden)" {
		t.Errorf("audited = %t, as %q; want true, with the arguments hidden", s.Audits(args, false), text)
	}
}

func TestAuditTextIsOneBoundedLine(t *testing.T) {
	s := Spec{Name: "x", Audit: Audit{Show: ShowAll}}
	args := [][]byte{[]byte("x"), []byte("(denied)"), nil}
	for range 1000 {
		args = append(args, bytes.Repeat([]byte("\n\x1b\xff"), 1000))
	}
	text := s.AuditText(args)
	if !strings.HasPrefix(text, `X "(denied)" "" "\n\x1b\xff`) || len(text) > 2*maxAuditText ||
		strings.ContainsFunc(text, func(r rune) bool { return r < ' ' || r > '~' }) {
		t.Errorf("audit text has %d bytes, want one bounded printable line: %q", len(text), text)
	}
}

func TestAddingAuditUserPreservesOtherClientInfoInCall(t *testing.T) {
	for _, mark := range []string{"", "run-7"} {
		plain := Call{Client: new(Signature("host:1", "name", "", mark))}
		c := Call{Client: new(WithAccount(*plain.Client, "root"))}
		if c.Sender() != "host:1 name" || c.User() != "" || c.TrackingID() != mark || c.Account() != "root" || plain.Account() != "" {
			t.Errorf("signature %q decodes to sender %q, user %q, tracking id %q, account %q", *c.Client, c.Sender(), c.User(), c.TrackingID(), c.Account())
		}
	}
}
