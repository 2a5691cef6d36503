package main

import (
	"os/exec"
	"strings"
	"testing"

	"phonond/client/clienttest"
	"phonond/cluster/shared/cli"
)

func TestMessagesKeepANameWithANewlineOnOneLine(t *testing.T) {
	const name = "first\nsecond"
	check := func(commands ...string) {
		t.Helper()
		for _, command := range commands {
			_, _, stderr := run(strings.Split(strings.ReplaceAll(command, "NAME", name), " ")...)
			if !strings.Contains(stderr, `first\`) || strings.Contains(stderr, "first\n") {
				t.Errorf("%s prints %q", command, stderr)
			}
		}
	}
	fakeRecords(t, map[string]any{
		"REF.INSPECT": l{}, "AGG.INFO": m{"rows", 1}, "AGG.FORGET": 0,
		"LOCK.INFO": nil, "LOCK.FORCE": 0, "SESSION.CLOSE": 0,
	})
	check("records show NAME", "records show NAME x", "records retry NAME 7", "records drop NAME 7",
		"records forget NAME source", "lock info NAME", "lock info NAME --db 1", "lock force NAME 7",
		"lock force NAME x", "sessions close NAME")

	for _, databases := range []l{{m{"db", 1}}, {m{"db", 1}, m{"db", 2}}} {
		calls := 0
		node := clienttest.Start(t, map[string]any{
			"LOCK.STATS": m{"databases", databases},
			"REF.INSPECT": func([]string) any {
				if calls++; calls == 1 { // database 0 is asked first
					return l{}
				}
				return l{m{"resource", name, "generation", 7}}
			},
		})
		check("records show NAME 7 --addr " + node.Addr)
	}
}

func TestShellQuoteSurvivesAMessageAndAShell(t *testing.T) {
	for _, word := range []string{"plain", "", "it's $HOME", "a\nb", "\u202e'\\n", "夜\xff1"} {
		quoted := cli.ShellQuote(word)
		out, err := exec.Command("bash", "-c", "printf %s "+cli.Escape(quoted)).Output()
		if err != nil || string(out) != word {
			t.Errorf("%q is quoted as %s, which a shell reads as %q (%v)", word, quoted, out, err)
		}
	}
}
