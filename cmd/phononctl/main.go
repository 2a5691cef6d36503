package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"slices"
	"strings"

	"github.com/redis/go-redis/v9/logging"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"phonond/client"
	"phonond/cmd/internal/logqueue"
	"phonond/cmd/phononctl/supervisor"
)

// Exit codes.
const (
	exitOK     = 0
	exitFailed = 1 // the cluster is unreachable or unhealthy, or rejected the command
	exitUsage  = 2
	// exitUnknown is the exit code of may-restart when the cluster gave no verdict.
	exitUnknown = 3
	exitPartial = 4 // the command has done only part of its job
)

// partly returns the error of a command that has done only part of its job. It says what is left.
func partly(format string, args ...any) error {
	return exitCode{code: exitPartial, text: fmt.Sprintf(format, args...)}
}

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
	redis  redisFlags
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
	a.line.prepare(root, args)
	if pathOf(a.line.command) == lockName { // it must keep its lock and exit on time, whatever reads stderr
		queue := logqueue.New(a.stderr)
		defer queue.Flush(logqueue.ExitTimeout)
		a.stderr = queue
		log.SetOutput(queue) // for the client's warnings
	}
	return a.report(root.ExecuteContext(ctx))
}

// commandGroups lists the commands, in the order of the first help page.
func (a *app) commandGroups(root *cobra.Command) []commandGroup {
	group := func(title string, commands ...*cobra.Command) commandGroup {
		return commandGroup{title: title, commands: commands}
	}
	return []commandGroup{
		group("Lock commands", a.lock(), a.locks(), a.sessions(), a.references(), a.records(), a.tokens()),
		group("Health commands", a.status(), a.members(), a.groups(), a.regions(), a.digest(), a.clocks()),
		group("Cluster commands",
			a.node(), a.region(), a.place(), a.survive(), a.transferLeader(), a.upgrade(), a.recoverGroup()),
		group("Data commands", a.backup(), a.restore(), a.importKeys(), a.exportKeys(), a.mirror()),
		group("Other commands", completionCommand(root), a.version(), helpCommand(root)),
	}
}

// commands builds the command tree.
func (a *app) commands() *cobra.Command {
	root := &cobra.Command{Use: "phononctl", Args: cobra.ArbitraryArgs, SilenceErrors: true, SilenceUsage: true}
	root.SetOut(a.stdout)
	root.SetErr(a.stderr)
	root.SetFlagErrorFunc(a.line.flagError)
	root.Flags().SetInterspersed(false) // report an unknown command, and not its flags
	showVersion := root.Flags().Bool("version", false, "same as the command version")

	a.connection.flags(root.PersistentFlags())
	a.redis.flags(root.PersistentFlags())
	root.PersistentFlags().StringVarP(&a.format, "output", "o", "table",
		"`FORMAT` of the output: table, wide for tables that are not fitted to the terminal, or json")
	root.PersistentFlags().Bool("help", false, "describe the command; so does -h at the end of the line")
	root.PersistentFlags().VisitAll(func(f *pflag.Flag) {
		if f.Shorthand != "" {
			f.Value = shortValue{Value: f.Value, shorthand: f.Shorthand, line: &a.line}
		}
	})
	root.RegisterFlagCompletionFunc("output", cobra.FixedCompletions(formats, cobra.ShellCompDirectiveNoFileComp))

	root.AddCommand(flagsCommand()) // the first help page omits it
	groups := a.commandGroups(root)
	for _, group := range groups {
		root.AddCommand(group.commands...)
	}
	root.SetHelpFunc(func(*cobra.Command, []string) { fmt.Fprint(a.stdout, firstPage(root, groups)) })
	root.RunE = func(_ *cobra.Command, words []string) error {
		switch {
		case len(words) > 0:
			return usageError{unknownCommandError(root, words[0])}
		case *showVersion:
			return a.version().RunE(root, nil)
		case a.redis.host != "":
			return usageError{fmt.Errorf("missing command: as in redis-cli, -h %s names a host", a.redis.host)}
		}
		fmt.Fprint(a.stderr, firstPage(root, groups))
		return exitCode{code: exitUsage}
	}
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

// connect creates the client.
func (a *app) connect(c *cobra.Command) error {
	if err := a.applyRedisFlags(c.Flags()); err != nil {
		return err
	}
	cfg, err := a.config()
	if err != nil {
		return err
	}
	if !slices.Contains(formats, a.format) {
		return fmt.Errorf("-o %s: must be table, wide or json", a.format)
	}

	if err := a.applyURLDatabase(c); err != nil {
		return err
	}
	cfg.DB = a.db.number
	a.out = newPrinter(a.stdout, a.format)
	logging.Disable() // go-redis would log errors that report prints anyway
	a.client, err = client.New(cfg)
	if err != nil {
		return err
	}

	if !supervisor.IsCurrentProcess() { // in the lock supervisor, the parent has already printed the warnings
		for _, w := range a.connection.warnings {
			a.notify("phononctl: warning: %s", w)
		}
	}
	return nil
}

// pathOf returns the name of a command without phononctl, such as "lock info".
func pathOf(c *cobra.Command) string {
	_, path, _ := strings.Cut(cmp.Or(c, &cobra.Command{}).CommandPath(), " ")
	return path
}
