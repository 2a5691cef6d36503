package provision

import (
	"path/filepath"
	"strings"
	"testing"

	"phonond/scripts/harness/testtune"
)

func TestInitGivesNodeItsOwnClientAddress(t *testing.T) {
	dir := testtune.MemoryDir(t)
	mustInit(t, dir, fourNodes+" --client-address a=NAT.example.com:7001 --client-address b=nat.example.com:7002 "+
		"--sentinel-address b=s.example.com:27002"+
		" --client-address c=2001:db8::1 --client-address 10-0-0-4=203.0.113.4:6379")
	_, out := runInit(dir, "")
	files := tree(t, dir)
	for id, want := range map[string][3]string{
		"a":        {"a.example.com:7379", "nat.example.com:7001", "nat.example.com:26379"},
		"b":        {"b.example.com:7379", "nat.example.com:7002", "s.example.com:27002"},
		"c":        {"c.example.com:7379", "[2001:db8::1]:6379", "[2001:db8::1]:26379"},
		"10-0-0-4": {"10.0.0.4:7379", "203.0.113.4:6379", "203.0.113.4:26379"},
	} {
		c := load(t, dir, id)
		if got := [3]string{c.ClusterAddr(), c.RESPAddr(), c.SentinelAddr()}; got != want {
			t.Errorf("node %s announces %q, want %q", id, got, want)
		}
		cert, err := readCertificate(filepath.Join(dir, "nodes", id, "resp.crt"))
		if err != nil {
			t.Fatal(err)
		}
		for _, addr := range want {
			if err := cert.VerifyHostname(addr[:strings.LastIndex(addr, ":")]); err != nil {
				t.Error(err)
			}
		}
		if !strings.Contains(files["clients/client/"+hostsFile], want[1]) ||
			!strings.Contains(files["clients/client/"+ctlFile], want[1]) || !strings.Contains(out, want[2]) {
			t.Errorf("clients are not told the addresses of node %s: %s", id, out)
		}
	}
	if got := files["nodes/a/"+ctlFile]; !strings.HasPrefix(got, "addr=127.0.0.1:6379,b.example.com:6379,") {
		t.Errorf("a node's %s has %q, want the internal addresses", ctlFile, got)
	}
	mustInit(t, dir, "--client-address a=")
	if got := load(t, dir, "a").RESPAddr(); got != "a.example.com:6379" {
		t.Errorf("after the removal, node a announces %s", got)
	}
}

func TestInitRefusesOneAddressForSeveralNodes(t *testing.T) {
	for args, want := range map[string]string{
		"--set sentinel.advertise=nat":                      "--sentinel-address",
		"--set resp.advertise=nat":                          "--client-address",
		"--set http.listen=10.0.0.9:8379":                   "listen on 0.0.0.0",
		"--set sentinel.listen=a.example.com:26379":         "listen on 0.0.0.0",
		"--client-address nat":                              "NODE=HOST",
		"--client-address z=nat":                            "no node z",
		"--client-address a=nat:0":                          "the port must be",
		"--client-address a=b.example.com":                  "both announce b.example.com:6379",
		"--client-address a=nat:1 --client-address b=nat:2": "both announce nat:26379",
	} {
		if code, out := runInit(testtune.MemoryDir(t), fourNodes+" "+args); code != 2 || !strings.Contains(out, want) {
			t.Errorf("init %s: exit code %d, %s; want %q", args, code, out, want)
		}
	}
}

func TestInitWarnsAboutSharedAddressOfOlderRelease(t *testing.T) {
	dir := testtune.MemoryDir(t)
	const sentinel = `"sentinel.advertise": "nat", "sentinel.listen": "0.0.0.0:26379"`
	plan := strings.Replace(tree(t, "testdata")["cluster-v1.json"], `"max_memory": "4gb"`, sentinel, 1)
	write(t, filepath.Join(dir, planFile), plan)
	if code, out := runInit(dir, ""); code != 0 || !strings.Contains(out, "warning: sentinel.advertise") {
		t.Errorf("exit code %d, %s", code, out)
	}
}

func TestInitOpensTheTrustedPortOnlyWithItsNetworks(t *testing.T) {
	dir := testtune.MemoryDir(t)
	const port = fourNodes + " --set resp.trusted_listen=0.0.0.0:6390"
	for _, networks := range []string{"", "10.1/16", "0.0.0.0/0"} {
		code, out := runInit(dir, port+" --set resp.trusted_networks="+networks)
		if code == 0 || !strings.Contains(out, "resp.trusted_networks: ") {
			t.Errorf("the networks %q give %d, %q", networks, code, out)
		}
	}
	code, out := runInit(dir, port+" --set resp.trusted_networks=10.1.0.0/16,fd00::/8")
	if code != 0 || !strings.Contains(out, "The trusted port 0.0.0.0:6390 serves") {
		t.Fatalf("init gives %d, %q", code, out)
	}
	if r := load(t, dir, "a").RESP; len(r.TrustedNetworks.Prefixes()) != 2 || r.PasswordFile == "" || r.TLS.Cert == "" {
		t.Errorf("want two networks, a password and TLS, got %+v", r)
	}
}
