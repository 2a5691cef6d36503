// Command phonond runs one node of a cluster, or a whole development cluster in one process.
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

// version is set by the linker. If it is empty, [release.Version] derives one from the build info.
var version string

const usage = `Usage: phonond COMMAND [flags]

  server --config FILE    run one node of a cluster
  dev                     run a whole cluster in this process, and kill or restart its nodes
  init REGION=HOST,...    generate configuration and certificates for all nodes and clients
  install DIRECTORY       install a node's files on this machine, and start the node
  config check            check a configuration
  cert REGION/NODE ...    generate only the certificates, keys and password
  version                 print the version

"phonond COMMAND --help" lists the flags.
`

func main() {
	// The first signal starts a graceful shutdown; a second one kills the process.
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	context.AfterFunc(ctx, stop)
	os.Exit(run(ctx, os.Args[1:], os.Environ(), os.Stdout, os.Stderr))
}

// run runs a command until it finishes or ctx is done. It returns the exit code: 0 for success, 1 for failure,
// 2 for a usage error.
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
