// Command phonond runs a node of a cluster, or a whole cluster in one process for trying it out.
package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"

	"phonond/cluster"
	"phonond/cluster/config"
	"phonond/cmd/phonond/provision"
	"phonond/cmd/release"
)

// version is set by the linker. If it is not, [release.Version] finds another one.
var version string

const usage = `Usage: phonond COMMAND [flags]

  server --config FILE    run one node of a cluster
  dev                     run a whole cluster in this process, and kill or restart its nodes
  init REGION=HOST,...    write the files of each node of a cluster, and of its clients
  install DIRECTORY       install the files of a node on this machine, and start it
  config check            check a configuration
  cert REGION/NODE ...    make only the certificates, keys and password
  version                 print the version

"phonond COMMAND --help" lists the flags.
`

func main() {
	// The first signal stops phonond in order, a second one ends the process at once.
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	context.AfterFunc(ctx, stop)
	os.Exit(run(ctx, os.Args[1:], os.Environ(), os.Stdout, os.Stderr))
}

// run runs a command until it is done or ctx ends. The exit code is 0 for success, 1 for failure, 2 for wrong usage.
func run(ctx context.Context, args, environ []string, stdout, stderr io.Writer) int {
	command := "help"
	if len(args) > 0 {
		command, args = args[0], args[1:]
	}
	switch command {
	case "server":
		return runServer(ctx, args, environ, stdout, stderr)
	case "dev":
		return runDev(ctx, args, os.Stdin, stdout, stderr)
	case "config":
		return config.Command(args, environ, stdout, stderr, cluster.CheckData)
	case "cert":
		return provision.Cert(args, stdout, stderr)
	case "init":
		return provision.Init(args, stdout, stderr)
	case "install":
		return provision.Install(args, stdout, stderr, cluster.CheckData)
	case "version", "--version":
		fmt.Fprintln(stdout, "phonond", release.Version(version))
		return 0
	case "help", "--help", "-h":
		fmt.Fprint(stdout, usage)
		return 0
	}
	fmt.Fprintf(stderr, "phonond: unknown command %q\n\n%s", command, usage)
	return 2
}
