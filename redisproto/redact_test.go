package redisproto

import (
	"strings"
	"sync"
	"testing"

	"phonond/redisproto/resp"
)

func TestNoSecretReachesSlowLogMonitorOrAudit(t *testing.T) {
	var mu sync.Mutex
	var audit string
	cfg := DefaultConfig()
	cfg.Audit = func(e AuditEntry) {
		mu.Lock()
		defer mu.Unlock()
		audit += e.Command + "\n"
	}
	ok := func([][]byte) resp.Value { return resp.OK }
	cfg.Commands = []Command{
		AdminCommand("undeclared", -1, "O(1)", "", "Does not declare its arguments safe.", ok),
		AdminCommand("declared", -1, "O(1)", "", "Declares its arguments safe.", ok).ShowArgs(),
	}
	_, addr := start(t, cfg, newMemBackend())
	converse(t, addr, lines("CONFIG SET slowlog-log-slower-than 0"))
	for _, call := range []string{
		"AUTH hunter2", "AUTH joe hunter2", "HELLO 2 AUTH joe hunter2", "HELLO 2 SETNAME auth AUTH joe hunter2",
		"HELLO AUTH joe hunter2", "HELLO 2 joe hunter2",
		"CONFIG SET requirepass hunter2", "config set maxclients 100 MasterAuth hunter2",
		"CONFIG SET tls-key-file-pass hunter2", "CONFIG SET maxclients requirepass hunter2 x",
		"ACL SETUSER >hunter2", "ACL SETUSER joe on hunter2", "ACL SETUSER joe>hunter2", "ACL SETUSER joe <hunter2",
		"ACL DELUSER >hunter2", "ACL GETUSER >hunter2",
		"ACL DRYRUN default AUTH hunter2", "UNDECLARED hunter2", "DECLARED redis://joe:hunter2@host",
		"DECLARED redis://:a@b/hunter2@host", "DECLARED redis://host?db=1&password=hunter2",
		"DECLARED redis://:hunter2" + strings.Repeat("x", 200) + "@host",
	} {
		converse(t, addr, lines("SLOWLOG RESET"))
		monitor := monitored(t, addr, lines(call))
		slow := converse(t, addr, lines("SLOWLOG GET -1"))
		mu.Lock()
		for name, text := range map[string]string{"SLOWLOG": slow, "MONITOR": monitor, "the audit log": audit} {
			if strings.Contains(text, "hunter2") {
				t.Errorf("%.60s: %s shows the password", call, name)
			}
		}
		audit = ""
		mu.Unlock()
		if !strings.Contains(slow, strings.Fields(call)[0]) {
			t.Errorf("%.60s is not in the slow log: %q", call, slow)
		}
	}
	const value = "redis://joe:text@host"
	if got := monitored(t, addr, lines("SET k "+value)); !strings.Contains(got, value) {
		t.Errorf("MONITOR has changed a value: %s", got)
	}
}
