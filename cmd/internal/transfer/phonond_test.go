package transfer_test

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"

	"phonond/scripts/harness/proctest"
)

// After an import from another phonond cluster, the target's fencing tokens must exceed the source's.
// Session-held locks and references are not copied, because nothing would release them in the target.
func TestImportFromClusterRaisesFencingTokensAndSkipsHeldLocks(t *testing.T) {
	regions := []proctest.Region{{Name: "a", Nodes: 1}, {Name: "b", Nodes: 1}, {Name: "w", Nodes: 1}}
	// a witness has no tokens to report
	source := startWith(t, []string{"--witness-regions=w"}, regions...).Nodes()[0].RESP
	target := startCluster(t, proctest.Region{Name: "c", Nodes: 1}).Nodes()[0].RESP
	from, to := dial(t, source), dial(t, target)
	lock := func(c *proctest.Conn, name string) int64 {
		t.Helper()
		return pipe(t, c, [][]string{{"lock.acquire", name, "me", "60000"}})[0].Elems[0].Int
	}
	highest := int64(0)
	// advance the source's fencing token beyond the one-per-key tokens that the import uses, or the last check proves
	// nothing
	for i := range 200 {
		name := fmt.Sprint("lock:", i)
		highest = max(highest, lock(from, name))
		pipe(t, from, [][]string{{"del", name}})
	}
	highest = max(highest, lock(from, "lock:0"))
	session := pipe(t, from, [][]string{{"session.open", "600000"}})[0].Str
	pipe(t, from, [][]string{
		{"lock.acquire", "of-session", "me", "0", "session", session},
		{"sem.acquire", "permits", "me", "0", "limit", "3", "session", session},
		{"ref.acquire", "file", "process", "session", session}, {"ref.acquire", "other", "process"},
		{"set", "value", "1"},
	})
	r, code, stderr := report(t, t.TempDir(), target, "import", "--from", "redis://"+source)
	if code != 4 || len(r.Skipped) != 1 || !strings.Contains(r.Skipped[0].Reason, "a session holds it") ||
		!strings.Contains(stderr, "cannot be copied") {
		t.Errorf("exit code %d, %+v\n%s", code, r, stderr)
	}
	there := func(key string) bool { return pipe(t, to, [][]string{{"exists", key}})[0].Int == 1 }
	for key, want := range map[string]bool{
		"value": true, "lock:0": true, "phonon_other.nodelist": true,
		"of-session": false, "permits": false, "phonon_file.nodelist": false, "phonon_file.refcount": false,
	} {
		if there(key) != want {
			t.Errorf("the target has %s: %v", key, !want)
		}
	}
	if got := lock(to, "next"); got <= highest {
		t.Errorf("next token = %d, want more than the source's %d", got, highest)
	}
}

// phononctl must show why a Redis rejected a connection or command, even though Redis closes a rejected
// connection immediately.
func TestRedisRejectionReasonIsShown(t *testing.T) {
	cluster := startCluster(t, proctest.Region{Name: "a", Nodes: 1}).Nodes()[0].RESP
	full := proctest.RunRedis(t, "--maxclients", "1")
	pipe(t, dial(t, full), [][]string{{"ping"}})
	secret := proctest.RunRedis(t, "--requirepass", "sesame")
	for _, tc := range []struct{ name, addr, says string }{
		{"too many clients", full, "ERR max number of clients reached"},
		{
			"protected mode",
			startRejectingServer(t, "-DENIED Redis is running in protected mode\r\n"),
			"DENIED Redis is running in protected mode",
		},
		{"no password", secret, "NOAUTH Authentication required"},
	} {
		for _, args := range [][]string{{"import", "--from"}, {"export", "--to"}} {
			code, out, stderr := ctl(t, t.TempDir(), cluster, append(slices.Clone(args), "redis://"+tc.addr)...)
			if code != 1 || !strings.Contains(stderr, tc.says) {
				t.Errorf("%s, %s: exit code %d\n%s%s", args[0], tc.name, code, out, stderr)
			}
		}
	}
}

// startRejectingServer starts a server that sends text to each client and closes the connection. It returns the
// address.
func startRejectingServer(t *testing.T, text string) string {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { ln.Close() })
	go func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			c.Write([]byte(text))
			c.Close()
		}
	}()
	return ln.Addr().String()
}
