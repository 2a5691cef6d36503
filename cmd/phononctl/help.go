package main

import (
	"cmp"
	"fmt"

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

// withHelp gives c its help page, which also lists its subcommands and its own flags. Unless c has a completion of its
// own, withHelp turns off that of file names.
func withHelp(c *cobra.Command, t topic) *cobra.Command {
	c.Short = t.summary
	if c.ValidArgsFunction == nil {
		c.ValidArgsFunction = cobra.NoFileCompletions
	}
	c.SetHelpFunc(func(c *cobra.Command, _ []string) {
		subcommands := cli.Section{Title: "Commands"}
		for _, sub := range c.Commands() {
			subcommands.Items = append(subcommands.Items, cli.Item{Term: sub.Use, Text: sub.Short})
		}
		fmt.Fprint(c.OutOrStdout(), t.page(c, subcommands, flagSection(c.LocalNonPersistentFlags())))
	})
	return c
}

// page returns the help page of c.
func (t topic) page(c *cobra.Command, sections ...cli.Section) cli.Page {
	page := cli.Page{
		About:    cmp.Or(t.about, t.summary+"."),
		Sections: sections,
		Footer:   `For --addr HOST:PORT, -o json and other common flags: "phononctl help flags".`,
	}
	if t.usage == nil {
		t.usage = []string{synopsis(c)}
	}
	page.Usage = mapSlice(t.usage, func(usage string) string { return "phononctl " + usage })
	for i := 0; i < len(t.examples); i += 2 {
		page.Examples = append(page.Examples, cli.Example{Comment: t.examples[i], Command: t.examples[i+1]})
	}
	return page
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

var rootHelp = topic{
	about: "Inspect and administer a phonond cluster, and run commands under its locks.",
	usage: []string{"[flags] COMMAND"},
	examples: []string{
		"Check the cluster's health", "phononctl status --addr 10.0.0.1",
		"Run a job on one machine at a time", "phononctl lock nightly -- ./backup.sh",
	},
}

// commandGroup is a section of the first help page.
type commandGroup struct {
	title    string
	commands []*cobra.Command
}

// firstPage returns the help page of phononctl itself.
func firstPage(root *cobra.Command, groups []commandGroup) cli.Page {
	page := rootHelp.page(root)
	for _, group := range groups {
		section := cli.Section{Title: group.title}
		for _, c := range group.commands {
			section.Items = append(section.Items, cli.Item{Term: c.Name(), Text: c.Short})
		}
		page.Sections = append(page.Sections, section)
	}
	page.Footer = "For a command's flags and examples: \"phononctl help COMMAND\".\n" + page.Footer
	return page
}

// flagsTopic is the help page that describes the flags of all commands.
const flagsTopic = "flags"

var flagsHelp = topic{
	summary: "Describe the flags that every command takes",
	about:   "Every command takes these flags, before or after its name.",
	usage:   []string{"[flags] COMMAND"},
	examples: []string{
		"Try two nodes in order", "phononctl status --addr 10.0.0.1,10.0.0.2:6380",
		"Connect by URL", "phononctl status --addr rediss://10.0.0.1,10.0.0.2:6380",
		"Connect as with redis-cli", "phononctl -h 10.0.0.1 -p 6380 status",
		`Use the client directory that "phonond init" wrote`,
		"phononctl status --config phonond-cluster/clients/client",
	},
}

// flagsCommand returns the command for [flagsTopic]. It has no action, so cobra prints its help.
func flagsCommand() *cobra.Command {
	c := withHelp(&cobra.Command{Use: flagsTopic}, flagsHelp)
	c.SetHelpFunc(func(c *cobra.Command, _ []string) {
		page := flagsHelp.page(c, flagSection(c.Root().PersistentFlags()))
		page.Footer = ""
		fmt.Fprint(c.OutOrStdout(), page)
	})
	return c
}

var helpHelp = topic{
	summary:  "Describe a command and its flags",
	examples: []string{"Describe a subcommand", "phononctl help lock force"},
}

// helpCommand adapts the command that cobra provides.
func helpCommand(root *cobra.Command) *cobra.Command {
	root.InitDefaultHelpCmd()
	c, _, _ := root.Find([]string{"help"})
	root.RemoveCommand(c)
	c.Use = "help [COMMAND]"
	c.RunE = func(_ *cobra.Command, words []string) error {
		named, rest, _ := root.Find(words)
		if named == root && len(rest) > 0 {
			return usageError{unknownCommandError(root, rest[0])}
		}
		return named.Help()
	}
	return withHelp(c, helpHelp)
}
