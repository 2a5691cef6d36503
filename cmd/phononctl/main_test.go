package main

import (
	"bytes"
	"encoding/pem"
	"flag"
	"io"
	"log"
	"net"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"phonond/client/clienttest"
	"phonond/cmd/internal/transfer"
	"phonond/cmd/phononctl/supervisor"
	"phonond/cmd/release"
)

var update = flag.Bool("update", false, "rewrite testdata")

type m = clienttest.Map
type l = []any

// listedMembers has addresses that must never be dialed. So the node that lists them must not answer PHONON.STATUS,
// without which status and upgrade do not get that far.
var listedMembers = map[string]any{
	"PHONON.MEMBERS": l{
		m{
			"id", "use1-a", "region", "us-east-1", "status", "alive", "cluster_addr", "10.0.0.1:7379",
			"resp_addr", "10.0.0.1:6379", "gossip_addr", "10.0.0.1:7946", "version", "1.0.0", "incarnation", 3,
			"self", true,
		},
		m{
			"id", "usw1-a", "region", "us-west-1", "status", "dead", "cluster_addr", "10.1.0.1:7379",
			"resp_addr", "10.1.0.1:6379", "gossip_addr", "", "version", "\x1b[2Jevil\t", "incarnation", 1,
			"self", false,
		},
	},
}

// cluster holds the replies of the fake node. Its members have no addresses, because status and upgrade dial them.
var cluster = map[string]any{
	"PHONON.MEMBERS": l{
		m{"id", "use1-a", "region", "us-east-1", "status", "alive", "version", "1.0.0", "self", true},
		m{"id", "usw1-a", "region", "us-west-1", "status", "dead", "version", "1.0.0", "self", false},
	},
	"PHONON.REGIONS": l{
		m{
			"name", "us-east-1", "goal", "node", "epoch", 1, "slots", "0-8191", "leader", "use1-a", "nodes", 2,
			"home", "us-east-1", "round_trips", "us-west-1=70ms", "from_afar", "38%", "near_reads", 91234,
			"near_age", "350ms", "wanted", "west:",
		},
		m{"name", "us-west-1", "goal", "node", "epoch", 2, "slots", "8192-16383", "leader", "", "nodes", 2},
	},
	"PHONON.GROUPS": l{
		m{
			"group", "system", "epoch", 1, "leader", "use1-a", "leader_region", "us-east-1", "home_region", "us-east-1",
			"term", 4,
			"replicas", l{
				m{
					"node", "use1-a", "region", "us-east-1", "suffrage", "voter", "state", "leader", "last_log", 90,
					"applied", 90, "lag", 0, "last_contact_ms", 0,
				},
				m{
					"node", "usw1-a", "region", "us-west-1", "suffrage", "learner", "state", "follower", "last_log", 88,
					"applied", 88, "lag", 2, "last_contact_ms", 71,
				},
				m{
					"node", "usw1-b", "region", "us-west-1", "suffrage", "voter", "state", "unreachable", "last_log", 0,
					"applied", 0, "lag", -1, "last_contact_ms", -1,
				},
			},
		},
		m{"group", "us-west-1", "epoch", 1, "leader", "", "leader_region", "", "home_region", "us-west-1", "term", 9},
	},
	"PHONON.STATUS": m{
		"node", "use1-a", "region", "us-east-1", "cluster", "prod", "cluster_id", "0b5c", "version", "1.0.0",
		"goal", "node", "default_placement", "primary", "placement_rules", "eu:=eu-west-1;jobs:=spread",
		"uptime_seconds", 3661, "regions", 2, "nodes", 4, "groups", 3, "healthy", true,
		"warnings", l{"region us-west-1 has no leader"},
		"health", l{
			m{
				"group", "system", "readable", true, "writable", true, "why", "", "spare", 1, "needed", l{},
				"replicas", l{m{"node", "use1-a", "voter", true, "lacks", 0, "trouble", ""}},
			},
			m{
				"group", "us-east-1", "readable", true, "writable", true, "why", "", "spare", 0,
				"needed", l{m{"node", "use1-a", "why", "use1-b does not answer"}}, "replicas", l{},
			},
			m{
				"group", "us-west-1", "readable", true, "writable", false, "why", "usw1-b lags by 900 entries",
				"spare", -1, "needed", l{}, "replicas", l{},
			},
			m{
				"group", "eu", "readable", false, "writable", false, "why", "it has no leader", "spare", -1,
				"needed", l{}, "replicas", l{},
			},
		},
	},
	"PHONON.DIGEST": l{
		m{"group", "system", "node", "use1-a", "index", 90, "digest", "00000000000000ff"},
		m{"group", "system", "node", "usw1-a", "index", 88, "digest", "1111111111111111"},
		m{"group", "us-east-1", "node", "use1-a", "index", 90, "digest", "2222222222222222"},
		m{"group", "us-east-1", "node", "usw1-a", "index", 90, "digest", "2222222222222222"},
	},
	"PHONON.DIGEST us-west-1": l{
		m{"group", "us-west-1", "node", "use1-a", "index", 7, "digest", "00000000000000ff"},
		m{"group", "us-west-1", "node", "usw1-a", "index", 7, "digest", "1111111111111111"},
		m{"group", "us-west-1", "node", "usw1-b", "index", 7, "digest", "1111111111111111"},
	},
	"PHONON.DIGEST empty": l{},
	"LOCK.INFO nightly": m{
		"mode", "exclusive", "native", 1, "delay-ms", 9000, "limit", 0, "free-in-ms", 8988, "holders", l{},
		"queue", l{
			m{"owner", "b", "mode", "exclusive", "age-ms", 525, "client", "10.0.0.2:51604", "session", ""},
		},
	},
	"LOCK.INFO uploads": m{
		"mode", "semaphore", "native", 1, "delay-ms", 0, "limit", 5, "free-in-ms", 19988,
		"holders", l{
			m{
				"owner", "a", "token", 281474976710664, "holds", 3, "session", "", "client", "10.0.0.2:45878 importer",
				"meta", "", "held-ms", 12, "expires-in-ms", 19988, "renewals", 0,
			},
		},
		"queue", l{},
	},
	"PHONON.TRANSFER-LEADER system":           clienttest.Status("OK"),
	"PHONON.TRANSFER-LEADER system usw1-a":    clienttest.Status("OK"),
	"PHONON.TRANSFER-LEADER system learner":   clienttest.Error("ERR learner is no voter of system"),
	"PHONON.TRANSFER-LEADER us-west-1":        clienttest.Error("CLUSTERDOWN no leader for region us-west-1"),
	"PHONON.TRANSFER-LEADER us-west-1 usw1-b": clienttest.Error("TIMEOUT outcome unknown"),
}

func run(args ...string) (code int, stdout, stderr string) {
	var out, err bytes.Buffer
	code = Run(args, &out, &err)
	return code, out.String(), err.String()
}

// Each command is checked as a table and as JSON, over RESP2 and RESP3. -update rewrites testdata.
func TestOutputMatchesGoldenFiles(t *testing.T) {
	for name, args := range map[string]string{
		"members":            "members",
		"regions":            "regions",
		"groups":             "groups",
		"status":             "status",
		"digest":             "digest",
		"digest-empty":       "digest empty",
		"transfer-leader":    "transfer-leader system",
		"transfer-leader-to": "transfer-leader system usw1-a",
		"lock-delayed":       "lock info nightly",
		"lock-permits":       "lock info uploads",
	} {
		replies := cluster
		if name == "members" {
			replies = listedMembers
		}
		nodes := []*clienttest.Node{clienttest.Start(t, replies), clienttest.Start(t, replies, clienttest.RESP2())}
		for _, format := range []string{"table", "json"} {
			for _, node := range nodes {
				code, stdout, stderr := run(append([]string{"--addr", node.Addr, "-o", format}, strings.Fields(args)...)...)
				if code != exitOK || stderr != "" {
					t.Errorf("%s: exit code %d, %s", args, code, stderr)
				}
				golden(t, name+"."+format, stdout)
			}
		}
	}
	_, stdout, _ := run("help")
	golden(t, "help.txt", stdout)
}

func golden(t *testing.T, name, got string) {
	t.Helper()
	path := filepath.Join("testdata", name)
	if *update {
		mustSucceed(t, os.WriteFile(path, []byte(got), 0o644))
	}
	want, err := os.ReadFile(path)
	mustSucceed(t, err)
	if got != string(want) {
		t.Errorf("%s:\n%s\nwant:\n%s", name, got, want)
	}
}

func TestDigestFailsWhenReplicasDiverge(t *testing.T) {
	node := clienttest.Start(t, cluster)
	for _, format := range []string{"table", "json"} {
		code, stdout, stderr := run("--addr", node.Addr, "digest", "us-west-1", "-o", format)
		if code != exitFailed || !strings.Contains(stdout, "usw1-b") ||
			!strings.Contains(stderr,
				"replicas differ: group us-west-1 at index 7: use1-a has 00000000000000ff, usw1-a has 1111111111111111") {
			t.Errorf("exit code %d\n%s\n%s", code, stdout, stderr)
		}
	}
}

func TestStatusFailsWhenClusterIsUnhealthy(t *testing.T) {
	node := clienttest.Start(t, map[string]any{"PHONON.STATUS": m{"node", "a", "healthy", false}})
	code, stdout, stderr := run("--addr", node.Addr, "status")
	if code != exitFailed || !strings.Contains(stdout, "healthy") ||
		!strings.Contains(stderr, "status: the cluster is not healthy") {
		t.Errorf("exit code %d\n%s\n%s", code, stdout, stderr)
	}
}

func TestErrorsIncludeAdvice(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	mustSucceed(t, err)
	nobody := ln.Addr().String()
	ln.Close()
	node := clienttest.Start(t, cluster).Addr
	locked := clienttest.Start(t, cluster, clienttest.Password("secret")).Addr
	redis := clienttest.Start(t, map[string]any{}).Addr
	noAdmin := clienttest.Start(t, map[string]any{
		"PHONON.STATUS": clienttest.Error("NOPERM User app has no permissions"),
	}).Addr
	hangs := clienttest.Start(t, map[string]any{"PHONON.MEMBERS": clienttest.Error("TIMEOUT outcome unknown")}).Addr
	secured := httptest.NewUnstartedServer(nil)
	secured.Config.ErrorLog = log.New(io.Discard, "", 0) // silence the handshake errors
	secured.StartTLS()
	defer secured.Close()
	tls := secured.Listener.Addr().String()
	ca := filepath.Join(t.TempDir(), "ca.crt")
	certificate := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: secured.Certificate().Raw})
	mustSucceed(t, os.WriteFile(ca, certificate, 0o600))
	narrow := clienttest.Start(t, map[string]any{
		"INFO": clienttest.Error("NOPERM this user has no permissions to run the 'info' command"),
	}).Addr
	for _, tt := range []struct {
		args             string
		wantText, advice string
	}{
		{"--addr " + nobody + " status", "no node answered: " + nobody + ": dial tcp", "--addr HOST:PORT,HOST:PORT"},
		{"--addr " + tls + " --tls status", "unknown authority", "--cacert FILE"},
		{"--addr " + tls + " --sni elsewhere --cacert " + ca + " status", "not elsewhere", "with --sni"},
		{"--addr " + locked + " status", "NOAUTH Authentication required.", "PHONONCTL_PASSWORD"},
		{"--addr " + locked + " --password guess status", "WRONGPASS", "PHONONCTL_PASSWORD"},
		{"--addr " + redis + " status", "ERR unknown command", "is not phonond"},
		{"--addr " + noAdmin + " status", "NOPERM", "--user"},
		{"--addr " + node + " import --from redis://" + narrow, "the Redis denied a command", "rename-command"},
		{"--addr " + node + " transfer-leader system learner", "transfer-leader: ERR learner is no voter of system", ""},
		{
			"--addr " + node + " transfer-leader us-west-1",
			"not applied: CLUSTERDOWN no leader",
			"Nothing was done: try again.",
		},
		{"--addr " + node + " transfer-leader us-west-1 usw1-b", "outcome unknown: TIMEOUT", "check \"phononctl groups\""},
		{"--addr " + hangs + " members", "outcome unknown: TIMEOUT", "safe to retry"},
	} {
		code, stdout, stderr := run(strings.Fields(tt.args)...)
		if code != exitFailed || stdout != "" || !strings.Contains(stderr, tt.wantText) ||
			!strings.Contains(stderr, tt.advice) {
			t.Errorf("%s: exit code %d\n%s\n%s", tt.args, code, stdout, stderr)
		}
	}
	// The second address is used if the first does not answer. Addresses and password may come from the environment.
	t.Setenv("PHONONCTL_PASSWORD", "secret")
	t.Setenv("PHONONCTL_ADDR", nobody+","+locked)
	if code, _, stderr := run("status"); code != exitOK {
		t.Errorf("exit code %d: %s", code, stderr)
	}
}

func TestUsageErrorsAndHelpOutput(t *testing.T) {
	for args, wantText := range map[string]string{
		"":                                   "Usage: phononctl [flags] COMMAND",
		"unlock":                             `unknown command "unlock"`,
		"members a":                          "usage: phononctl members",
		"help unlock":                        `unknown command "unlock"`,
		"sessions close":                     "usage: phononctl sessions close ID",
		"locks --older 5":                    "a duration needs a number and a unit",
		"locks --older -5s":                  "--older -5s: must not be negative",
		"digest a b":                         "usage: phononctl digest [GROUP]",
		"transfer-leader":                    "usage: phononctl transfer-leader GROUP [NODE]",
		"transfer-leader a b c":              "usage: phononctl transfer-leader GROUP [NODE]",
		"-o yaml members":                    "-o yaml: must be table, wide or json",
		"members --colour":                   "unknown flag: --colour\n",
		"locks --json":                       "unknown flag: --json; did you mean -o json?\n",
		"-json locks":                        "did you mean -o json?\n",
		"members --endpoints a":              "did you mean --addr HOST:PORT?\n",
		"members -x":                         "unknown shorthand flag: 'x' in -x\n",
		"locks --oldr 5m":                    "did you mean --older?\n",
		"locks --pass x":                     "did you mean --password or --password-file?\n",
		"--adr a:1 members":                  "did you mean --addr?\n",
		"help nodes":                         "did you mean members?\n",
		"--addr a:b:c members":               `the address "a:b:c" is not host:port`,
		"--timeout 0s members":               "--timeout must be positive",
		"--cacert /nowhere members":          "--cacert: open /nowhere",
		"--cacert main_test.go members":      "main_test.go holds no certificate",
		"--cert a members":                   "--cert, --key: open a",
		"import":                             "--from: name the Redis as redis://HOST:PORT",
		"import --from nowhere.rdb":          "--from: there is no such file",
		"import --from .":                    "is a directory",
		"export --to main_test.go":           "--to: name the Redis as",
		"export --to redis://a/1":            "name databases with --db",
		"export --to redis://a?db=1":         "name databases with --db",
		"import --from redis://a/1?db=2":     "may have one database",
		"import --from redis://a?protocol=3": "the parameters db, client_name and skip_verify",
		"import --from redis://a?db=1&db=2":  "each once and with a value",
		"import --from redis://a?db=":        "each once and with a value",
		"import --from redis://a?db=1;x=2":   "each once and with a value",
		"import --from redis://a?db=1&x=%zz": "each once and with a value",
		"import --db 1:2 --db 1:3 --from a":  "database 1 is already copied to 2",
		"import --db 1: --from a":            "--db 1:: want a database number",
		"import --parallel 0":                "--parallel must be from 1",
		"import --skip --replace":            "--replace or --skip, not both",
	} {
		code, stdout, stderr := run(strings.Fields(args)...)
		if code != exitUsage || stdout != "" || !strings.Contains(stderr, wantText) {
			t.Errorf("%s: exit code %d\n%s\n%s", args, code, stdout, stderr)
		}
	}
	for args, wantText := range map[string]string{
		"help":                      "Lock commands:",
		"--help":                    "Lock commands:",
		"-h":                        "Lock commands:",
		"transfer-leader --help":    "transfer-leader GROUP [NODE]",
		"help lock":                 "--hold-at-least TIME",
		"lock job --help":           "--hold-at-least TIME",
		"members --addr a:1 --help": "--addr HOST:PORT",
		"import --help":             "--from URL",
	} {
		if code, stdout, stderr := run(strings.Fields(args)...); code != exitOK || stderr != "" ||
			!strings.Contains(stdout, wantText) {
			t.Errorf("%s: exit code %d\n%s\n%s", args, code, stdout, stderr)
		}
	}
	for word, path := range commandSuggestions {
		c, _, _ := new(app).commands().Find(strings.Fields(path))
		if _, _, stderr := run(word); pathOf(c) != path || !strings.Contains(stderr, "did you mean "+path+"?\n") {
			t.Errorf("%s: want the suggestion %s, got %s", word, path, stderr)
		}
	}
	if _, _, stderr := run("lock", "list"); !strings.Contains(stderr, `"phononctl locks" lists the locks`) {
		t.Error(stderr)
	}
	// exit code 2 could be mistaken for that of the locked command
	for _, args := range []string{"--limit x lock job -- true", "lokc job -- true", "lock job --ttl x -- true"} {
		if code, _, stderr := run(strings.Fields(args)...); code != supervisor.ExitInternal {
			t.Errorf("%s: exit code %d\n%s", args, code, stderr)
		}
	}
	if _, stdout, _ := run("help", "members"); strings.Contains(stdout, "--ttl") {
		t.Errorf("help for members shows flags of other commands:\n%s", stdout)
	}
}

func TestRedisURLSelectsDatabase(t *testing.T) {
	for _, url := range []string{"redis://a/4", "redis://a?db=4", "redis://a/4?db=4", "rediss://a?skip_verify=true&db=4"} {
		if _, db, err := redisServer(url, 1, nil); db != "4" || err != nil {
			t.Errorf("%s: database %q, %v", url, db, err)
		}
	}
}

// The error for an invalid URL must not echo the URL.
func TestInvalidURLErrorHidesPassword(t *testing.T) {
	for _, url := range []string{
		"redis://:pass/word@host:6379", "redis://user:pass#word@host", "redis://:password@host:port",
		"redis://:password@host?word=1", "user:password@host:6379", "password",
	} {
		if code, _, stderr := run("import", "--from", url); code != exitUsage || strings.Contains(stderr, "pass/") ||
			strings.Contains(stderr, "word@") || strings.Contains(stderr, "pass#") {
			t.Errorf("%s: exit code %d\n%s", url, code, stderr)
		}
	}
}

func TestVersionCommandWorksWithoutServer(t *testing.T) {
	code, stdout, stderr := run("version", "-o", "json", "--addr", "127.0.0.1:1")
	if code != exitOK || stderr != "" || !strings.Contains(stdout, `"go": "go1.`) ||
		!strings.Contains(stdout, `"version": "`+release.Version("")+`"`) {
		t.Errorf("exit code %d\n%s\n%s", code, stdout, stderr)
	}
}

func TestPluralAddsSuffixUnlessOne(t *testing.T) {
	if one, two := plural(1, "region"), plural(2, "region"); one != "1 region" || two != "2 regions" {
		t.Errorf("plural gave %q and %q, want \"1 region\" and \"2 regions\"", one, two)
	}
}

func mustSucceed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// A wrapped progress bar could not be cleared, and would fill the screen.
func TestProgressBarFitsOnOneLine(t *testing.T) {
	for _, done := range []int64{1, 999_999, 1_999_999_999} {
		var w strings.Builder
		p := progress{w: &w, bar: true}
		p.draw(transfer.Progress{Phase: "comparing", Done: done, Total: 2_000_000_000}, 12_345)
		line, ok := strings.CutPrefix(w.String(), clearLine+noWrap)
		line, ok2 := strings.CutSuffix(line, wrap)
		if !ok || !ok2 || len(line) > columns {
			t.Errorf("progress line has %d columns: %q", len(line), w.String())
		}
	}
}
