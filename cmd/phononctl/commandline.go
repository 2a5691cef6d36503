package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"phonond/cmd/phononctl/supervisor"
)

// commandLine is a parsed command line. phononctl has its own parser because cobra rejects forms that it must
// accept: single-dash long flags (-ttl 3s), flags before the command name, and flags of other commands.
type commandLine struct {
	raw         []string       // unparsed arguments of a shell completion request
	command     *cobra.Command // the root if no command is named
	positional  []string       // arguments after the command name
	flags       []string       // the given flags, each as --NAME=VALUE
	unusedFlags []string       // given flags that this command does not have
	child       []string       // the command to run under a lock: the words after --, or after "lock NAME"; nil if absent
	dashes      bool           // the line contains --
}

// parseCommandLine parses args. On error, the result holds what was parsed before it.
func parseCommandLine(root *cobra.Command, args []string) (l commandLine, err error) {
	l.command = root
	if len(args) > 0 && (args[0] == cobra.ShellCompRequestCmd || args[0] == cobra.ShellCompNoDescRequestCmd) {
		l.raw = args
		return l, nil
	}
	if len(args) == 1 && args[0] == "--version" {
		args = []string{"version"}
	}
	if i := slices.Index(args, "--"); i >= 0 {
		l.child = args[i+1:]
		l.dashes = true
		args = args[:i]
	}

	given, err := l.scan(args, flagsOf(root))
	wantsHelp := errors.Is(err, pflag.ErrHelp)
	if len(l.positional) > 0 && l.positional[0] == "help" {
		l.positional = l.positional[1:]
		err = nil
		wantsHelp = true
	}
	l.findCommand()
	// The name of a resource may start with a dash. So for the subcommands of records, the words after -- are
	// arguments, and not a command to run.
	if strings.HasPrefix(pathOf(l.command), recordsName+" ") {
		l.positional = append(l.positional, l.child...)
		l.child = nil
	}
	switch {
	case l.command == root && len(l.positional) > 0:
		return l, usageError{unknownCommandError(root, l.positional[0])}
	case err != nil && !wantsHelp:
		return l, usageError{err}
	case wantsHelp:
		l.flags = []string{"--help"}
		l.positional = nil
		return l, nil
	}

	given, err = translateRedisFlags(l.command, given)
	if err != nil {
		return l, usageError{err}
	}
	for _, g := range given {
		if l.command.Flag(g.Name) == nil {
			l.unusedFlags = append(l.unusedFlags, g.Name)
			continue
		}
		l.flags = append(l.flags, "--"+g.Name+"="+g.value)
	}
	return l, nil
}

type givenFlag struct {
	*pflag.Flag
	value string
}

// scan separates positional arguments from flags, stopping at the first error or help flag.
func (l *commandLine) scan(args []string, flags map[string]*pflag.Flag) (given []givenFlag, err error) {
	for len(args) > 0 {
		arg := args[0]
		args = args[1:]
		if len(arg) < 2 || arg[0] != '-' {
			if l.child == nil && l.namesLock() {
				l.child = append([]string{arg}, args...)
				return given, nil
			}
			l.positional = append(l.positional, arg)
			continue
		}

		name, value, hasValue := strings.Cut(strings.TrimPrefix(arg[1:], "-"), "=")
		f := l.flag(name, flags)
		// -h is both the flag for help and redis-cli's flag for the host. It asks for help only at the end of the line.
		// Anywhere else, the help's exit code 0 would hide that the command did not run.
		endsLine := !hasValue && len(args) == 0 && !l.dashes
		if r := redisFlag(name); r != nil && arg[1] != '-' && (r != hostFlag || !endsLine) {
			f = r
		}
		switch {
		case name == "" || name[0] == '-':
			return nil, fmt.Errorf("bad flag syntax: %s", arg)
		case f == nil:
			return nil, unknownFlagError(l.resolve().command, name)
		case f.Name == "help":
			return nil, pflag.ErrHelp
		case hasValue:
		case f.NoOptDefVal != "": // a flag that needs no value, such as a boolean
			value = f.NoOptDefVal
		case len(args) == 0:
			return nil, fmt.Errorf("flag needs an argument: -%s", name)
		default:
			value, args = args[0], args[1:]
		}
		given = append(given, givenFlag{Flag: f, value: value})
	}
	return given, nil
}

// resolve returns a copy of l with the command resolved from the arguments scanned so far.
func (l *commandLine) resolve() commandLine {
	so := commandLine{command: l.command, positional: l.positional}
	so.findCommand()
	return so
}

// namesLock reports whether the arguments so far are "lock NAME". As with flock(1), the rest is the command to
// run.
func (l *commandLine) namesLock() bool {
	so := l.resolve()
	return so.command.Name() == lockName && len(so.positional) == 1
}

// flag looks up a flag in the command resolved so far, and then in all other commands.
func (l *commandLine) flag(name string, all map[string]*pflag.Flag) *pflag.Flag {
	if f := l.resolve().command.Flag(name); f != nil {
		return f
	}
	return all[name]
}

// findCommand consumes leading positional arguments that name subcommands.
func (l *commandLine) findCommand() {
	for len(l.positional) > 0 {
		if l.child != nil && l.command.Name() == lockName {
			return // "lock info -- CMD" takes a lock named info
		}
		i := slices.IndexFunc(l.command.Commands(), func(c *cobra.Command) bool { return c.Name() == l.positional[0] })
		if i < 0 {
			return
		}
		l.command = l.command.Commands()[i]
		l.positional = l.positional[1:]
	}
}

// args returns the command line in the form that cobra expects.
func (l commandLine) args() []string {
	if l.raw != nil {
		return l.raw
	}
	return slices.Concat(strings.Fields(pathOf(l.command)), l.flags, []string{"--"}, l.positional)
}

// usageCode returns the exit code for a usage error. If the line may be a "lock NAME -- CMD", that is
// supervisor.ExitInternal, because 2 could be mistaken for CMD's exit code.
func (l commandLine) usageCode() int {
	isLock := l.command.Name() == lockName && (l.child != nil || len(l.positional) > 0)
	if isLock || !l.command.HasParent() && l.child != nil {
		return supervisor.ExitInternal
	}
	return exitUsage
}

// flagsOf returns the flags of a command and its subcommands, by name and shorthand. On a name clash, the flag
// that takes a value wins.
func flagsOf(c *cobra.Command) map[string]*pflag.Flag {
	flags := map[string]*pflag.Flag{}
	add := func(f *pflag.Flag) {
		flags[f.Name] = f
		if f.Shorthand != "" {
			flags[f.Shorthand] = f
		}
	}
	for _, sub := range c.Commands() {
		for name, f := range flagsOf(sub) {
			if flags[name] == nil || f.NoOptDefVal == "" {
				flags[name] = f
			}
		}
	}
	c.Flags().VisitAll(add)
	c.PersistentFlags().VisitAll(add)
	return flags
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
