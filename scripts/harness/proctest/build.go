package proctest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
)

// releases lists the releases, the oldest first. It has their commits, because a checkout need not have tags.
var releases = []struct{ number, commit string }{
	{"0.1.0", "64484a1"}, {"0.2.0", "1ff3b98"}, {"0.2.1", "b77a793"}, {"0.3.0", "8da3d6e7"}, {"0.4.0", "ddc11231"},
	{"0.5.0", "45607898"}, {"0.6.0", "d31f8470"}, {"0.7.0", "8ca605e1"},
}

// Releases returns the numbers of the releases, the oldest first.
func Releases() (numbers []string) {
	for _, r := range releases {
		numbers = append(numbers, r.number)
	}
	return numbers
}

// OldestPeer is the oldest release that works beside the current version, as a node or as a client.
const OldestPeer = "0.7.0"

// Peers returns the releases from [OldestPeer] on, the oldest first.
func Peers() []string {
	all := Releases()
	return all[slices.Index(all, OldestPeer):]
}

// Export writes the files of a release, such as 0.7.0, or of any commit to dir, which it creates.
func Export(ctx context.Context, version, dir string) error {
	commit := version
	if i := slices.Index(Releases(), strings.TrimPrefix(version, "v")); i >= 0 {
		commit = releases[i].commit
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	// git archive exports only the current directory.
	root, err := exec.CommandContext(ctx, "git", "rev-parse", "--show-toplevel").Output()
	if err != nil {
		return errors.New("cannot export " + version + ": the working directory is not a git checkout")
	}
	archive := filepath.Join(dir, "source.tar")
	if err := runIn(ctx, strings.TrimSpace(string(root)), "git", "archive", "--format=tar", "-o", archive, commit); err != nil {
		return err
	}
	return runIn(ctx, dir, "tar", "-xf", archive)
}

// BuildFrom builds target, a package or Go file, in the module at source. program is the absolute path of the
// output, and the flags are build flags.
func BuildFrom(ctx context.Context, source, target, program string, flags ...string) error {
	args := slices.Concat([]string{"go", "build", "-buildvcs=false", "-o", program}, flags, []string{target})
	return runIn(ctx, source, args...)
}

// Package returns the import path of the package in a directory of the repository. It works even if the module
// was renamed for publishing.
func Package(dir string) string {
	return strings.TrimSuffix(reflect.TypeFor[Region]().PkgPath(), "scripts/harness/proctest") + dir
}

// Build builds phonond into dir, and returns the path of the binary. The flags are build flags, such as -race.
func Build(ctx context.Context, dir string, flags ...string) (string, error) {
	return build(ctx, "phonond", dir, flags...)
}

// BuildPhononctl is like [Build], for phononctl.
func BuildPhononctl(ctx context.Context, dir string) (string, error) {
	return build(ctx, "phononctl", dir)
}

// build copies the binary from the build cache. Unlike "go build", "go run" keeps it there, so all tests share one link.
func build(ctx context.Context, name, dir string, flags ...string) (string, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return "", err
	}
	binary := filepath.Join(dir, name)
	args := slices.Concat([]string{"run", "-exec", "cp -f"}, flags, []string{Package("cmd/" + name), binary})
	return binary, Run(exec.CommandContext(ctx, "go", args...))
}

func runIn(ctx context.Context, dir string, args ...string) error {
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "GOWORK=off") // dir may be outside the workspace
	return Run(cmd)
}

// Run runs cmd to completion. An error includes the command line and the output.
func Run(cmd *exec.Cmd) error {
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", cmd, err, out)
	}
	return nil
}

// DidPart reports whether err is the exit of a phononctl that has done only part of its job.
func DidPart(err error) bool {
	exit, ok := errors.AsType[*exec.ExitError](err)
	return ok && exit.ExitCode() == 4
}
