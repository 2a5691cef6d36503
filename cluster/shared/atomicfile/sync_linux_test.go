package atomicfile

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"phonond/scripts/harness/testtool"
)

func TestNewDirectoriesAndFilesAreSyncedWithTheirParents(t *testing.T) {
	if dir := os.Getenv("TRACED_DIR"); dir != "" {
		if err := errors.Join(MkdirAll(dir+"/a/b/", 0o700), Replace(dir+"/a/b/f", nil)); err != nil {
			t.Fatal(err)
		}
		return
	}
	testtool.Need(t, "strace")
	dir := filepath.Join(t.TempDir(), "top")
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("strace", "-f", "-qq", "-y", "-e", "trace=fsync,/^rename", os.Args[0], "-test.run", t.Name())
	cmd.Env = append(os.Environ(), "TRACED_DIR="+dir)
	out, err := cmd.CombinedOutput()
	var calls []string
	for _, m := range regexp.MustCompile(`fsync\(.*/(top[^>]*)>|(rename)\w*\(`).FindAllStringSubmatch(string(out), -1) {
		calls = append(calls, m[1]+m[2])
	}
	if got, want := strings.Join(calls, " "), "top/a top top/a/b/f.tmp rename top/a/b"; err != nil || got != want {
		t.Errorf("synced %q, %v; want %q\n%s", got, err, want, out)
	}
}
