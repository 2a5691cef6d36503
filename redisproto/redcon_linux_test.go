package redisproto

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// brokenRedcon is set when the tests run against a patched redcon that fails to read "unreadable" and to write
// "unwritable".
const brokenRedcon = "PHONOND_BROKEN_REDCON"

// TestAllConnectionTypesServeCommands covers goroutine, event loop, TLS and RESP3 connections.
func TestAllConnectionTypesServeCommands(t *testing.T) {
	srv, addr := start(t, DefaultConfig(), newMemBackend())
	server, client := certificate(t)
	_, secure := startTLS(t, DefaultConfig(), server)
	ways := []struct {
		name    string
		connect func(t *testing.T) peer
	}{
		{"goroutine", func(t *testing.T) peer { return dial(t, addr) }},
		{"loop", func(t *testing.T) peer { return looped(t, srv, addr) }},
		{"TLS", func(t *testing.T) peer { return dialTLS(t, secure, client) }},
		{"RESP3", func(t *testing.T) peer {
			p := dial(t, addr)
			p.send(cmd("HELLO", "3") + cmd("ECHO", "hello"))
			for line := ""; line != "hello\r\n"; {
				var err error
				if line, err = p.ReadString('\n'); err != nil {
					t.Fatal(err)
				}
			}
			return p
		}},
	}
	replies := map[string]string{
		"unreadable": "+OK\r\n$10\r\nunreadable\r\n$3\r\nend\r\n",
		"unwritable": "+OK\r\n$10\r\nunwritable\r\n$3\r\nend\r\n",
	}
	if os.Getenv(brokenRedcon) != "" {
		replies = map[string]string{
			"unreadable": "-ERR Protocol error: invalid command\r\n",
			"unwritable": "+OK\r\n$3\r\nend\r\n",
		}
	}
	for _, way := range ways {
		for word, reply := range replies {
			t.Run(way.name+"/"+word, func(t *testing.T) {
				way.connect(t).exchange(cmd("SET", "k", word)+cmd("GET", "k")+cmd("ECHO", "end"), reply)
				way.connect(t).exchange("SET k '"+word+"'\r\nGET k\r\nECHO end\r\n", reply)
			})
		}
	}
}

// copyRedcon copies redcon to $DIR and writes a go.mod that substitutes the copy.
const copyRedcon = `
cp "$(go list -m -f '{{.Dir}}' github.com/tidwall/redcon)"/*.* "$DIR"
chmod u+w "$DIR"/*
mkdir "$DIR/module"
cp ../go.mod ../go.sum "$DIR/module"
go mod edit -replace github.com/tidwall/redcon="$DIR" "$DIR/module/go.mod"`

// TestAllConnectionTypesUseRedcon reruns TestAllConnectionTypesServeCommands with a deliberately broken redcon.
// A client that still gets normal replies has bypassed redcon.
//
//test:long
func TestAllConnectionTypesUseRedcon(t *testing.T) {
	if testing.Short() {
		t.Skip("takes several seconds")
	}
	dir := t.TempDir()
	run(t, dir, "sh", "-ec", copyRedcon)
	path := filepath.Join(dir, "resp.go")
	source, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	broken := string(source)
	for after, added := range map[string]string{
		"\targs = argsbuf[:0]\n": `if strings.Contains(string(packet), "unreadable") ` +
			`{ return false, nil, Redis, packet, errInvalidMessage }`,
		"func AppendBulkString(b []byte, bulk string) []byte {\n": `if bulk == "unwritable" { return b }`,
	} {
		if strings.Count(broken, after) != 1 {
			t.Fatalf("cannot patch redcon: %q does not occur exactly once", after)
		}
		broken = strings.Replace(broken, after, after+added+"\n", 1)
	}
	if err := os.WriteFile(path, []byte(broken), 0o600); err != nil {
		t.Fatal(err)
	}
	const test = "TestAllConnectionTypesServeCommands"
	out := run(t, dir, "go", "test", "-v", "-vet=off", "-count=1", "-modfile", filepath.Join(dir, "module", "go.mod"), "-run", "^"+test+"$", ".")
	if !strings.Contains(out, "--- PASS: "+test) {
		t.Fatalf("%s did not run:\n%s", test, out)
	}
}

func run(t *testing.T, dir, name string, args ...string) string {
	t.Helper()
	command := exec.Command(name, args...)
	command.Env = append(os.Environ(), brokenRedcon+"=1", "DIR="+dir, "GOWORK=off") // go rejects -modfile in workspace mode
	out, err := command.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", command, err, out)
	}
	return string(out)
}
