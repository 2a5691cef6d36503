package main

import (
	"context"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"phonond/client/admin"
	"phonond/cluster/shared/cli"
)

var completionHelp = topic{
	summary:  "Print a shell completion script",
	usage:    []string{"completion COMMAND"},
	examples: []string{"Complete commands, nodes and locks in this shell", "source <(phononctl completion bash)"},
}

// shellHelp holds the help of the subcommands of completion.
var shellHelp = map[string]topic{
	"bash": {
		summary:  "Print the completion script for bash",
		about:    "Print the completion script for bash. It needs the package bash-completion.",
		examples: []string{"Enable it in this shell, or in ~/.bashrc", "source <(phononctl completion bash)"},
	},
	"zsh": {
		summary: "Print the completion script for zsh",
		examples: []string{
			"Enable it in this shell, or in ~/.zshrc after compinit",
			"source <(phononctl completion zsh)",
		},
	},
	"fish": {
		summary: "Print the completion script for fish",
		examples: []string{
			"Enable it in new shells",
			"phononctl completion fish > ~/.config/fish/completions/phononctl.fish",
		},
	},
	"powershell": {
		summary: "Print the completion script for PowerShell",
		examples: []string{
			"Enable it in this shell, or in your profile",
			"phononctl completion powershell | Out-String | Invoke-Expression",
		},
	},
}

// completionCommand adapts the command that cobra provides.
func completionCommand(root *cobra.Command) *cobra.Command {
	root.InitDefaultCompletionCmd()
	c, _, _ := root.Find([]string{"completion"})
	root.RemoveCommand(c)
	c.Use = "completion bash|zsh|fish|powershell"
	c.Args = nil
	c.RunE = usageOf
	for _, shell := range c.Commands() {
		withHelp(shell, shellHelp[shell.Name()])
	}
	return withHelp(c, completionHelp)
}

const (
	// completionTimeout bounds the cluster queries of a shell completion.
	completionTimeout = time.Second
	// maxCompletions limits the number of completion candidates.
	maxCompletions = 100
)

// source queries the cluster for shell completion candidates, given the preceding arguments. A tab separates a
// candidate from its description. The caller filters them by the prefix typed so far.
type source func(ctx context.Context, a *app, before []string, typed string) []string

// completer completes argument i from sources[i]. On error it returns no candidates, because a message would
// garble the user's prompt.
func (a *app) completer(sources ...source) cobra.CompletionFunc {
	return func(c *cobra.Command, before []string, typed string) (offered []string, _ cobra.ShellCompDirective) {
		a.timeout = completionTimeout
		if len(before) >= len(sources) || !cli.IsShellSafe(typed) || a.connect(c) != nil {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		defer a.client.Close()
		ctx, cancel := context.WithTimeout(context.Background(), completionTimeout)
		defer cancel()
		for _, word := range sources[len(before)](ctx, a, before, typed) {
			name, about, _ := strings.Cut(word, "\t")
			// Offer only shell-safe names: clients choose them, and a shell would execute part of "a;reboot".
			if name != "" && strings.HasPrefix(name, typed) && cli.IsShellSafe(name) && len(offered) < maxCompletions {
				offered = append(offered, strings.TrimSuffix(name+"\t"+cli.Escape(about), "\t"))
			}
		}
		return offered, cobra.ShellCompDirectiveNoFileComp
	}
}

func nodeNames(ctx context.Context, a *app, _ []string, _ string) []string {
	members, _ := a.client.Admin().Members(ctx)
	return mapSlice(members, func(m admin.Member) string { return m.ID })
}

func groupNames(ctx context.Context, a *app, _ []string, _ string) []string {
	groups, _ := a.client.Admin().Groups(ctx)
	return mapSlice(groups, func(g admin.Group) string { return g.Group })
}

func regionNames(ctx context.Context, a *app, _ []string, _ string) []string {
	regions, _ := a.client.Admin().Regions(ctx)
	return mapSlice(regions, func(r admin.Region) string { return r.Name })
}

// lockNames fetches at most maxCompletions locks, because a cluster may have millions.
func lockNames(ctx context.Context, a *app, _ []string, typed string) []string {
	names, _ := a.client.Admin().LockNames(ctx, typed, maxCompletions)
	return names
}
