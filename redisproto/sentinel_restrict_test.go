package redisproto

import (
	"fmt"
	"net"
	"testing"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

func TestRestrictedSentinelCommandChecksCurrentUsers(t *testing.T) {
	cfg, audit := DefaultConfig(), make(chan string, 1)
	cfg.Audit = func(e AuditEntry) { audit <- fmt.Sprintf("%s: %s: %s", e.User, e.Command, e.Outcome) }
	data, _ := start(t, cfg, newMemBackend())
	data.SetPasswords([]string{"secret"})
	data.ConfirmUsers()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	move := Command{Spec: command.Spec{Name: "move", Arity: 2}, Run: func(*Client, [][]byte) resp.Value { return resp.OK }}
	sentinel := data.NewSentinel([]Command{data.Restrict(move, "set")}, false)
	go sentinel.Serve(ln)
	defer sentinel.Close()

	const noAuth, noPerm = "-NOAUTH Authentication required.\r\n", "-NOPERM this user has no permissions to run the 'set' command\r\n"
	p := dial(t, ln.Addr().String())
	check := func(reply, audited string) {
		t.Helper()
		p.exchange(cmd("MOVE", "x"), reply)
		if got := <-audit; got != audited {
			t.Errorf("audited %q, want %q", got, audited)
		}
	}
	check(noAuth, ": MOVE x: denied")
	p.exchange(cmd("AUTH", "secret"), "+OK\r\n")
	check("+OK\r\n", "default: MOVE x: ok")

	data.SetUsers(map[string]string{"app": "on >secret +get"}) // the default user's password must not lend its permissions
	p.exchange(cmd("AUTH", "app", "secret"), "+OK\r\n")
	check(noPerm, "app: MOVE x: denied")
	data.SetUsers(map[string]string{"app": "on >secret +set"})
	check("+OK\r\n", "app: MOVE x: ok")
	for _, users := range []map[string]string{{"app": "off >secret +set"}, {"app": "on >renewed +set"}, {}} {
		data.SetUsers(users)
		check(noAuth, ": MOVE x: denied")
	}
}
