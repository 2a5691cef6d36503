package main

import (
	"io"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"phonond/client/clienttest"
)

// Tables are truncated only on a terminal, and only if every column stays readable.
func TestTablesAreTruncatedToTerminalWidth(t *testing.T) {
	holder := m{"owner", "worker-7", "token", 281474976710658, "held-ms", 4264, "expires-in-ms", 25736, "client", "127.0.0.1:35494"}
	node := clienttest.Start(t, map[string]any{"LOCK.LIST": l{"0", l{
		m{"key", "tenants/" + strings.Repeat("0123456789", 10) + "/nightly", "mode", "exclusive", "holders", l{holder}},
		m{"key", "夜の仕事", "mode", "exclusive", "holders", l{holder}},
	}}})
	keys, screen := newTerminal(t)
	defer keys.Close()
	defer screen.Close()
	show := func(columns uint16, args ...string) string {
		t.Helper()
		mustSucceed(t, unix.IoctlSetWinsize(int(screen.Fd()), unix.TIOCSWINSZ, &unix.Winsize{Row: 24, Col: columns}))
		var stderr strings.Builder
		if code := Run(append([]string{"--addr", node.Addr}, args...), screen, &stderr); code != exitOK {
			t.Fatalf("exit code %d, %s", code, stderr.String())
		}
		io.WriteString(screen, "\x00")
		var text []byte
		for b := make([]byte, 4096); !strings.HasSuffix(string(text), "\x00"); {
			n, err := keys.Read(b)
			mustSucceed(t, err)
			text = append(text, b[:n]...)
		}
		return strings.TrimSuffix(strings.ReplaceAll(string(text), "\r", ""), "\x00")
	}
	_, whole, _ := run("--addr", node.Addr, "locks")
	_, asJSON, _ := run("--addr", node.Addr, "locks", "-o", "json")
	for _, tt := range []struct {
		columns uint16
		args    string
		want    string
	}{
		{80, "locks", `KEY          MODE       OWNER     TOKEN            HELD    EXPIRES  CLIENT
tenan…ghtly  exclusive  worker-7  281474976710658  4.264s  25.736s  127.0…:35494
夜の仕事     exclusive  worker-7  281474976710658  4.264s  25.736s  127.0…:35494
`},
		{60, "locks", whole},
		{0, "locks", whole}, // a terminal of unknown size
		{80, "locks -o json", asJSON},
	} {
		if got := show(tt.columns, strings.Fields(tt.args)...); got != tt.want {
			t.Errorf("%d columns, %s:\n%s\nwant:\n%s", tt.columns, tt.args, got, tt.want)
		}
	}
	for text, want := range map[string]string{"12345678": "12345678", "123456789": "123…6789", "日本語日本語": "日…本語", "abcde\u0301fghijk": "abc…hijk"} {
		if got := shorten(text, 8); got != want {
			t.Errorf("%s became %s, want %s", text, got, want)
		}
	}
}
