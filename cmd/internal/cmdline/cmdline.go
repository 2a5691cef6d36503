// Package cmdline runs the commands of phonond, and turns their errors into messages and exit codes.
package cmdline

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// UsageError is an invalid command line that a command has found itself.
type UsageError struct{ Err error }

func (e UsageError) Error() string { return e.Err.Error() }

// ExitCode is the result of a command that has already reported its outcome.
type ExitCode int

func (e ExitCode) Error() string { return "exit code " + strconv.Itoa(int(e)) }

// UsageCode is the annotation of a command whose exit code for an invalid command line is not 2.
const UsageCode = "usage-code"

// Execute runs a command line, and returns the exit code: 0 for success, 1 for failure and 2 for a usage error.
func Execute(ctx context.Context, root *cobra.Command, args []string, stdout, stderr io.Writer) int {
	parsed := false
	root.PersistentPreRun = func(*cobra.Command, []string) { parsed = true }
	root.SilenceErrors = true
	root.SilenceUsage = true
	root.SetOut(stdout)
	root.SetErr(stderr)
	root.SetArgs(append([]string{}, args...)) // for nil, cobra would read os.Args

	c, err := root.ExecuteContextC(ctx)
	if err == nil {
		return 0
	}
	if code, ok := errors.AsType[ExitCode](err); ok {
		return int(code)
	}
	if parsed && !errors.As(err, new(UsageError)) {
		fmt.Fprintf(stderr, "%s: %v\n", c.CommandPath(), err)
		return 1
	}
	fmt.Fprintf(stderr, "%s: %v\nRun \"%[1]s --help\" for usage.\n", c.CommandPath(), Redact(err))
	code, _ := strconv.Atoi(c.Annotations[UsageCode])
	return cmp.Or(code, 2)
}

// Redact removes the value from an error that quotes a malformed flag, such as -password=VALUE.
func Redact(err error) error {
	if errors.As(err, new(*pflag.NotExistError)) || errors.As(err, new(*pflag.InvalidSyntaxError)) {
		text, _, _ := strings.Cut(err.Error(), "=")
		return errors.New(text)
	}
	return err
}
