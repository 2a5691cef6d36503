// Command phonond runs one node of a cluster, or a whole development cluster in one process.
package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"phonond/cluster"
	"phonond/cmd/internal/cmdline"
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
	root := rootCommand(environ)
	rejectUnknownHelpTopics(root)
	return cmdline.Execute(ctx, root, args, stdout, stderr)
}

// rejectUnknownHelpTopics makes help for an unknown command a usage error. With cobra's default, it succeeds.
func rejectUnknownHelpTopics(root *cobra.Command) {
	root.InitDefaultHelpCmd()
	help, _, _ := root.Find([]string{"help"})
	help.Args = func(_ *cobra.Command, words []string) error {
		_, _, err := root.Find(words)
		return err
	}
}

const rootHelp = `Run a replicated coordination service that speaks the Redis protocol.

"phonond help COMMAND" describes a command. To inspect and administer a running
cluster, use phononctl.`

const rootExamples = `  # Try four nodes in two regions
  $ phonond dev

  # Run a node of a real cluster
  $ phonond server --config /etc/phonond/phonond.yaml`

// helpTemplate has the layout from which scripts/package/manual.sh makes the manual page.
const helpTemplate = `Usage: {{.UseLine}}

{{.Long}}
{{range $group := .Groups}}
{{.Title}}:
{{range $.Commands}}{{if eq .GroupID $group.ID}}  {{rpad .Name 8}} {{.Short}}
{{end}}{{end}}{{end}}
Flags:
{{.LocalFlags.FlagUsagesWrapped 80}}
Examples:
{{.Example}}
`

func rootCommand(environ []string) *cobra.Command {
	root := &cobra.Command{
		Use:               "phonond COMMAND",
		Long:              rootHelp,
		Example:           rootExamples,
		Version:           release.Version(version),
		CompletionOptions: cobra.CompletionOptions{DisableDefaultCmd: true},
	}
	root.SetHelpTemplate(helpTemplate)
	root.SetVersionTemplate("phonond {{.Version}}\n")
	addGroup(root, "Run commands", devCommand(), serverCommand(environ))
	addGroup(root, "Setup commands", provision.InitCommand(cluster.CheckNew),
		provision.InstallCommand(cluster.CheckData), configCommand(environ), provision.CertCommand())
	addGroup(root, "Other commands", versionCommand())
	return root
}

// addGroup adds subcommands, which the help lists under a title.
func addGroup(parent *cobra.Command, title string, commands ...*cobra.Command) {
	parent.AddGroup(&cobra.Group{ID: title, Title: title})
	for _, c := range commands {
		c.GroupID = title
		parent.AddCommand(c)
	}
}

func versionCommand() *cobra.Command {
	return &cobra.Command{
		Use:     "version",
		Short:   "Show the version of phonond",
		Long:    "Show the version of this binary. \"phononctl members\" shows those of the running\nnodes.",
		Example: "  # Check which release is installed\n  $ phonond version",
		Args:    cobra.NoArgs,
		Run:     func(c *cobra.Command, _ []string) { fmt.Fprintln(c.OutOrStdout(), "phonond", c.Root().Version) },
	}
}
