package proctest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// Export writes the files of a commit to dir, which it creates.
func Export(ctx context.Context, commit, dir string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	// git archive exports only the current directory.
	root, err := exec.CommandContext(ctx, "git", "rev-parse", "--show-toplevel").Output()
	if err != nil {
		return errors.New("cannot export " + commit + ": the working directory is not a git checkout")
	}
	archive := filepath.Join(dir, "source.tar")
	if err := runIn(ctx, strings.TrimSpace(string(root)), "git", "archive", "--format=tar", "-o", archive, commit); err != nil {
		return err
	}
	return runIn(ctx, dir, "tar", "-xf", archive)
}

// BuildFrom builds target, a package or a Go file, in the module in the directory source. program is the absolute path of
// the result.
func BuildFrom(ctx context.Context, source, target, program string) error {
	return runIn(ctx, source, "go", "build", "-buildvcs=false", "-o", program, target)
}

func runIn(ctx context.Context, dir string, args ...string) error {
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "GOWORK=off") // dir is outside of the workspace
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", strings.Join(args, " "), err, out)
	}
	return nil
}
