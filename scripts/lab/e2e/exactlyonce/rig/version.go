//go:build unix

package exactlyonce

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"phonond/scripts/harness/proctest"
)

// The clients that workers use.
const (
	Go      = "go"
	Python  = "python"
	asyncio = "asyncio"
)

// Version is a source tree of phonond, and the binaries built from it.
type Version struct {
	source  string // root directory of the source tree
	workers string // the workers' source, always from this checkout
	dir     string // directory for the built binaries
}

// OpenVersion locates a source tree: name is "" for this checkout, the directory of another checkout, a
// release or a commit. It creates dir for its files.
func OpenVersion(ctx context.Context, name, dir string) (*Version, error) {
	out, err := exec.CommandContext(ctx, "go", "list", "-f", "{{.Module.Dir}}", proctest.Package("client")).Output()
	if err != nil {
		return nil, fmt.Errorf("find the module of the working directory: %w", err)
	}
	root := strings.TrimSpace(string(out))
	v := &Version{source: root, workers: filepath.Join(root, "scripts/lab/e2e/exactlyonce/worker"), dir: dir}
	if err := os.MkdirAll(dir, 0o700); err != nil || name == "" {
		return v, err
	}
	if _, err := os.Stat(filepath.Join(name, "go.mod")); err == nil {
		v.source, err = filepath.Abs(name)
		return v, err
	}
	v.source = filepath.Join(dir, "source")
	return v, proctest.Export(ctx, name, v.source)
}

// Source returns the root directory of the source tree.
func (v *Version) Source() string { return v.source }

// BuildServer builds phonond, and returns its path.
func (v *Version) BuildServer(ctx context.Context) (string, error) {
	program := filepath.Join(v.dir, "phonond")
	return program, proctest.BuildFrom(ctx, v.source, "./cmd/phonond", program)
}

// BuildWorkers prepares the workers that use this version's clients.
func (v *Version) BuildWorkers(ctx context.Context) error {
	return proctest.BuildFrom(ctx, v.source, filepath.Join(v.workers, "main.go"), filepath.Join(v.dir, "worker"))
}

// worker returns the command that starts a worker.
func (v *Version) worker(client string, args ...string) *exec.Cmd {
	if client == Go {
		return exec.Command(filepath.Join(v.dir, "worker"), args...)
	}
	if client == asyncio {
		args = append(args, "-asyncio")
	}
	cmd := exec.Command("/usr/bin/python3", append([]string{filepath.Join(v.workers, "worker.py")}, args...)...)
	// Hundreds of workers start, so cache the bytecode, outside the source tree.
	cmd.Env = append(os.Environ(), "PYTHONPATH="+filepath.Join(v.source, "client/python"),
		"PYTHONDONTWRITEBYTECODE=", "PYTHONPYCACHEPREFIX="+filepath.Join(v.dir, "pycache"))
	return cmd
}
