package nightly

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"
)

// upload runs the operator's command. Errors omit its text, which may contain credentials.
func (j *Job) upload(ctx context.Context, file string) error {
	if j.Upload == "" {
		j.Logf("warning: the backup stays on this machine, because upload is not set")
		return nil
	}
	// Without these options, "a; b" and "a | b" would succeed although a has failed. Not every sh has pipefail.
	shell := []string{"bash", "-e", "-o", "pipefail"}
	if _, err := exec.LookPath(shell[0]); err != nil {
		shell[0] = "sh"
		if !strings.Contains(j.Upload, "|") {
			shell = shell[:2]
		}
	}
	cmd := exec.CommandContext(ctx, shell[0], append(shell[1:], "-c", j.Upload, "upload", file)...)
	cmd.Stdout, cmd.Stderr = j.Output, j.Output
	cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "PHONONCTL_PASSWORD=") })
	cmd.WaitDelay = time.Second // a daemon that the command has started may keep its output open
	killGroupOnCancel(cmd)
	if err := cmd.Run(); err != nil && !errors.Is(err, exec.ErrWaitDelay) {
		return fmt.Errorf("upload %s: %w", file, err)
	}
	j.Logf("uploaded %s", file)
	return nil
}
