package redisproto

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"phonond/redisproto/acl"
)

// TestACLRepliesMatchRedis compares valid and invalid ACL commands with a real redis-server.
func TestACLRepliesMatchRedis(t *testing.T) {
	m := newMemBackend()
	srv, mine := start(t, DefaultConfig(), m)
	srv.ConfirmUsers()
	compare(t, mine, realRedis(t), []string{
		lines("ACL LIST", "ACL WHOAMI", "ACL USERS", "ACL GETUSER default", "ACL GETUSER nobody", "ACL DELUSER default", "ACL DELUSER nobody"),
		lines("ACL SETUSER bob", "ACL GETUSER bob", "ACL SETUSER bob on >pw ~app:* %R~cfg:* &news:* +get", "ACL GETUSER bob", "ACL LIST",
			"ACL SETUSER bob >pw2 <pw", "ACL GETUSER bob", "ACL SETUSER bob nopass", "ACL LIST", "ACL SETUSER bob resetpass", "ACL LIST",
			"ACL SETUSER bob resetkeys resetchannels -@all", "ACL LIST", "ACL SETUSER bob allkeys allchannels allcommands", "ACL LIST", "HELLO 3",
			"ACL GETUSER bob", "HELLO 2", "ACL DELUSER bob nobody", "ACL LIST"),
		lines("ACL SETUSER carol on nopass (~x:* +get) (+get %W~k:* &c)", "ACL LIST", "ACL GETUSER carol", "HELLO 3", "ACL GETUSER carol", "HELLO 2",
			"ACL SETUSER carol (+get", "ACL SETUSER carol +get)", "ACL SETUSER carol clearselectors", "ACL LIST", `ACL SETUSER carol "(~y +get)"`, "ACL LIST",
			"ACL DELUSER carol"),
		lines("ACL SETUSER bad +nosuch", "ACL SETUSER bad -get|x", "ACL SETUSER bad +client|nosuch", "ACL SETUSER bad +@nosuch", "ACL SETUSER bad %X~a",
			"ACL SETUSER bad ~* ~a", "ACL SETUSER bad allkeys ~b", "ACL SETUSER bad &* &b", "ACL SETUSER bad #abc",
			"ACL SETUSER bad !"+strings.Repeat("0", 64),
			`ACL SETUSER bad "~a b"`, `ACL SETUSER bad ""`, "ACL SETUSER bad foo", `ACL SETUSER "b d" on`, "ACL SETUSER", "ACL", "ACL NOSUCH", "ACL LIST"),
		lines("ACL GENPASS 0", "ACL GENPASS 4097", "ACL GENPASS x", "ACL GENPASS 1 2", "ACL LOG x", "ACL LOG RESET", "ACL LOG", "ACL CAT nosuch",
			"ACL WHOAMI x", "ACL DRYRUN nobody get x", "ACL DRYRUN default nosuch", "ACL DRYRUN default get",
			"ACL DRYRUN default get x", "ACL DRYRUN default"),
		lines("ACL SETUSER dora on >pw ~x:* &ch* +@all -echo -acl|list", "AUTH dora bad", "AUTH dora pw", "GET y",
			"GET x:1", "ECHO a", "ACL LIST", "ACL WHOAMI",
			"PUBLISH d m", "PUBLISH ch m", "MULTI", "GET y", "GET x:2", "EXEC", "MULTI", "GET x:2", "EXEC", "EVAL x 1 y", "OBJECT ENCODING y",
			"HELLO 2 AUTH default x", "ACL WHOAMI", "RESET", "ACL WHOAMI", "ACL DELUSER dora"),
		lines("ACL SETUSER erin on >pw &a* +psubscribe +subscribe +ssubscribe", "AUTH erin pw", "PSUBSCRIBE ab",
			"PSUBSCRIBE a*", "SUBSCRIBE b", "SUBSCRIBE ab", "SSUBSCRIBE c", "RESET",
			"ACL DELUSER erin"),
		lines("ACL SETUSER default -@all +acl +ping", "GET a", "PING", "ACL SETUSER default +@all", "GET a"),
	})
}

// TestRandomACLRulesMatchRedis creates users with random rules on both servers and compares ACL DRYRUN for
// random commands.
func TestRandomACLRulesMatchRedis(t *testing.T) {
	m := newMemBackend()
	srv, mine := start(t, DefaultConfig(), m)
	srv.ConfirmUsers()
	theirs := realRedis(t)
	random := rand.New(rand.NewPCG(1, 2))
	pick := func(list ...string) string { return list[random.IntN(len(list))] }
	rule := func() string {
		return pick("+", "-") +
			pick("@all", "@string", "@connection", "@pubsub", "@transaction", "get", "set", "mset", "echo", "client",
				"client|id", "client|getname", "config|get", "publish")
	}
	perms := func() string {
		return pick("~", "~", "%R~", "%W~", "%RW~") + pick("a*", "b", "[a-c]x", "*z", "?") + " " + pick("&", "&") +
			pick("a", "b*") + " " + rule() + " " + rule()
	}
	for range 60 {
		script := "ACL SETUSER u reset " + perms() + " " + perms() + " " + rule() + " (" + perms() + ")\r\n"
		for range 40 {
			key := func() string { return pick("a", "ab", "b", "bx", "cz", "zz") }
			script += "ACL DRYRUN u " + pick("get "+key(), "set "+key()+" 1", "set "+key()+" 1 get", fmt.Sprintf("mset %s 1 %s 2", key(), key()), "echo x",
				"client id", "client getname", "client setname x", "config get x", "publish "+key()+" x", "multi", "exec", "subscribe "+key(), "ping") + "\r\n"
		}
		compare(t, mine, theirs, []string{script})
	}
}

// KEYS and SCAN omit keys that the user may not read, and commands that affect all keys are rejected.
func TestKeysAndScanHideUnreadableKeys(t *testing.T) {
	m := newMemBackend()
	srv, addr := start(t, DefaultConfig(), m)
	srv.ConfirmUsers()
	converse(t, addr, lines("ACL SETUSER bob on >pw ~a* +@all"))
	for command, want := range map[string]string{
		"KEYS *": "*2\r\n$2\r\na1\r\n$2\r\na2\r\n", "SCAN 0": "*2\r\n$1\r\n0\r\n*2\r\n$2\r\na1\r\n$2\r\na2\r\n", "FLUSHALL": "-NOPERM ",
	} {
		for _, wrap := range []func(string) []string{
			func(c string) []string { return []string{c} },
			func(c string) []string { return []string{"MULTI", c, "EXEC"} },
		} {
			got := converse(t, addr, lines(append([]string{"AUTH bob pw"}, wrap(command)...)...))
			if !strings.Contains(got, want) {
				t.Errorf("commands %q replied %q, want only keys that the user may read", wrap(command), got)
			}
		}
	}
}

// Permission changes affect queued transactions, subscriptions and authenticated connections.
func TestACLChangesApplyToOpenConnections(t *testing.T) {
	m := newMemBackend()
	srv, addr := start(t, DefaultConfig(), m)
	srv.ConfirmUsers()
	converse(t, addr, lines("ACL SETUSER bob on >pw ~a* &news:* +@all"))
	user, listener := dial(t, addr), dial(t, addr)
	user.exchange(lines("AUTH bob pw", "SET a 1", "MULTI", "GET a"), "+OK\r\n+OK\r\n+OK\r\n+QUEUED\r\n")
	listener.exchange(lines("AUTH bob pw", "PSUBSCRIBE news:*"), "+OK\r\n*3\r\n$10\r\npsubscribe\r\n$6\r\nnews:*\r\n:1\r\n")
	converse(t, addr, lines("ACL SETUSER bob -get resetchannels"))
	listener.wantEnd()
	user.exchange(lines("EXEC"), "-NOPERM this user's permissions have changed since MULTI: it may not execute 'get' with these arguments, "+
		"so the transaction did not run\r\n")
	user.exchange(lines("GET a"), "-NOPERM this user has no permissions to run the 'get' command\r\n")
	if got := converse(t, addr, lines("ACL LOG")); !strings.Contains(got, "\r\nbob\r\n") || !strings.Contains(got, "\r\nget\r\n") {
		t.Errorf("ACL LOG = %q, want bob's denied GET", got)
	}
	user.exchange(lines("ACL DELUSER bob"), ":1\r\n") // a user that deletes itself still gets the reply
	user.wantEnd()
	if got := converse(t, addr, lines("AUTH bob pw")); !strings.HasPrefix(got, "-WRONGPASS ") {
		t.Errorf("AUTH as a deleted user = %q, want WRONGPASS", got)
	}
}

func TestRevocationEndsOnlyTheBlockedCommandsThatItForbids(t *testing.T) {
	m := newMemBackend()
	srv, addr := start(t, DefaultConfig(), m)
	srv.ConfirmUsers()
	converse(t, addr, lines("ACL SETUSER bob on >pw ~q ~secret +@all"))
	admin, kept, popping, waiting := dial(t, addr), dial(t, addr), dial(t, addr), dial(t, addr)
	kept.exchange(lines("AUTH bob pw", "BLPOP q 0"), "+OK\r\n")
	popping.exchange(lines("AUTH bob pw", "BLPOP secret 0"), "+OK\r\n")
	waiting.exchange(lines("AUTH bob pw", "WAIT 1 0"), "+OK\r\n")
	eventually(t, "the clients to wait", func() bool { return m.waits() == 2 && srv.clients.blocked.Load() == 3 })

	admin.exchange(lines("ACL SETUSER bob resetkeys ~q -wait"), "+OK\r\n")
	popping.wantEnd()
	waiting.wantEnd()
	admin.exchange(lines("RPUSH q x"), ":1\r\n")
	kept.want(popped)
}

func TestRevocationAppliesToAPausedCommand(t *testing.T) {
	srv, addr := start(t, DefaultConfig(), newMemBackend())
	srv.ConfirmUsers()
	admin, user := dial(t, addr), dial(t, addr)
	admin.exchange(lines("ACL SETUSER bob on >pw ~* +@all", "CLIENT PAUSE 600000 WRITE"), "+OK\r\n+OK\r\n")
	user.exchange(lines("AUTH bob pw", "SET a 1"), "+OK\r\n")
	eventually(t, "the client to wait", func() bool { return srv.clients.blocked.Load() == 1 })
	admin.exchange(lines("ACL SETUSER bob -set", "CLIENT UNPAUSE"), "+OK\r\n+OK\r\n")
	user.want("-NOPERM this user has no permissions to run the 'set' command\r\n")
}

// The server rejects any change after which no user could run ACL SETUSER.
func TestACLRejectsRemovingLastAdmin(t *testing.T) {
	m := newMemBackend()
	srv, addr := start(t, DefaultConfig(), m)
	srv.ConfirmUsers()
	const refused = "-ERR this change would leave no user able to run ACL SETUSER"
	for _, step := range []struct{ command, want string }{
		{"ACL SETUSER default off", refused}, {"ACL SETUSER default -@admin", refused}, {"ACL SETUSER default resetpass", refused},
		{"ACL SETUSER root on >pw ~* &* +@all", "+OK"}, {"ACL SETUSER default off", "+OK"},
	} {
		if got := converse(t, addr, lines(step.command)); !strings.HasPrefix(got, step.want) {
			t.Errorf("%s replied %q; only changes that remove the last admin must be rejected", step.command, got)
		}
	}
	for _, command := range []string{"ACL DELUSER root", "ACL SETUSER root off", "ACL SETUSER root reset"} {
		if got := converse(t, addr, lines("AUTH root pw", command)); !strings.HasPrefix(got, "+OK\r\n"+refused) {
			t.Errorf("%s replied %q; only changes that remove the last admin must be rejected", command, got)
		}
	}
}

// A command on all keys with a prefix needs a single rule that covers all of them.
func TestCommandOnKeyPrefixNeedsACLPatternCoveringWholePrefix(t *testing.T) {
	catalog := acl.NewCatalog([]acl.Command{{Name: "get"}}, nil, func(string) bool { return false })
	for rules, wants := range map[string]map[string]bool{
		"~*":        {"": true, "jobs:": true},
		"~jobs:*":   {"": false, "jobs:": true, "jobs:1": true, "job": false},
		"~jobs:?":   {"jobs:": false},
		"~[j]obs:*": {"jobs:": false},
		"%W~jobs:*": {"jobs:": false},
		`~jobs:\**`: {"jobs:*": false},
	} {
		u, err := catalog.Parse("u", rules)
		if err != nil {
			t.Fatal(err)
		}
		for prefix, want := range wants {
			if got := u.MayUse(acl.Key{Name: prefix, Access: acl.Read, Prefix: true}); got != want {
				t.Errorf("rules %s allow prefix %q = %v, want %v", rules, prefix, got, want)
			}
		}
	}
}

// A starting node authenticates clients against the ACL users saved before its restart. Once it has the current
// users, it closes connections whose credentials are no longer valid.
func TestLoginsWithOutdatedPasswordsAreClosedOnceACLsAreLoaded(t *testing.T) {
	srv, addr := start(t, DefaultConfig(), newMemBackend())
	srv.SetUsers(map[string]string{"default": acl.Default, "root": "on >old ~* &* +@all", "app": "on >same ~* &* +@all"})
	guest, root, app := dial(t, addr), dial(t, addr), dial(t, addr)
	guest.exchange(lines("ECHO x"), "$1\r\nx\r\n")
	root.exchange(lines("AUTH root old"), "+OK\r\n")
	app.exchange(lines("AUTH app same"), "+OK\r\n")
	srv.SetUsers(map[string]string{"default": "off", "root": "on >new ~* &* +@all", "app": "on >same ~* &* +@all"})
	srv.ConfirmUsers()
	guest.wantEnd()
	root.wantEnd()
	app.exchange(lines("ACL WHOAMI"), "$3\r\napp\r\n")
	srv.SetUsers(map[string]string{"default": "off", "root": "on >new ~* &* +@all", "app": "on >other ~* &* +@all"})
	app.exchange(lines("ACL WHOAMI"), "$3\r\napp\r\n") // after ConfirmUsers, a password change closes no connection, as in Redis
}

// A configured password does not come from the saved users, so removing it closes no connection of a starting node.
func TestPasswordRotationKeepsClientsOfStartingNode(t *testing.T) {
	srv, addr := start(t, DefaultConfig(), newMemBackend())
	srv.SetPasswords([]string{"old"})
	srv.SetUsers(map[string]string{"default": "on >saved ~* &* +@all"})
	configured, saved := dial(t, addr), dial(t, addr)
	configured.exchange(lines("AUTH old"), "+OK\r\n")
	saved.exchange(lines("AUTH saved"), "+OK\r\n")

	srv.SetPasswords([]string{"new"})
	configured.exchange(lines("PING"), "+PONG\r\n")
	saved.exchange(lines("PING"), "+PONG\r\n")

	srv.SetUsers(map[string]string{"default": "on >current ~* &* +@all"})
	configured.exchange(lines("PING"), "+PONG\r\n")
	saved.wantEnd()

	srv.SetUsers(map[string]string{"default": "off"})
	configured.wantEnd()
}
