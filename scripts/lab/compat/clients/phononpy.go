package clients

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// phononPython is the directory of phonond's package for Python.
func (r *report) phononPython() string { return filepath.Join(r.programs, "../../../../client/python") }

// usePhononPython runs the tests of the package, and checks its types and style.
func usePhononPython(ctx context.Context, r *report) error {
	return r.execute(ctx, "/usr/bin/python3", filepath.Join(r.phononPython(), "tests/run.py"))
}

// phononProgram is one of the programs of the package's tests.
func phononProgram(dir, name string, args ...string) *exec.Cmd {
	cmd := exec.Command("/usr/bin/python3", append([]string{filepath.Join(dir, "tests/programs", name)}, args...)...)
	cmd.Env = append(os.Environ(), "PYTHONPATH="+dir)
	return cmd
}

// phononLocker is a program that uses the package with its default settings.
type phononLocker struct {
	plainPython
	healthy, key string
}

func newPhononLocker(_ context.Context, h *hungNode, addrs []string, key string) (locker, error) {
	s, err := begin(phononProgram(h.phononPython, "locker.py", key, strings.Join(addrs, ",")))
	return phononLocker{plainPython{s}, h.healthy, key}, err
}

func (p phononLocker) waits() bool { return inLine(p.healthy, p.key) }
