package main

import (
	"bytes"
	"crypto/tls"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// The files that "phonond cert" generates must pass "config check".
func TestCertCreatesAndRenewsValidFiles(t *testing.T) {
	dir := t.TempDir()
	cert := func(args ...string) (code int, errors string) {
		var out strings.Builder
		code = run(t.Context(), append([]string{"cert", "--dir", dir, "--cluster", "prod"}, args...), nil, io.Discard, &out)
		return code, out.String()
	}
	if code, text := cert("east/a=a.example.com", "west/b"); code != 0 {
		t.Fatal(text)
	}
	check := func(node, region string) (int, string) {
		in := func(name string) string { return filepath.Join(dir, "nodes", node, name) }
		var out bytes.Buffer
		code := run(t.Context(), []string{
			"config", "check", "--node=" + node, "--region=" + region, "--data-dir=" + t.TempDir(),
			"--regions=east=127.0.0.1:1;west=127.0.0.1:2",
			"--cluster-name=prod",
			"--cluster-listen=" + map[string]string{"a": "127.0.0.1:1", "b": "127.0.0.1:2"}[node],
			"--cluster-tls-cert=" + in("node.crt"), "--cluster-tls-key=" + in("node.key"),
			"--cluster-tls-ca=" + in("cluster-ca.crt"),
			"--resp-tls-cert=" + in("resp.crt"), "--resp-tls-key=" + in("resp.key"),
			"--resp-tls-client-ca=" + in("clients-ca.crt"), "--resp-password-file=" + in("password"),
			"--gossip-keys-file=" + in("gossip.keys"),
		}, nil, &out, &out)
		return code, out.String()
	}
	for node, region := range map[string]string{"a": "east", "b": "west"} {
		if code, text := check(node, region); code != 0 {
			t.Errorf("node %s: %s", node, text)
		}
	}

	// A rerun renews the named certificates and keeps everything else.
	read := func(name string) string {
		b, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		return string(b)
	}
	files := []string{
		"cluster-ca.crt", "clients-ca.key", "gossip.keys", "password", "nodes/b/node.crt", "nodes/a/node.crt",
	}
	before := make([]string, len(files))
	for i, name := range files {
		before[i] = read(name)
	}
	if code, text := cert("--days=20", "east/a"); code != 0 {
		t.Fatal(text)
	}
	for i, name := range files {
		if same := read(name) == before[i]; same != (i < len(files)-1) {
			t.Errorf("%s: unchanged = %v, want the opposite", name, same)
		}
	}

	for _, tt := range []struct {
		args []string
		says string
	}{
		{nil, "no nodes given"},
		{[]string{"a"}, "is not REGION/NODE"},
		{[]string{"east/a", "west/a"}, "named twice"},
		{[]string{"--days=0", "east/a"}, "--days must be"},
		{[]string{"--clients=a/b", "east/a"}, "is not a name"},
	} {
		if code, text := cert(tt.args...); code != 2 || !strings.Contains(text, tt.says) {
			t.Errorf("%v: %d %s, want %q", tt.args, code, text, tt.says)
		}
	}
	if err := os.Remove(filepath.Join(dir, "cluster-ca.key")); err != nil {
		t.Fatal(err)
	}
	if code, text := cert("east/a"); code != 1 || !strings.Contains(text, "cluster-ca.key is missing") {
		t.Errorf("without the CA key: exit code %d, output %s", code, text)
	}
}

// A cluster name that cannot appear in a certificate is rejected before any file is written.
func TestCertValidatesClusterName(t *testing.T) {
	for cluster, ok := range map[string]bool{
		"prod": true, "prod.eu": true, "-_-": true, strings.Repeat("x", 63): true,
		"prod.": false, ".prod": false, "prod..eu": false, strings.Repeat("x", 64): false,
	} {
		dir := filepath.Join(t.TempDir(), "certs")
		var out strings.Builder
		code := run(t.Context(), []string{
			"cert", "--dir", dir, "--cluster", cluster, "east/a=a.example.com.",
		}, nil, io.Discard, &out)
		if !ok {
			if _, err := os.Stat(dir); code != 2 || !strings.Contains(out.String(), "dot") || err == nil {
				t.Errorf("--cluster %s: exit code %d, %s, %v", cluster, code, out.String(), err)
			}
			continue
		}
		if code != 0 {
			t.Errorf("--cluster %s: %s", cluster, out.String())
			continue
		}
		for _, file := range []string{"node", "resp"} {
			pair, err := tls.LoadX509KeyPair(filepath.Join(dir, "nodes", "a", file+".crt"),
				filepath.Join(dir, "nodes", "a", file+".key"))
			if err != nil {
				t.Errorf("--cluster %s: %v", cluster, err)
			} else if err := pair.Leaf.VerifyHostname("a.example.com."); file == "resp" && err != nil {
				t.Error(err)
			}
		}
	}
}

// A rerun with a subset of the arguments renews certificates; one that contradicts the first run is rejected.
func TestCertRejectsRerunThatConflictsWithExistingFiles(t *testing.T) {
	dir := t.TempDir()
	cert := func(args string) (int, string) {
		var out strings.Builder
		code := run(t.Context(), append([]string{"cert", "--dir", dir}, strings.Fields(args)...), nil, &out, &out)
		return code, out.String()
	}
	// describe returns the identity and the DNS names in the certificates of a node.
	describe := func(node string) string {
		var parts []string
		for _, file := range []string{"node", "resp"} {
			path := filepath.Join(dir, "nodes", node, file)
			pair, err := tls.LoadX509KeyPair(path+".crt", path+".key")
			if err != nil {
				return "none"
			}
			for _, uri := range pair.Leaf.URIs {
				parts = append(parts, uri.String())
			}
			parts = append(parts, pair.Leaf.DNSNames...)
		}
		return strings.Join(parts, " ")
	}
	const good = "phonond://prod/east/a a.example.com localhost"
	for _, tt := range []struct {
		args, remove string // remove names a file to hide during the run
		code         int
		says         string
		node, want   string
	}{
		{args: "--cluster prod east/a=a.example.com", code: 0, node: "a", want: good},
		{args: "east/a=a.example.com", code: 0, node: "a", want: good},
		{args: "--cluster prod east/a", code: 0, node: "a", want: good},
		{args: "west/b", code: 0, node: "b", want: "phonond://prod/west/b b localhost"},
		{args: "--cluster test east/a", code: 1, says: "cluster prod", node: "a", want: good},
		{args: "--cluster test east/c", code: 1, says: "cluster prod", node: "c", want: "none"},
		{args: "east/c west/a", code: 1, says: "phonond://prod/east/a", node: "c", want: "none"},
		{args: "east/a", remove: "password", code: 1, says: "password is missing", node: "a", want: good},
		{args: "east/a", remove: "cluster-ca.crt", code: 1, says: "cluster-ca.crt is missing", node: "a", want: good},
		{
			args: "east/a=new.example.com",
			code: 0,
			says: "keeps the hosts a.example.com",
			node: "a",
			want: "phonond://prod/east/a new.example.com a.example.com localhost",
		},
		{
			args: "--force west/a=new.example.com",
			code: 0,
			node: "a",
			want: "phonond://prod/west/a new.example.com localhost",
		},
	} {
		move := func(from, to string) {
			if tt.remove == "" {
				return
			}
			if err := os.Rename(filepath.Join(dir, from), filepath.Join(dir, to)); err != nil {
				t.Fatal(err)
			}
		}
		move(tt.remove, "away")
		if code, text := cert(tt.args); code != tt.code || !strings.Contains(text, tt.says) || describe(tt.node) != tt.want {
			t.Errorf("%s: exit code %d, %s, node %s has %q; want %d, %q, %q",
				tt.args, code, text, tt.node, describe(tt.node), tt.code, tt.says, tt.want)
		}
		move("away", tt.remove)
	}
}
