package integration

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"phonond/cluster/config"
	"phonond/redisproto/resp"
)

const (
	// secretName is part of the names of another team's keys, channels, connections and rules.
	secretName = "payroll"
	// brokenMirror is the address of a mirror. It stands for the keys that a mirror's errors can name.
	brokenMirror = "127.0.0.1:65536"
	// tenantRules allow all commands but those that exist to show or change users' rules.
	tenantRules = "~app:* &app:* &__key* +@all -acl|list -acl|getuser -acl|setuser"
)

func secretIn(text string) bool {
	return strings.Contains(text, secretName) || strings.Contains(text, "65536: ")
}

// revealingCalls show a secret to a user with all permissions, once plantSecrets has run. "_" is an empty argument.
var revealingCalls = []string{
	"acl log 10000", "client list", "events * FROM 0", "info errorstats mirror", "keys *", "lock.audit",
	"lock.list 0 COUNT 100", "lock.top", "lock.top BY HELD", "lock.top BY WANTED", "phonon.history", "phonon.mirror status",
	"phonon.place list", "phonon.regions", "phonon.restore compare us _ _",
	"phonon.restore state", "phonon.status", "pubsub channels", "ref.held worker 10", "ref.list", "ref.records",
	"scan 0 COUNT 100", "session.list", "slowlog get -1",
}

// erasingCommands would remove secrets, and so come last.
var erasingCommands = strings.Fields(`config|resetstat phonon.backup|failed phonon.import|end phonon.restore|cancel
	phonon.restore|open slowlog|reset shutdown`)

// plantSecrets puts secretName wherever a cluster keeps names. session is the tenant's.
func plantSecrets(t *testing.T, c *Cluster, root *Client, session string) {
	root.must(t, "CONFIG SET slowlog-log-slower-than 0 acllog-max-len 10000 notify-keyspace-events KEA",
		"CLIENT SETNAME payroll-run", "SET payroll:key value", "SET app:key value", "PUBLISH payroll:channel hello",
		"EVAL return(1) 1 app:key payroll:argument", "MGET app:key payroll:key", "MGET app:"+strings.Repeat("x", 200)+" payroll:key",
		"LOCK.ACQUIRE payroll:in-session ann 0 SESSION "+session, "SESSION.OPEN 3600000 NAME payroll-session",
		"REF.ACQUIRE payroll:resource worker", "AGG.DECLARE payroll:totals n sum", "AGG.ADD payroll:totals FIELDS 1 n row 1",
		"PHONON.IMPORT BEGIN source --match=payroll:*", "PHONON.BACKUP FAILED host payroll:key-is-too-large")
	root.Do("EVAL", "return redis.error_reply('payroll:key is in use')", "0")
	for _, key := range []string{"payroll:lock", "app:lock"} {
		token := root.must(t, "LOCK.ACQUIRE "+key+" ann 3600000").Elems[0].Int
		c.block(t, "us-1", "LOCK.ACQUIRE "+key+" bob 3600000 WAIT 3600000")
		time.Sleep(time.Second)
		root.must(t, fmt.Sprintf("LOCK.FORCE %s %d REASON %[1]s-is-stuck", key, token))
		c.block(t, "us-1", "LOCK.ACQUIRE "+key+" cat 3600000 WAIT 3600000")
	}
	c.Client("us-1").Subscribe("SUBSCRIBE", "payroll:channel", "__keyspace@0__:payroll:key")
	other := c.login("us-1", "other", "~payroll:own +@all")
	other.Do("GET", "payroll:key")
	other.Do("PUBLISH", "payroll:channel", "hello")
	root.must(t, "CONFIG SET slowlog-log-slower-than -1", "PHONON.RESTORE OPEN restore payroll:old:")
	// PHONON.REGIONS suggests a prefix that another region reads often.
	c.Client("eu-1").Pipeline(slices.Repeat([][]string{{"GET", "payroll:key"}}, 7000)...)
}

// callsOf returns calls of a command from the reply to COMMAND, with a few kinds of arguments.
func callsOf(info resp.Value) (calls [][]string) {
	name, arity := strings.Split(info.Elems[0].Str, "|"), int(info.Elems[1].Int)
	for _, filler := range []string{"*", "0", "app:key"} {
		call := append(slices.Clone(name), slices.Repeat([]string{filler}, max(arity, -arity)-len(name))...)
		calls = append(calls, call)
		if arity < 0 {
			calls = append(calls, append(slices.Clone(call), filler))
		}
	}
	return calls
}

func splitCall(call string) []string { return strings.Split(strings.ReplaceAll(call, "_", ""), " ") }

// TestRestrictedUserNeverSeesAnotherName sends every command of the command table, and requests every HTTP route but the
// console's, as a user who may read only its own keys.
func TestRestrictedUserNeverSeesAnotherName(t *testing.T) {
	t.Parallel()
	configure := func(conf *config.Config) {
		withConsole(conf)
		conf.PlacementRules = config.Rules{{Prefix: "payroll:placed:", Region: "us"}, {Prefix: "app:placed:", Region: "us"}}
		conf.Mirror = config.Mirrors{"us": config.MirrorTo(brokenMirror)}
	}
	withConfig(t, configure, func(t *testing.T, c *Cluster) {
		root := c.Client("us-1")
		c.WaitLevel(root)
		tenant := c.login("us-1", "tenant", tenantRules)
		session := tenant.must(t, "SESSION.OPEN 3600000").Str
		connect := func(commands ...string) *Client {
			client := c.Client("us-1")
			client.must(t, append([]string{"AUTH tenant pw"}, commands...)...)
			return client
		}
		streams := map[string]*Client{
			"MONITOR":         connect("MONITOR"),
			"keyspace events": connect("PSUBSCRIBE __key*"),
			"CLIENT TRACKING": connect("HELLO 3", "CLIENT TRACKING ON BCAST"),
		}
		plantSecrets(t, c, root, session)
		for _, name := range slices.Sorted(maps.Keys(streams)) {
			streams[name].SetDeadline(time.Now().Add(time.Second))
			var got []resp.Value
			for v, err := streams[name].Next(); err == nil; v, err = streams[name].Next() {
				got = append(got, v)
			}
			if text := fmt.Sprint(got); secretIn(text) || !strings.Contains(text, "app:key") {
				t.Errorf("%s has a secret, or lacks the user's own key: %.3000s", name, text)
			}
			streams[name].Close()
		}

		try := func(calls ...[]string) {
			root.Do("PHONON.RESTORE", "RENEW", "restore")
			client := connect()
			defer client.Close()
			for _, call := range calls {
				client.SetDeadline(time.Now().Add(time.Second))
				v, err := client.Try(call...)
				if err != nil { // the command blocks, has no reply, or has closed the connection
					return
				}
				if text := fmt.Sprint(v); secretIn(text) {
					t.Errorf("%q shows a secret: %.3000s", call, text)
				}
			}
		}
		var last [][]string
		for _, info := range leafCommands(root.Do("COMMAND").Elems) {
			if slices.Contains(erasingCommands, info.Elems[0].Str) {
				last = append(last, callsOf(info)...)
			} else {
				try(callsOf(info)...)
			}
		}
		for _, call := range append(revealingCalls, "session.info "+session) {
			try(splitCall(call))
			if text := fmt.Sprint(root.Do(splitCall(call)...)); !secretIn(text) {
				t.Errorf("%s shows no secret even to root: %.1000s", call, text)
			}
		}
		for _, path := range []string{"/livez", "/servez", "/readyz?group=us", "/metrics", "/targets", "/debug/pprof/"} {
			if page, _ := c.browse("us-1", "tenant", path, nil); secretIn(page) {
				t.Errorf("%s shows a secret: %s", path, page)
			}
		}

		for call, want := range map[string]string{
			"lock.list 0 COUNT 100":      "app:lock",
			"lock.top COUNT 1":           "app:lock",
			"lock.top BY HELD COUNT 1":   "app:lock", // although older locks of others precede it
			"lock.top BY WAITED COUNT 1": "app:lock",
			"phonon.history":             "REASON app:lock-is-stuck",
			"phonon.place list":          "app:placed:",
			"phonon.status":              "an import is not complete",
			"slowlog get -1":             "app:lock-is-stuck",
			"phonon.backup begin":        "NOPERM",
			"phonon.backup open us":      "NOPERM",
			"phonon.backup read us-1/ 1": "NOPERM",
		} {
			if text := fmt.Sprint(tenant.Do(splitCall(call)...)); !strings.Contains(text, want) {
				t.Errorf("%s lacks %q: %.3000s", call, want, text)
			}
		}
		// A user who may read all keys still sees neither rules nor channels.
		reader := c.login("us-1", "reader", "%R~* +phonon.history +slowlog")
		for _, call := range []string{"phonon.history", "slowlog get -1"} {
			text := fmt.Sprint(reader.Do(splitCall(call)...))
			expectText(t, call, text, "payroll:lock", "!~payroll:own", "!payroll:channel")
		}
		for _, call := range last {
			try(call)
		}
	}, Region{"us", 1}, Region{"eu", 1})
}
