// Command phononctl inspects and administers a phonond cluster. It is an ordinary RESP client: redis-cli can do
// the same with the PHONON.* commands. [app.commands] lists its commands.
package main

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"slices"
	"strings"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"
	"github.com/spf13/cobra"

	"phonond/client"
	"phonond/cmd/release"
	"phonond/redisproto/resp"
)

// Exit codes.
const (
	exitOK     = 0
	exitFailed = 1 // the cluster is unreachable or unhealthy, or rejected the command
	exitUsage  = 2
)

// exitCode is an error that sets the exit code; text may be empty.
type exitCode struct {
	code int
	text string
}

func (e exitCode) Error() string { return e.text }

// usageError is an invalid command line.
type usageError struct{ error }

func (e usageError) Unwrap() error { return e.error }

// app is the state shared by all commands.
type app struct {
	connection
	format string // the value of -o
	db     database

	line           commandLine
	client         *client.Client // connects lazily
	out            printer
	stdin          io.Reader
	stdout, stderr io.Writer
}

func main() { os.Exit(Run(os.Args[1:], os.Stdout, os.Stderr)) }

// Run runs phononctl and returns its exit code.
func Run(args []string, stdout, stderr io.Writer) int {
	a := &app{stdin: os.Stdin, stdout: stdout, stderr: stderr}
	return a.execute(context.Background(), args)
}

// execute runs a command line and returns its exit code.
func (a *app) execute(ctx context.Context, args []string) int {
	root := a.commands()
	var err error
	a.line, err = parseCommandLine(root, args)
	if err == nil {
		root.SetArgs(a.line.args())
		err = root.ExecuteContext(ctx)
	}
	return a.report(err)
}

// commands builds the command tree.
func (a *app) commands() *cobra.Command {
	root := &cobra.Command{
		Use:           "phononctl",
		SilenceErrors: true,
		SilenceUsage:  true,
		RunE: func(c *cobra.Command, _ []string) error {
			help(a.stderr, c)
			return exitCode{code: exitUsage}
		},
	}
	root.SetOut(a.stdout)
	root.SetErr(a.stderr)
	root.SetHelpFunc(func(c *cobra.Command, _ []string) { help(a.stdout, c) })
	root.SetFlagErrorFunc(func(_ *cobra.Command, err error) error { return usageError{err} })

	a.connection.flags(root.PersistentFlags())
	root.PersistentFlags().StringVarP(&a.format, "output", "o", "table",
		"`FORMAT` of the output: table, wide for tables that are not fitted to the terminal, or json")
	root.PersistentFlags().BoolP("help", "h", false, "describe the command; -h HOST names a node instead")
	root.RegisterFlagCompletionFunc("output", cobra.FixedCompletions(formats, cobra.ShellCompDirectiveNoFileComp))

	root.AddCommand(
		a.members(), a.regions(), a.groups(), a.status(), a.digest(), a.transferLeader(),
		a.lock(), a.locks(), a.sessions(), a.refs(), a.references(), a.records(), a.tokens(),
		a.mirror(), a.importKeys(), a.exportKeys(), a.backup(), a.restore(),
		a.node(), a.region(), a.place(), a.survive(), a.recoverGroup(), a.clocks(), a.upgrade(), a.version(),
	)
	a.registerCompletions(root)
	addHelpers(root)
	return root
}

// action is the body of a command. It receives the positional arguments.
type action func(ctx context.Context, words []string) error

// timed wraps an action that must finish within --timeout.
func (a *app) timed(do action) func(*cobra.Command, []string) error {
	return a.untimed(func(ctx context.Context, words []string) error {
		return a.withTimeout(ctx, func(ctx context.Context) error { return do(ctx, words) })
	})
}

// untimed wraps an action that may take longer than --timeout.
func (a *app) untimed(do action) func(*cobra.Command, []string) error {
	return func(c *cobra.Command, words []string) error {
		if err := a.connect(c); err != nil {
			return usageError{err}
		}
		defer func() { a.client.Close() }() // the action may have replaced the client
		return do(c.Context(), words)
	}
}

// withTimeout calls ask with a context that expires after --timeout.
func (a *app) withTimeout(ctx context.Context, ask func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, a.timeout)
	defer cancel()
	return ask(ctx)
}

// connect creates the client, and warns about flags that the command ignores.
func (a *app) connect(c *cobra.Command) error {
	if len(a.line.child) > 0 && c.Name() != lockName {
		return errors.New("only lock runs a command: remove -- and the arguments after it")
	}
	cfg, err := a.config()
	if err != nil {
		return err
	}
	if !slices.Contains(formats, a.format) {
		return fmt.Errorf("-o %s: must be table, wide or json", a.format)
	}

	cfg.DB = a.db.number
	a.out = newPrinter(a.stdout, a.format)
	logging.Disable() // go-redis would log errors that report prints anyway
	a.client, err = client.New(cfg)
	if err != nil {
		return err
	}

	if os.Getenv(supervisorPipeEnv) == "" { // in the lock supervisor, the parent has already printed the warnings
		for _, w := range a.connection.warnings {
			a.notify("phononctl: warning: %s", w)
		}
		for _, name := range a.line.unusedFlags {
			if c.Annotations[mutatesAnnotation] != "" && slices.Contains([]string{"dry-run", "cancel", "force"}, name) {
				// Ignoring --dry-run, --cancel or --force could do what the user did not intend.
				return fmt.Errorf("%s has no --%s, and nothing was done", pathOf(c), name)
			}
			a.notify("phononctl: %s ignores --%s", pathOf(c), name)
		}
	}
	return nil
}

// report prints an error and returns the exit code.
func (a *app) report(err error) int {
	var usage usageError
	var code exitCode
	name, _, _ := strings.Cut(pathOf(a.line.command), " ")
	switch {
	case err == nil:
		return exitOK
	case errors.As(err, &usage):
		a.notify("phononctl: %v\nRun \"phononctl %s\" for usage.", err, strings.TrimSpace("help "+pathOf(a.line.command)))
		return a.line.usageCode()
	case errors.As(err, &code):
		if code.text != "" {
			a.notify("phononctl: %s: %v", name, err)
		}
		return code.code
	}

	a.notify("phononctl: %s: %v", name, err)
	hint := advice(err)
	switch annotations := a.line.command.Annotations; {
	case !errors.Is(err, client.ErrUnknownOutcome):
	case annotations[mutatesAnnotation] == "":
		hint = "This command changes nothing, so it is safe to retry, or to try other nodes with --addr."
	case annotations[checkAnnotation] != "":
		hint = checkAdvice(annotations[checkAnnotation])
	}
	if hint != "" {
		a.notify("%s", hint)
	}
	return exitFailed
}

// mutatesAnnotation marks commands that modify a cluster or a Redis.
const mutatesAnnotation = "changes"

// checkAnnotation names the command that shows whether a change was applied, if that is not groups.
const checkAnnotation = "check"

var mutating = map[string]string{mutatesAnnotation: "yes"}

const dialAdvice = "Is phonond running there? Try other nodes with --addr HOST:PORT,HOST:PORT. " +
	"Use --cacert FILE or --tls if and only if the port uses TLS."

// advice returns a hint on how to fix err, or "".
func advice(err error) string {
	var dial *client.DialError
	var authority x509.UnknownAuthorityError
	var host x509.HostnameError
	switch {
	case errors.As(err, &dial) && errors.As(err, &authority):
		return "Pass the CA that signed the node's certificate with --cacert FILE; \"phonond cert\" names it clients-ca.crt."
	case errors.As(err, &dial) && errors.As(err, &host):
		return "Connect by a name in the node's certificate, or pass such a name with --sni."
	case errors.As(err, &dial) && strings.Contains(err.Error(), ": DENIED "):
		return "The node accepts only local clients until it has a password: run phononctl there, or set resp.password."
	case errors.Is(err, client.ErrNotApplied) && strings.Contains(err.Error(), resp.NoClusterYet):
		return "Nothing was done: try again. A new cluster waits until all of its nodes are up; " +
			"this node's log names those that are missing."
	case errors.As(err, &dial) && defaultsUnreadable():
		return dialAdvice +
			"\nOn a node set up by \"phonond init\", phononctl needs no flags when run as root or in the group phonond."
	case errors.As(err, &dial):
		return dialAdvice
	case errors.Is(err, errRedisPassword):
		return "Give the password of the Redis in the URL, or in " + redisPassword + "."
	case errors.Is(err, errRedisDenied):
		return "The Redis user needs INFO, TIME, SCAN, TYPE and the commands that read or write values, on all keys: check its ACL and rename-command."
	case isAuthError(err):
		return "Give the password in PHONONCTL_PASSWORD, or with --password-file."
	case redis.HasErrorPrefix(err, "NOPERM"):
		return "Use --user to select a user with permission for administrative commands."
	case errors.Is(err, client.ErrNoRecordSupport):
		return `Until then, "phononctl references --pending" lists the completions that no worker executes.`
	case redis.HasErrorPrefix(err, "unknown command"): // go-redis removes "ERR "
		return "The server at this address is not phonond, or runs an older version."
	case errors.Is(err, client.ErrUnknownOutcome):
		return checkAdvice("groups")
	case errors.Is(err, client.ErrNotApplied):
		return "Nothing was done: try again."
	}
	return ""
}

// isUnavailable reports whether err means that the cluster gave no definite reply.
func isUnavailable(err error) bool {
	return errors.Is(err, client.ErrNotApplied) || errors.Is(err, client.ErrUnknownOutcome)
}

func checkAdvice(command string) string {
	return `The change may or may not have been applied: check "phononctl ` + command + `" before you retry.`
}

// pathOf returns the name of a command without phononctl, such as "lock info".
func pathOf(c *cobra.Command) string {
	_, path, _ := strings.Cut(cmp.Or(c, &cobra.Command{}).CommandPath(), " ")
	return path
}

// version is set by the linker. If it is empty, [release.Version] derives one from the build info.
var version string

func (a *app) version() *cobra.Command {
	return &cobra.Command{
		Use:  "version",
		Args: argCount(0, 0),
		RunE: a.timed(func(context.Context, []string) error {
			v := struct {
				Version string `json:"version"`
				Commit  string `json:"commit"`
				Go      string `json:"go"`
			}{Version: release.Version(version), Commit: release.Hash(), Go: runtime.Version()}
			return a.out.view(v, nil, func() [][]string {
				return [][]string{{"version", v.Version}, {"commit", v.Commit}, {"go", v.Go}}
			})
		}),
	}
}
