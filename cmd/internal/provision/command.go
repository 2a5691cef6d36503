package provision

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"strings"

	"phonond/cluster/shared/cli"
)

// usageError is an invalid command line.
type usageError struct{ error }

// execute parses the command line, calls do with the positional arguments, and returns the exit code.
func execute(
	flags *flag.FlagSet, help cli.Page, args []string, stdout, stderr io.Writer, do func(args []string) error,
) int {
	rest, code, exit := cli.Parse(flags, help, args, stdout, stderr)
	if exit {
		return code
	}
	switch err := do(rest); {
	case errors.As(err, new(usageError)):
		return cli.UsageError(stderr, flags.Name(), err)
	case err != nil:
		fmt.Fprintf(stderr, "%s: %v\n", flags.Name(), err)
		return 1
	}
	return 0
}

// splitList splits a,b or "a, b".
func splitList(s string) []string {
	return strings.FieldsFunc(s, func(r rune) bool { return r == ',' || r == ' ' })
}

func replaceFlag(flags *flag.FlagSet, names *[]string) {
	usage := "`NAMES` of secret files to overwrite even with a version that may be older, such as password,gossip.keys"
	flags.Func("replace", usage, func(s string) error {
		*names = append(*names, splitList(s)...)
		return nil
	})
}

func warn(stderr io.Writer, warnings []string) {
	for _, w := range warnings {
		fmt.Fprintln(stderr, "warning:", w)
	}
}
