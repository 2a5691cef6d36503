package config

import (
	"path/filepath"
	"strings"
	"testing"
)

func TestCommentAfterUnquotedPasswordCausesWarning(t *testing.T) {
	for text, want := range map[string]bool{
		"resp:\n  password: hunter #two\n":                                               true,
		"resp.password: hunter\t# two\r\n":                                               true,
		"resp.password:\n  hunter #two":                                                  true,
		"resp: {password: hunter #two\n  }\n":                                            true,
		"mirror:\n  east:\n    password: hunter #two\n    addresses: [127.0.0.2:7000]\n": true,

		"resp.password: hunter#two\n":      false,
		"resp.password: 'hunter' #two\n":   false,
		"resp.password: 'hunter #two'\n":   false,
		"resp.password: hunter\n#two\n":    false,
		"resp: {password: hunter} # two\n": false,
	} {
		c, err := Load([]string{"--config", writeFile(t, filepath.Join(t.TempDir(), "p.yaml"), minimal+"\n"+text, 0o600)}, nil)
		if err != nil {
			t.Fatalf("%q: %v", text, err)
		}
		got := strings.Join(c.Warnings(), "\n")
		if strings.Contains(got, "single quotes") != want || strings.Contains(got, "hunter") ||
			strings.Contains(got, "two") {
			t.Errorf("%q: the warnings are %q", text, got)
		}
	}
}
