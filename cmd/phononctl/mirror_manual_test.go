//go:build unix

package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"phonond/client"
	"phonond/scripts/harness/proctest"
)

// payloads lists one cached value for each key naming scheme that clients use.
var payloads = []struct {
	db           int
	prefix, name string // key prefix of a Go cache ("" for its default), and the resource's name
	key          string
}{
	{db: 0, name: "alice", key: "phonon_alice"},
	{db: 0, name: "0f8fad5b-d9cb-469f-a165-70867728950e", key: "phonon_0f8fad5b-d9cb-469f-a165-70867728950e"},
	{db: 0, prefix: "views_", name: "alice", key: "views_alice"},
	{db: 0, prefix: "views.", name: "alice", key: "views.alice"},
	// The key names and database used by phonon and the Python package.
	{db: 1, prefix: "phonon_Update.receipt.", name: "1", key: "phonon_Update.receipt.1"},
	{db: 1, prefix: "User.", name: "1", key: "User.1"},
}

func TestDocumentedMirrorSettingsCoverAllClientKeyFormats(t *testing.T) {
	manual, err := os.ReadFile("../../docs/operate/mirror.md")
	mustSucceed(t, err)
	find := func(expr string) string {
		found := regexp.MustCompile(expr).FindSubmatch(manual)
		if found == nil {
			t.Fatalf("the manual has nothing like %q", expr)
		}
		return string(found[1])
	}
	target, password := proctest.RunRedis(t), filepath.Join(t.TempDir(), "password")
	mustSucceed(t, os.WriteFile(password, []byte("PASSWORD"), 0o600))
	_, err = proctest.Call(target, strings.Fields(find(`(?m)^(ACL SETUSER .*)$`))...)
	mustSucceed(t, err)
	settings := strings.NewReplacer(
		find(`addresses: \[(.*)\]`), `"`+target+`"`,
		find(`password_file: (\S+)`), password,
		find(`(tls: .*)`), "", // this Redis has no certificate
	).Replace(find("(?s)```yaml\n(.*?)```"))

	node := startWithPayloads(t, settings)
	for _, p := range payloads {
		waitForCopy(t, target, p.db, p.key)
	}
	if code, stdout, stderr := run("--addr", node, "mirror", "verify"); code != exitOK || stderr != "" {
		t.Errorf("exit code %d\n%s\n%s", code, stdout, stderr)
	}
}

func TestMirrorVerifyFindsCachedKeysExcludedBySettings(t *testing.T) {
	target := proctest.RunRedis(t)
	node := startWithPayloads(t, fmt.Sprintf("mirror: {us-east-1: {addresses: [%q], databases: {1: 0}, include: ['*.*']}}\n", target))
	waitForCopy(t, target, 0, "User.1")
	code, stdout, stderr := run("--addr", node, "mirror", "verify")
	if code != exitOK {
		t.Errorf("exit code %d\n%s", code, stdout)
	}
	for _, want := range []string{
		"do not cover: 4.",
		`database 0, "views_alice": add database 0 to databases, and a pattern such as "views_*" to include` + "\n",
		`database 0, "views.alice": add database 0 to databases` + "\n",
	} {
		if !strings.Contains(stderr, want) {
			t.Errorf("the warning lacks %q:\n%s", want, stderr)
		}
	}
}

// startWithPayloads starts a node, caches the value 7 under each key in payloads through a client.Cache, and
// returns the node's address.
func startWithPayloads(t *testing.T, settings string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), proctest.Timeout)
	defer cancel()
	addr := startCluster(t, proctest.Options{
		Regions: []proctest.Region{{Name: "us-east-1", Nodes: 1}},
		Config:  settings,
	}).Nodes()[0].RESP
	for _, p := range payloads {
		c, err := client.New(client.Config{Addrs: []string{addr}, DB: p.db, Timeout: proctest.Timeout})
		mustSucceed(t, err)
		t.Cleanup(func() { c.Close() })
		process, err := c.OpenProcess(ctx, client.ProcessOptions{TTL: time.Hour})
		mustSucceed(t, err)
		t.Cleanup(func() { process.Close(context.Background()) })
		// hold a second reference, as another worker would, so that the value stays cached
		_, err = process.Reference(ctx, p.key)
		mustSucceed(t, err)
		cache, err := client.NewCache(process, client.Update[int]{
			Merge:   func(before, from int) int { return before + from },
			Execute: func(context.Context, string, client.Completion, int) error { return nil },
		}, client.CacheOptions{Prefix: p.prefix})
		mustSucceed(t, err)
		mustSucceed(t, cache.Set(ctx, p.name, 7))
		mustSucceed(t, cache.Close(ctx))
	}
	return addr
}

// waitForCopy waits until a key has been copied to the mirror Redis.
func waitForCopy(t *testing.T, target string, db int, key string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), proctest.Timeout)
	defer cancel()
	conn, err := proctest.Dial(target)
	mustSucceed(t, err)
	defer conn.Close()
	_, err = conn.Must("SELECT", fmt.Sprint(db))
	mustSucceed(t, err)
	mustSucceed(t, proctest.Until(ctx, func() error {
		v, err := conn.Must("GET", key)
		if err == nil && v.Str != "7" {
			err = fmt.Errorf("in database %d of the mirror, %s is %q, want 7", db, key, v.Str)
		}
		return err
	}))
}
