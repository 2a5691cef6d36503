package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"runtime/debug"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"phonond/cluster"
	"phonond/cluster/config"
	"phonond/cluster/launch"
	"phonond/cmd/internal/cmdline"
	"phonond/cmd/internal/logqueue"
	"phonond/cmd/release"
)

// stopTimeout bounds a graceful stop, including leadership transfer. Supervisors may kill the process soon
// after.
const stopTimeout = 9 * time.Second

// killTimeout is when the process exits even if the stop has not finished, for example because the disk hangs.
const killTimeout = stopTimeout + 500*time.Millisecond

// killFlushTimeout is how long the process then waits for the log's reader.
const killFlushTimeout = 250 * time.Millisecond

const serverHelp = `Run one node of a cluster, until SIGTERM or ctrl-C.

Each setting of the file is also a flag and an environment variable: log.level
is --log-level and PHONOND_LOG_LEVEL. Flags override variables, which override
the file. docs/reference/configuration.md also lists the settings of a mirror.`

const serverExamples = `  # Run a node
  $ phonond server --config /etc/phonond/phonond.yaml

  # Override a setting of the file
  $ phonond server --config phonond.yaml --log-level debug`

// serverOptions holds the flags of "phonond server".
type serverOptions struct {
	settings              *config.Flags
	profileFile, wallFile string
}

func serverCommand(environ []string) *cobra.Command {
	c := &cobra.Command{
		Use:         "server --config FILE",
		Short:       "Run one node of a cluster",
		Long:        serverHelp,
		Example:     serverExamples,
		Args:        onlyFlags,
		Annotations: map[string]string{cmdline.UsageCode: strconv.Itoa(exitPermanent)},
	}
	fs := c.Flags()
	fs.SortFlags = false
	o := serverOptions{settings: config.AddFlags(fs)}
	fs.StringVar(&o.profileFile, "cpuprofile", "", "`FILE` for a CPU profile")
	fs.StringVar(&o.wallFile, "wall-file", "", "`FILE` with an offset for the wall clock")
	fs.MarkHidden("cpuprofile")
	fs.MarkHidden("wall-file")
	c.RunE = func(c *cobra.Command, _ []string) error {
		return cmdline.ExitCode(runServer(c.Context(), o, environ, c.OutOrStdout(), c.ErrOrStderr()))
	}
	return c
}

// onlyFlags rejects positional arguments.
func onlyFlags(_ *cobra.Command, args []string) error {
	if len(args) > 0 {
		return fmt.Errorf("%q is not a flag: write --NAME VALUE", args[0])
	}
	return nil
}

// runServer runs one node, and returns the exit code.
func runServer(ctx context.Context, o serverOptions, environ []string, stdout, stderr io.Writer) int {
	sighup := make(chan os.Signal, 1)
	signal.Notify(sighup, syscall.SIGHUP) // first, or a reload during the start would kill the node
	defer signal.Stop(sighup)
	queue := logqueue.New(stderr)
	defer queue.Flush(logqueue.ExitTimeout)

	conf, err := o.settings.Load(environ)
	if err != nil {
		fmt.Fprintf(queue, "phonond: invalid configuration:\n%v\n", err)
		return exitCode(err)
	}

	secrets := fingerprint(conf)
	log := processLogger(conf.Log, queue)
	available := limitHeap(log)
	var auto int64 // max_memory, unless the operator has set it
	if conf.FitMemory(available) {
		auto = int64(conf.MaxMemory)
	}
	var started atomic.Pointer[cluster.Node]
	tuneGC(ctx, func() (reserved int64, snapshot bool) {
		if node := started.Load(); node != nil {
			return reservedMemory(node.MaxMemory(), auto), node.WritingSnapshot()
		}
		return reservedMemory(int64(conf.MaxMemory), auto), false // the node is loading its snapshots
	}, debug.SetGCPercent)
	for _, w := range conf.Warnings() {
		log.Warn(w)
	}

	stopProfile, err := profile(o.profileFile)
	if err != nil {
		log.Error("cannot write the CPU profile", "error", err)
		return 1
	}
	defer func() {
		if err := stopProfile(); err != nil {
			log.Error("the CPU profile is incomplete", "error", err)
		}
	}()

	ctx, leave := context.WithCancelCause(ctx)
	defer leave(nil)
	nc := cluster.Config{
		Config:   conf,
		Version:  release.Version(version),
		Log:      log,
		LogLevel: &logLevel,
		Wall:     wall(o.wallFile),
		Fatal: func(err error) {
			if errors.Is(err, launch.ErrLeft) {
				leave(err) // stop gracefully: the node's replies are still valid, and clients wait for them
				return
			}
			die(log, queue, conf.DataDir, err)
		},
	}
	nc.DroppedLogLines = queue.Dropped
	nc.LoadConfig = func() (*config.Config, error) {
		next, err := o.settings.Load(environ)
		if err == nil {
			next.FitMemory(available)
		}
		return next, err
	}
	nc.CheckConfig = func() error {
		_, _, err := o.settings.Check(environ, func(next *config.Config) ([]string, error) {
			return nil, launch.CheckRestart(next)
		})
		return err
	}
	node, err := startNode(nc, conf)
	if err != nil {
		log.Error("failed to start node", "error", err)
		return exitCode(err)
	}
	started.Store(node)

	supervisor := newSupervisor(log)
	// Send READY before the node is ready: "systemctl start" waits for it, and the first nodes of a new cluster wait
	// for the others.
	supervisor.notify("READY=1", "STATUS=waiting for the cluster")
	go supervisor.watch(func() error {
		if ctx.Err() != nil {
			return nil // skip the liveness check during shutdown, which killTimeout bounds instead
		}
		return node.Alive()
	})
	go func() {
		if err := awaitReady(ctx, node.Ready, log); err == nil {
			log.Info("ready", "node", node.ID(), "resp", node.RESPAddr())
			supervisor.notify("STATUS=ready")
			fmt.Fprintln(stdout, "ready") // may block, so it comes last
		}
	}()
	go scavenge(ctx, log, node.Clients)
	go reloader{log: log, load: nc.LoadConfig, apply: node.Renew}.run(ctx, conf, secrets, sighup)

	<-ctx.Done()
	log.Info("stopping")
	node.Retire()
	supervisor.notify("STOPPING=1")
	stopping, cancel := context.WithTimeout(context.Background(), stopTimeout)
	defer cancel()
	defer time.AfterFunc(killTimeout, func() {
		log.Error("graceful stop timed out; exiting anyway, which loses no data")
		queue.Flush(killFlushTimeout)
		os.Exit(1)
	}).Stop()
	node.Stop(stopping)
	if err := context.Cause(ctx); errors.Is(err, launch.ErrLeft) {
		log.Info("exiting after leaving the cluster", "reason", err)
		writeFatalReason(log, conf.DataDir, err)
		return exitCode(err)
	}
	return 0
}

// startNode loads the certificates and gossip keys of conf, and starts a node with them.
func startNode(nc cluster.Config, conf *config.Config) (_ *cluster.Node, err error) {
	nc.ClusterTLS, err = conf.ClusterTLS()
	if err != nil {
		return nil, err
	}
	nc.ClientTLS, err = conf.RESPTLS()
	if err != nil {
		return nil, err
	}
	nc.GossipKeys, err = conf.GossipKeys()
	if err != nil {
		return nil, err
	}

	nc.Log.Info("starting", "version", nc.Version)
	return cluster.Start(nc)
}

// notReadyLogInterval is how often a node logs why it is not ready yet.
const notReadyLogInterval = 10 * time.Second

// awaitReady calls ready until the node is ready, and periodically logs what it is waiting for.
func awaitReady(ctx context.Context, ready func(context.Context) error, log *slog.Logger) error {
	for {
		part, cancel := context.WithTimeout(ctx, notReadyLogInterval)
		err := ready(part)
		late := part.Err()
		cancel()
		if err == nil || ctx.Err() != nil || late == nil {
			return err
		}
		log.Info("not ready yet", "reason", strings.TrimPrefix(err.Error(), late.Error()+"\n"))
	}
}
