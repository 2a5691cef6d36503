//go:build unix

package rig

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
	Asyncio = "asyncio"
)

// Clients lists them.
var Clients = []string{Go, Python, Asyncio}

// Resource returns the cluster's name for a key that a client's worker caches in a collection.
func Resource(client, collection, key string) string {
	if client == Go {
		return collection + "." + key
	}
	return "phonon_Update." + collection + "." + key
}

// Version is a source tree of phonond, and the binaries built from it.
type Version struct {
	source   string // root directory of the source tree
	checkout string // root directory of this checkout
	dir      string // directory for the built binaries
}

// OpenVersion locates a source tree: name is "" for this checkout, the directory of another checkout, a
// release or a commit. It creates dir for its files.
func OpenVersion(ctx context.Context, name, dir string) (*Version, error) {
	out, err := exec.CommandContext(ctx, "go", "list", "-f", "{{.Module.Dir}}", proctest.Package("client")).Output()
	if err != nil {
		return nil, fmt.Errorf("find the module of the working directory: %w", err)
	}
	root := strings.TrimSpace(string(out))
	v := &Version{source: root, checkout: root, dir: dir}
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

const (
	lab       = "scripts/lab"            // the directory of the lab's module in a source tree
	workerDir = "e2e/exactlyonce/worker" // in the lab
)

// Program is the worker: a Go program, and a worker.py that takes the flag -client.
type Program struct {
	binary, script string
	pythonPath     string
	bytecode       string // the directory for Python's cache, which must not litter a source tree
}

// BuildWorker builds the version's own worker.
func (v *Version) BuildWorker(ctx context.Context) (*Program, error) {
	p := v.program("worker", filepath.Join(v.source, lab, workerDir))
	return p, proctest.BuildFrom(ctx, filepath.Join(v.source, lab), "./"+workerDir, p.binary, "-tags=libsqlite3")
}

// BuildPortableWorker builds one role of this checkout's worker with the version's clients. The role's file must need
// only main.go and the product's module.
func (v *Version) BuildPortableWorker(ctx context.Context, role string) (*Program, error) {
	dir := filepath.Join(v.checkout, lab, workerDir)
	p := v.program("worker-"+role, dir)
	return p, proctest.BuildFrom(ctx, v.source, filepath.Join(dir, role+".go"), p.binary, filepath.Join(dir, "main.go"))
}

// BuildOldWorker builds the worker of [proctest.OldestPeer] in dir, which it creates.
func BuildOldWorker(ctx context.Context, dir string) (*Program, error) {
	old, err := OpenVersion(ctx, proctest.OldestPeer, dir)
	if err != nil {
		return nil, err
	}
	return old.BuildWorker(ctx)
}

func (v *Version) program(name, dir string) *Program {
	return &Program{
		binary:     filepath.Join(v.dir, name),
		script:     filepath.Join(dir, "worker.py"),
		pythonPath: filepath.Join(v.source, "client/python"),
		bytecode:   filepath.Join(v.dir, "pycache"),
	}
}

// Command returns the command that starts the worker of a client.
func (p *Program) Command(client string, args ...string) *exec.Cmd {
	if client == Go {
		return exec.Command(p.binary, args...)
	}
	cmd := exec.Command("/usr/bin/python3", append([]string{p.script, "-client", client}, args...)...)
	// Hundreds of workers start, so let Python cache the bytecode.
	cmd.Env = append(os.Environ(), "PYTHONPATH="+p.pythonPath, "PYTHONDONTWRITEBYTECODE=",
		"PYTHONPYCACHEPREFIX="+p.bytecode)
	return cmd
}
