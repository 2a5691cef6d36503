// Command phonond runs one node of a cluster, or a whole development cluster in one process.
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"syscall"

	"phonond/cluster"
	"phonond/cluster/config"
	"phonond/cluster/shared/cli"
	"phonond/cmd/internal/provision"
	"phonond/cmd/release"
)

// version is set by the linker. If it is empty, [release.Version] derives one from the build info.
var version string

func main() {
	// The first signal starts a graceful shutdown; a second one kills the process.
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	context.AfterFunc(ctx, stop)
	os.Exit(run(ctx, os.Args[1:], os.Environ(), os.Stdout, os.Stderr))
}

// run runs a command until it finishes or ctx is done. It returns the exit code: 0 for success, 1 for failure,
// 2 for a usage error, and exitPermanent for a node that should not be restarted.
func run(ctx context.Context, args, environ []string, stdout, stderr io.Writer) int {
	groups := commands(ctx, environ, stdout, stderr)
	switch {
	case len(args) > 1 && args[0] == "help":
		args = append(slices.Clone(args[1:]), "--help")
	case len(args) == 1 && args[0] == "--version":
		args = []string{"version"}
	}
	if len(args) == 0 || slices.Contains([]string{"help", "--help", "-help", "-h"}, args[0]) {
		fmt.Fprint(stdout, rootHelp(groups))
		return 0
	}
	for _, group := range groups {
		for _, c := range group.commands {
			if c.name == args[0] {
				return c.run(args[1:])
			}
		}
	}
	return cli.UsageError(stderr, "phonond", fmt.Errorf("unknown command %q", args[0]))
}

type commandGroup struct {
	title    string
	commands []command
}

type command struct {
	name, summary string
	run           func(args []string) int
}

// commands returns the commands in the order of the help page.
func commands(ctx context.Context, environ []string, stdout, stderr io.Writer) []commandGroup {
	running := []command{
		{
			name:    "dev",
			summary: "Run a whole cluster on this machine, to try it out",
			run:     func(args []string) int { return runDev(ctx, args, os.Stdin, stdout, stderr) },
		},
		{
			name:    "server",
			summary: "Run one node of a cluster",
			run:     func(args []string) int { return runServer(ctx, args, environ, stdout, stderr) },
		},
	}
	setup := []command{
		{
			name:    "init",
			summary: "Generate configuration and certificates for all nodes and clients",
			run:     func(args []string) int { return provision.Init(args, stdout, stderr, cluster.CheckNew) },
		},
		{
			name:    "install",
			summary: "Install a node's files on this machine, and start the node",
			run:     func(args []string) int { return provision.Install(args, stdout, stderr, cluster.CheckData) },
		},
		{
			name:    "config",
			summary: "Check a node's configuration",
			run:     func(args []string) int { return config.Command(args, environ, stdout, stderr, cluster.CheckData) },
		},
		{
			name:    "cert",
			summary: "Generate only the certificates, keys and password",
			run:     func(args []string) int { return provision.Cert(args, stdout, stderr) },
		},
	}
	other := []command{
		{
			name:    "version",
			summary: "Show the version of phonond",
			run:     func(args []string) int { return runVersion(args, stdout, stderr) },
		},
	}
	return []commandGroup{
		{title: "Run commands", commands: running},
		{title: "Setup commands", commands: setup},
		{title: "Other commands", commands: other},
	}
}

func rootHelp(groups []commandGroup) cli.Page {
	page := cli.Page{
		Usage: []string{"phonond COMMAND [flags]"},
		About: "Run a replicated coordination service that speaks the Redis protocol.",
		Examples: []cli.Example{
			{Comment: "Try four nodes in two regions", Command: "phonond dev"},
			{Comment: "Run a node of a real cluster", Command: "phonond server --config /etc/phonond/phonond.yaml"},
		},
		Footer: `"phonond help COMMAND" describes a command. To inspect and administer a running cluster, use phononctl.`,
	}
	for _, group := range groups {
		section := cli.Section{Title: group.title}
		for _, c := range group.commands {
			section.Items = append(section.Items, cli.Item{Term: c.name, Text: c.summary})
		}
		page.Sections = append(page.Sections, section)
	}
	return page
}

var versionHelp = cli.Page{
	Usage:    []string{"phonond version"},
	About:    `Show the version of this binary. "phononctl members" shows those of the running nodes.`,
	Examples: []cli.Example{{Comment: "Check which release is installed", Command: "phonond version"}},
}

func runVersion(args []string, stdout, stderr io.Writer) int {
	flags := flag.NewFlagSet("phonond version", flag.ContinueOnError)
	if _, code, exit := cli.Parse(flags, versionHelp, args, stdout, stderr); exit {
		return code
	}
	fmt.Fprintln(stdout, "phonond", release.Version(version))
	return 0
}
