//go:build unix

package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"phonond/scripts/harness/proctest"
)

// initWith runs init with one file in the directory extra.
func initWith(t *testing.T, name, text string, args ...string) (dir string, code int, output string) {
	dir = t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "extra"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "extra", name), []byte(text), 0o700); err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	code = run(t.Context(), append([]string{"init", "--dir", dir, "east=a.example.com"}, args...), nil, &out, &out)
	return dir, code, out.String()
}

func TestInitRejectsInvalidUsersAndUnverifiableUploads(t *testing.T) {
	_, code, out := initWith(t, "users.acl", "user app on +nosuchcommand\n", "--set", "resp.users_file=/etc/phonond/users.acl")
	if code == 0 || !strings.Contains(out, "would not start") {
		t.Errorf("with invalid users: exit code %d, %s", code, out)
	}
	if _, code, out := initWith(t, "unused", "", "--set", `backup.upload=cp "$1" /mnt & wait`); code == 0 ||
		!strings.Contains(out, "background") {
		t.Errorf("with an upload in the background: exit code %d, %s", code, out)
	}
}

func TestInitKeepsScriptsExecutable(t *testing.T) {
	dir, _, out := initWith(t, "upload.sh", "#!/bin/sh\n")
	if err := exec.Command(filepath.Join(dir, "nodes/a/upload.sh")).Run(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

func TestFailedWriteOfCertLeavesItsFilesWhole(t *testing.T) {
	dir := t.TempDir()
	program, err := proctest.Build(t.Context(), dir)
	if err != nil {
		t.Fatal(err)
	}
	cert := func(limit string) error {
		return exec.Command("sh", "-c", `trap "" XFSZ; ulimit -f `+limit+`; exec "$0" cert --dir "$1" east/a`, program,
			filepath.Join(dir, "certs")).Run()
	}
	if first, full, again := cert("unlimited"), cert("0"), cert("unlimited"); first != nil || full == nil || again != nil {
		t.Errorf("cert: %v; without space: %v; with space again: %v", first, full, again)
	}
}
