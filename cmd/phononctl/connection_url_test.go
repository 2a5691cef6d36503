package main

import (
	"crypto/tls"
	"io"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"phonond/client"
	"phonond/client/clienttest"
	"phonond/cmd/internal/cmdline"
	"phonond/cmd/internal/provision"
	"phonond/scripts/harness/urlcases"
)

// connectionOf returns what a command line would connect with.
func connectionOf(t *testing.T, args ...string) (urlcases.Result, error) {
	a := &app{stdout: io.Discard, stderr: io.Discard}
	c, flags, _ := a.commands().Find(args)
	mustSucceed(t, c.ParseFlags(flags))
	if err := a.connect(c); err != nil {
		return urlcases.Result{}, err
	}
	defer a.client.Close()
	cfg, err := a.config() // the second call, as in commands that open further connections
	db := a.client.Redis().Options().DB
	return urlcases.Result{Addrs: cfg.Addrs, User: cfg.Username, Password: cfg.Password, DB: db, TLS: cfg.TLS}, err
}

func TestURLsOfTheSharedTable(t *testing.T) {
	// The settings of a node must not affect any case.
	t.Setenv("PHONONCTL_CONFIG", "")
	defer func(old string) { nodeDefaults = old }(nodeDefaults)
	nodeDefaults = t.TempDir() + "/phononctl.conf"
	mustSucceed(t, os.WriteFile(nodeDefaults, []byte("user=node\npassword-file=password\ncacert=ca.crt\n"), 0o600))

	for _, source := range []string{"flag", "variable"} {
		t.Run(source, func(t *testing.T) {
			urlcases.Run(t, "../../client/testdata/urls.json", func(url string, s urlcases.Settings) (urlcases.Result, error) {
				args := []string{
					"lock", "--user", s.User, "--password", s.Password, "--cacert", s.CA, "--cert", s.Cert, "--key", s.Key,
				}
				if s.TLS {
					args = append(args, "--tls")
				}
				if s.DB != 0 {
					args = append(args, "--db", strconv.Itoa(s.DB))
				}
				if source == "flag" {
					args = append(args, "--addr", url)
				} else {
					t.Setenv("PHONONCTL_ADDR", url)
				}
				return connectionOf(t, args...)
			})
		})
	}
}

func TestURLDatabaseAppliesOnlyToCommandsOnLocksAndRecords(t *testing.T) {
	node := clienttest.Start(t, map[string]any{})
	t.Setenv("PHONONCTL_ADDR", "redis://"+node.Addr+"/3")
	t.Chdir(t.TempDir())
	for command, want := range map[string]int{
		"lock": 3, "lock force": 3, "locks": 3, "records drop": 3, "backup": 0, "restore": 0, "import": 0, "status": 0,
	} {
		if got, err := connectionOf(t, strings.Fields(command)...); err != nil || got.DB != want {
			t.Errorf("%s uses database %d, %v; want %d", command, got.DB, err, want)
		}
	}
	const reachesNode = "unknown command"
	for args, want := range map[string]string{
		"locks --db 0":                 "disagree",
		"backup file":                  "covers all databases",
		"restore file":                 "covers all databases",
		"restore --replace file":       "names database 3",
		"import --from REDIS":          "names database 3",
		"import --from REDIS --db 3:0": "names database 3",
		"import --from REDIS --db 0:3": reachesNode,
		"export --to REDIS --db 0:3":   "names database 3",
		"export --to REDIS --db 3:0":   reachesNode,
	} {
		_, _, stderr := run(strings.Fields(strings.Replace(args, "REDIS", "redis://"+node.Addr, 1))...)
		if !strings.Contains(stderr, want) {
			t.Errorf("%s: want %q in %s", args, want, stderr)
		}
	}
}

func TestURLPasswordIsNeverPrinted(t *testing.T) {
	url := "redis://ann:s3cret=@" + clienttest.Start(t, cluster, clienttest.Password("other")).Addr
	t.Setenv("PHONONCTL_ADDR", url)
	for _, args := range []string{
		"help flags", "members", "URL members", "help URL", "-uURL members", "---addr=URL members", "--url=URL members",
		"-h URL", "-h URL -p 1 members", "-p URL members", "--config URL members", "--timeout URL members",
		"-o URL members", "--password-file URL members", "--addr a,URL members", "lock force key URL",
	} {
		_, stdout, stderr := run(strings.Fields(strings.Replace(args, "URL", url, 1))...)
		if out := stdout + stderr; out == "" || strings.Contains(out, "s3cret") {
			t.Errorf("%s prints %q", args, out)
		}
	}
}

func TestURLAndDirectoryConnectWithTheFilesOfInit(t *testing.T) {
	t.Chdir(t.TempDir())
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	mustSucceed(t, err)
	addr := ln.Addr().String()
	var out strings.Builder
	args := []string{"--dir", "made", "--set", "resp.tls.client_ca=/etc/phonond/clients-ca.crt", "east=" + addr}
	if cmdline.Execute(t.Context(), provision.InitCommand(nil), args, &out, &out) != 0 {
		t.Fatal(out.String())
	}
	const dir = "made/clients/client"
	nodes, err := filepath.Glob("made/nodes/*")
	mustSucceed(t, err)
	files := urlcases.Settings{CA: dir + "/clients-ca.crt", Cert: nodes[0] + "/resp.crt", Key: nodes[0] + "/resp.key"}
	server := files.TLSConfig(t)
	server.ClientCAs, server.ClientAuth = server.RootCAs, tls.RequireAndVerifyClientCert
	password, err := os.ReadFile(nodes[0] + "/password")
	mustSucceed(t, err)
	clienttest.Serve(t, tls.NewListener(ln, server), cluster, clienttest.Password(strings.TrimSpace(string(password))))

	url := "rediss://" + addr + "?ssl_ca_certs=DIR/clients-ca.crt&ssl_certfile=DIR/client.crt"
	for args, want := range map[string]string{
		"DIR":                                "use1-a",
		"DIR --config ./DIR":                 "use1-a",
		"DIR --config made":                  "different directories",
		"DIR --password other":               "WRONGPASS",
		"rediss://" + addr:                   "certificate",
		"rediss://" + addr + " --config DIR": "use1-a",
		"redis://" + addr + " --config DIR":  "use rediss://",

		url + " --key DIR/client.key --cacert ./DIR/clients-ca.crt --password-file DIR/password": "use1-a",
	} {
		_, stdout, stderr := run(strings.Fields("members --addr " + strings.ReplaceAll(args, "DIR", dir))...)
		if !strings.Contains(stdout+stderr, want) {
			t.Errorf("--addr %s: want %q in %s%s", args, want, stdout, stderr)
		}
	}
	c, err := client.New(client.Config{URL: dir, Region: "east"})
	mustSucceed(t, err)
	defer c.Close()
	_, err = c.Do(t.Context(), "PHONON.MEMBERS")
	mustSucceed(t, err)
}
