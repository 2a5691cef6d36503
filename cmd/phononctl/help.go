package main

import (
	"cmp"
	"fmt"
	"io"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"phonond/cluster/shared/cli"
)

// topic is the help text of a command.
type topic struct {
	summary  string   // one line in the list of commands
	about    string   // paragraphs, one per line; by default, the summary
	usage    []string // synopses without "phononctl"; by default, the command's Use
	examples []string // pairs of a comment and a command
}

// flagsTopic is the help page that describes the flags of all commands.
const flagsTopic = "flags"

// help prints the help page of a command.
func help(w io.Writer, c *cobra.Command) {
	t := topics[pathOf(c)]
	page := cli.Page{
		About:  cmp.Or(t.about, t.summary+"."),
		Footer: `For --addr HOST:PORT, -o json and other common flags: "phononctl help flags".`,
	}
	if t.usage == nil {
		t.usage = []string{synopsis(c)}
	}
	page.Usage = mapSlice(t.usage, func(usage string) string { return "phononctl " + usage })
	for i := 0; i < len(t.examples); i += 2 {
		page.Examples = append(page.Examples, cli.Example{Comment: t.examples[i], Command: t.examples[i+1]})
	}

	switch pathOf(c) {
	case "":
		for _, group := range commandGroups {
			section := cli.Section{Title: group.title}
			for _, name := range group.names {
				section.Items = append(section.Items, cli.Item{Term: name, Text: topics[name].summary})
			}
			page.Sections = append(page.Sections, section)
		}
		page.Footer = "For a command's flags and examples: \"phononctl help COMMAND\".\n" + page.Footer
	case flagsTopic:
		page.Sections = []cli.Section{flagSection(c.Root().PersistentFlags()), redisFlags}
		page.Footer = ""
	default:
		subcommands := cli.Section{Title: "Commands"}
		for _, sub := range c.Commands() {
			subcommands.Items = append(subcommands.Items, cli.Item{Term: sub.Use, Text: sub.Short})
		}
		page.Sections = []cli.Section{subcommands, flagSection(c.LocalNonPersistentFlags())}
	}
	fmt.Fprint(w, page)
}

func flagSection(flags *pflag.FlagSet) cli.Section {
	section := cli.Section{Title: "Flags"}
	flags.VisitAll(func(f *pflag.Flag) {
		name := "--" + f.Name
		if f.Shorthand != "" {
			name = "-" + f.Shorthand + ", " + name
		}
		argument, usage := pflag.UnquoteUsage(f)
		section.Items = append(section.Items, cli.Flag(name, argument, usage, f.DefValue))
	})
	return section
}

// addHelpers adds the help and completion commands, and gives each command its summary. It disables file name
// completion everywhere except after "lock NAME --".
func addHelpers(root *cobra.Command) {
	root.AddCommand(&cobra.Command{Use: flagsTopic}) // cobra prints the help of a command that has no action
	root.InitDefaultHelpCmd()
	root.InitDefaultCompletionCmd()
	for _, c := range root.Commands() {
		switch c.Name() {
		case "help":
			c.Use = "help [COMMAND]"
		case "completion":
			c.Use = "completion bash|zsh|fish|powershell"
			c.Args = nil
			c.RunE = usageOf
		case lockName:
			c.ValidArgsFunction = func(_ *cobra.Command, words []string, _ string) ([]string, cobra.ShellCompDirective) {
				if len(words) > 0 {
					return nil, cobra.ShellCompDirectiveDefault
				}
				return nil, cobra.ShellCompDirectiveNoFileComp
			}
		}
		for _, c := range append(c.Commands(), c) {
			c.Short = topics[pathOf(c)].summary
			if c.ValidArgsFunction == nil {
				c.ValidArgsFunction = cobra.NoFileCompletions
			}
		}
	}
}
