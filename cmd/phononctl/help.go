package main

import (
	"cmp"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// helpWidth is the width at which flag descriptions wrap.
const helpWidth = 110

// help prints the help of a command, with its subcommands and flags.
func help(w io.Writer, c *cobra.Command) {
	root := c.Root()
	if c == root {
		fmt.Fprint(w, "Usage: phononctl [flags] COMMAND\n")
	} else {
		use := c.Use
		if c.Parent().HasParent() {
			use = pathOf(c.Parent()) + " " + use
		}
		text := strings.ToUpper(c.Short[:1]) + c.Short[1:] + "."
		fmt.Fprintf(w, "Usage: phononctl [flags] %s\n\n%s\n", use, strings.TrimSpace(cmp.Or(c.Long, text)))
	}
	if c.Example != "" {
		fmt.Fprintf(w, "\nExamples:\n%s\n", c.Example)
	}
	var rows [][]string
	for _, sub := range c.Commands() {
		if !sub.Hidden {
			rows = append(rows, []string{"  " + sub.Use, sub.Short})
		}
	}
	if rows != nil {
		fmt.Fprint(w, "\nCommands:\n")
		printer{w, false}.table(nil, rows)
	}
	if c != root {
		describe(w, "Flags of "+pathOf(c), c.LocalNonPersistentFlags())
	}
	describe(w, "Global flags", root.PersistentFlags())
	if c == root {
		fmt.Fprint(w, "\n\"phononctl help COMMAND\" describes a command and its flags.\n")
	}
}

func describe(w io.Writer, title string, flags *pflag.FlagSet) {
	if flags.HasAvailableFlags() {
		fmt.Fprintf(w, "\n%s:\n%s", title, flags.FlagUsagesWrapped(helpWidth))
	}
}

// addHelpers adds the help and completion commands. It disables file name completion everywhere except after
// "lock NAME --".
func addHelpers(root *cobra.Command) {
	root.InitDefaultHelpCmd()
	root.InitDefaultCompletionCmd()
	for _, c := range root.Commands() {
		switch c.Name() {
		case "help":
			c.Use, c.Short = "help [COMMAND]", "describe a command and its flags"
		case "completion":
			c.Use, c.Short, c.Long = "completion bash|zsh|fish|powershell", "print a shell completion script", ""
			c.Args, c.RunE = nil, usageOf
		case lockName:
			c.ValidArgsFunction = func(_ *cobra.Command, words []string, _ string) ([]string, cobra.ShellCompDirective) {
				if len(words) > 0 {
					return nil, cobra.ShellCompDirectiveDefault
				}
				return nil, cobra.ShellCompDirectiveNoFileComp
			}
		}
		for _, c := range append(c.Commands(), c) {
			if c.ValidArgsFunction == nil {
				c.ValidArgsFunction = cobra.NoFileCompletions
			}
		}
	}
}
