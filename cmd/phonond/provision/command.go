// Package provision implements "phonond init", "phonond cert" and "phonond install", which generate and install
// a cluster's configuration, certificates and secrets. Only cmd/phonond calls it. It never contacts a node.
package provision

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"strings"
)

// newFlags returns a flag set whose help begins with usage.
func newFlags(command, usage string, stderr io.Writer) *flag.FlagSet {
	flags := flag.NewFlagSet("phonond "+command, flag.ContinueOnError)
	flags.SetOutput(stderr)
	flags.Usage = func() { fmt.Fprint(stderr, usage, "Flags:\n"); flags.PrintDefaults() }
	return flags
}

// usageError is an invalid command line.
type usageError struct{ error }

// execute parses flags, which may be mixed with positional arguments, calls do with the positional arguments,
// and returns the exit code.
func execute(flags *flag.FlagSet, args []string, do func(args []string) error) int {
	var rest []string
	for {
		switch err := flags.Parse(args); {
		case errors.Is(err, flag.ErrHelp):
			return 0
		case err != nil:
			return 2
		}
		if flags.NArg() == 0 {
			break
		}
		rest, args = append(rest, flags.Arg(0)), flags.Args()[1:]
	}
	err := do(rest)
	if err == nil {
		return 0
	}
	fmt.Fprintf(flags.Output(), "%s: %v\n", flags.Name(), err)
	if errors.As(err, new(usageError)) {
		return 2
	}
	return 1
}

// splitList splits a,b or "a, b".
func splitList(s string) []string {
	return strings.FieldsFunc(s, func(r rune) bool { return r == ',' || r == ' ' })
}
