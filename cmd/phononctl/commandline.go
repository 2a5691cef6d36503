package main

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"phonond/cmd/internal/cmdline"
	"phonond/cmd/phononctl/supervisor"
)

// commandLine is what phononctl keeps of its command line, beside the values of the flags.
type commandLine struct {
	command *cobra.Command // the root if no command is named
	args    []string       // the whole line up to --
	dashes  bool           // the line contains --

	// For "lock NAME -- CMD":
	names []string // the words before CMD, of which there should be one
	child []string // CMD and its arguments
}

// prepare gives args to cobra, and notes which command they name.
func (l *commandLine) prepare(root *cobra.Command, args []string) {
	root.SetArgs(append([]string{}, args...)) // for nil, cobra would read os.Args
	l.command, _, _ = root.Find(args)         // it cannot fail, because the root accepts any arguments
	l.args = args
	if i := slices.Index(args, "--"); i >= 0 {
		l.args, l.dashes = args[:i], true
	}
	if lock := l.command.Parent(); l.dashes && lock != nil && pathOf(lock) == lockName {
		lock.RemoveCommand(l.command) // "lock audit -- CMD" takes a lock named audit
		l.command = lock
	}
	if pathOf(l.command) == lockName {
		l.command.Flags().SetInterspersed(false) // not earlier, or the shell would not complete the flags after NAME
	}
}

// lockArgs splits the arguments of lock. Parsing has stopped at NAME, and goes on up to CMD, whose flags are its own.
func (l *commandLine) lockArgs(c *cobra.Command, args []string) error {
	if len(args) == 0 || c.ArgsLenAtDash() == 0 {
		return usageOf(c, args)
	}
	l.names = args[:1]
	if err := c.ParseFlags(args[1:]); err != nil {
		return l.flagError(c, err)
	}
	if c.Flags().Changed("help") {
		return pflag.ErrHelp
	}
	l.child = c.Flags().Args()
	if i := slices.Index(l.child, "--"); i >= 0 && c.ArgsLenAtDash() < 0 {
		l.names, l.child = slices.Concat(l.names, l.child[:i]), l.child[i+1:]
	}
	return nil
}

// usageCode returns the exit code for a usage error. If the line may be a "lock NAME -- CMD", that is
// supervisor.ExitInternal, because 2 could be mistaken for CMD's exit code.
func (l *commandLine) usageCode() int {
	path := pathOf(l.command)
	if path == lockName && (l.dashes || l.args[len(l.args)-1] != lockName) || path == "" && l.dashes {
		return supervisor.ExitInternal
	}
	return exitUsage
}

// flagError converts an error in the flags of c.
func (l *commandLine) flagError(c *cobra.Command, err error) error {
	if missing, ok := errors.AsType[*pflag.ValueRequiredError](err); ok && missing.GetSpecifiedName() == "h" {
		return pflag.ErrHelp // -h ends the line, and so names no host
	}
	if unknown, ok := errors.AsType[*pflag.NotExistError](err); ok {
		name, _, _ := strings.Cut(cmp.Or(unknown.GetSpecifiedShortnames(), unknown.GetSpecifiedName()), "=")
		if meant := l.commandAfterFlag(c.Root(), name); meant != nil {
			l.command = meant // it decides the exit code
			return usageError{fmt.Errorf("--%s comes before its command; put it after %q", name, pathOf(meant))}
		}
		return usageError{unknownFlagError(c, name, cmdline.Redact(err))}
	}
	if invalid, ok := errors.AsType[*pflag.InvalidValueError](err); ok && invalid.GetFlag().Shorthand != "" {
		return usageError{invalid.Unwrap()} // without the value, which may be the end of -password=VALUE
	}
	return usageError{cmdline.Redact(err)}
}

// commandAfterFlag returns the command that has the named flag but follows it, or nil. Cobra misses the command after
// a boolean flag, because it takes the next word for the flag's value.
func (l *commandLine) commandAfterFlag(root *cobra.Command, name string) *cobra.Command {
	at := slices.Index(l.args, "--"+name)
	if at < 0 {
		return nil
	}
	if earlier, _, _ := root.Find(l.args[:at]); earlier != root {
		return nil
	}
	for i := at + 1; i < len(l.args); i++ {
		if c, _, _ := root.Find(l.args[i:]); c != root && c.Flags().Lookup(name) != nil {
			return c
		}
	}
	return nil
}

// shortValue is the value of a flag with a shorthand. It refuses to be joined to the shorthand, because pflag would
// take -addr=HOST for the password "ddr=HOST", and the command would go to the default address.
type shortValue struct {
	pflag.Value
	shorthand string
	line      *commandLine
}

func (v shortValue) Set(s string) error {
	// If the value also stands alone, the joined word belongs to the CMD of a lock.
	if s != "" && slices.Contains(v.line.args, "-"+v.shorthand+s) && !slices.Contains(v.line.args, s) {
		return fmt.Errorf("unknown flag that begins with -%s: write two dashes before a long flag, or -%[1]s VALUE",
			v.shorthand)
	}
	return v.Value.Set(s)
}

// argCount validates the number of positional arguments.
func argCount(least, most int) cobra.PositionalArgs {
	return func(c *cobra.Command, args []string) error {
		if len(args) < least || len(args) > most {
			return usageOf(c, args)
		}
		return nil
	}
}

// usageOf returns a usage error that shows the synopsis of c.
func usageOf(c *cobra.Command, _ []string) error {
	return usageError{fmt.Errorf("usage: phononctl %s", synopsis(c))}
}

// synopsis returns the path of a command with its arguments, such as "lock info KEY".
func synopsis(c *cobra.Command) string { return strings.TrimSpace(pathOf(c.Parent()) + " " + c.Use) }
