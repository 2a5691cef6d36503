package clients

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

// program returns a suite that is a program in another language.
func program(interpreter, path string) func(context.Context, *report) error {
	return func(ctx context.Context, r *report) error {
		return r.execute(ctx, interpreter, filepath.Join(r.programs, path))
	}
}

// execute runs a program with the nodes' addresses as its last arguments. The program prints "ok" and a name
// for each check. At the first check that fails, it prints the reason and ends with a code above 0.
func (r *report) execute(ctx context.Context, command ...string) error {
	cmd := exec.CommandContext(ctx, command[0], append(command[1:], r.nodes...)...)
	cmd.WaitDelay = time.Second // the longest wait for processes that it has left behind
	cmd.Stderr = os.Stderr
	out, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	passed := 0
	for lines := bufio.NewScanner(out); lines.Scan(); {
		line := lines.Text()
		if check, ok := strings.CutPrefix(line, "ok "); ok {
			r.ok(check)
			passed++
		} else {
			fmt.Println(line)
		}
	}
	if err := cmd.Wait(); err != nil {
		return errors.Join(err, ctx.Err())
	}
	if passed == 0 {
		return fmt.Errorf("%s has printed no check", strings.Join(command, " "))
	}
	return nil
}
