package clients

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

// useHiredis compiles a program that uses hiredis, and runs it.
func useHiredis(ctx context.Context, r *report) error {
	dir, err := os.MkdirTemp("", "phonond-hiredis-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	binary := filepath.Join(dir, "hiredis")
	compile := exec.CommandContext(ctx, "cc", "-Wall", "-Wextra", "-Werror", "-o", binary, filepath.Join(r.programs, "c/hiredis.c"), "-lhiredis")
	if out, err := compile.CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	return r.execute(ctx, binary)
}
